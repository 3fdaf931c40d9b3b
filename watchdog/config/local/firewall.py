"""Detects quorumdog's own nftables tables in the firewall files that are loaded at boot.

These tables (the gate) block VIP traffic on a node without a lease. They end up in a file when an
administrator saves the output of `nft list ruleset`. Their netdev chains name the VIP's interface.
Many kernels reject such a chain while that interface is missing, as a bond or VLAN is early in the
boot, and `nft -f` then loads no firewall at all. A coordinator's tables also contain its lease.

The gate needs these chains, because no other netfilter hook sees packet sockets or flowtables. A
table cannot be hidden from the listing either, so a saved copy can only be detected.
"""

import glob
import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from watchdog.config.errors import ConfigDiagnostic
from watchdog.system import bounded
from watchdog.system.file_checks import stamps_of

BOOT_FILES: Final = (
    "nftables.conf",
    "sysconfig/nftables.conf",
    "nftables/rules/main.nft",
    "systemd/system/nftables.service",
    "systemd/system/nftables.service.d/*.conf",
)
"""The nftables rulesets that distributions load at boot, relative to /etc.

The systemd unit files are included, because they can name another ruleset.
"""
FILES_MAX: Final = 512
WITHOUT_GATE: Final = "'/^table [a-z]* quorumdog_[0-9a-f]{12}/,/^}/d'"
"""A sed script that deletes quorumdog's tables from the output of `nft list ruleset`."""
_gate_table: Final = re.compile(r"\btable\s+\w+\s+quorumdog_[0-9a-f]{12}\w*\s*\{").search
_includes: Final = re.compile(r'\binclude\s+"([^"\0]+)"').findall
_loaded_files: Final = re.compile(r"""\s(?:-f|--file)[\s=]*["']?(/[^\s"';\0]+)""").findall


@dataclass(slots=True)
class FirewallFiles:
    with_gate: list[str] = field(default_factory=list)
    unreadable: list[str] = field(default_factory=list)
    stamps: dict[str, str] = field(default_factory=dict)
    """The metadata of each path that the result depends on, for noticing later changes.

    It is taken before the path is read, so that no edit is missed.
    """

    def warnings(self) -> Iterator[ConfigDiagnostic]:
        for file in self.with_gate:
            yield ConfigDiagnostic(
                file,
                "this saved ruleset contains the quorumdog_* tables of the kernel gate",
                "if a VIP's interface does not exist yet at boot, the machine can be left without "
                "any firewall",
                f"before the next reboot, run: sed -E -i {WITHOUT_GATE} {file}",
            )


def inspect_firewall(etc: str = "/etc") -> FirewallFiles:
    """Read the boot rulesets and everything that they include. This may wait for a disk."""
    found, seen = FirewallFiles(), set[Path]()
    pending = [Path(etc, name) for name in BOOT_FILES]
    while pending and len(seen) < FILES_MAX:
        path = pending.pop(0)
        if glob.has_magic(str(path)):
            directories = [path.parent, *_expand(path.parent)]
            found.stamps = stamps_of(map(str, directories)) | found.stamps
            pending += [match for match in _expand(path) if not glob.has_magic(str(match))]
            continue
        found.stamps = stamps_of([str(path)]) | found.stamps
        try:
            if not path.is_file() or (real := path.resolve()) in seen:  # a FIFO would block
                continue
            seen.add(real)
            has_gate, names = _read(real)
        except OSError:
            found.unreadable.append(str(path))
            continue
        if has_gate:
            found.with_gate.append(str(real))
        # Depending on its version, nft also searches beside the including file.
        for name in names:
            pending += dict.fromkeys(Path(base, name) for base in (etc, path.parent))
    return found


def _expand(pattern: Path) -> list[Path]:
    # Like nft, and unlike `Path.glob`, this skips hidden files.
    return sorted(map(Path, glob.glob(str(pattern))))  # noqa: PTH207


def _read(file: Path) -> tuple[bool, list[str]]:
    """Return whether `file` defines one of quorumdog's tables, and which other files it loads."""
    has_gate, names = False, []
    with file.open(encoding="utf-8", errors="replace") as opened:
        for line in bounded.lines(opened):
            if "quorumdog_" in line or "include" in line or "ExecStart" in line:
                code = line.partition("#")[0]
                has_gate |= bool(_gate_table(code))
                names += _includes(code) + _loaded_files(code)
    return has_gate, names
