"""Prints the facts that decide whether the role may upgrade this node, one per line.

Usage: inspect_node.py BIN_DIR CONFIG_FILE. It runs before the new package is installed, so it
cannot import the daemon's modules.
"""

import json
import re
import subprocess
import sys
import tomllib
from pathlib import Path
from typing import Final

STORAGE_AGENTS: Final = ("fence_scsi", "fence_mpath")
TIMEOUT_S: Final = 60


def output_of(*argv: str | Path, stdin: str = "") -> str:
    done = subprocess.run(
        argv, input=stdin, capture_output=True, text=True, timeout=TIMEOUT_S, check=False
    )
    return done.stdout


def has_0_2(command: Path, config: Path) -> bool:
    """Return True if 0.2.x is installed, or still runs after the installation of a newer one."""
    if output_of(command, "--version").startswith("quorumdog 0.2."):
        return True
    status = output_of(command, "status", "--json", "--config", config)
    return bool(status) and "failover" not in json.loads(status)


def has_storage_fencing(config: Path) -> bool:
    """Return True if nodes must unfence themselves, by the rules of `agents/metadata.py`."""
    try:
        fence = tomllib.loads(config.read_text(encoding="utf-8"))["cluster"]["fence"]
        agent = Path(fence if isinstance(fence, str) else fence[0])
        if agent.name in STORAGE_AGENTS:
            return True
        content = agent.read_bytes()
    except (OSError, LookupError, TypeError, ValueError):
        return False  # no agent, as on a witness, or a damaged file that the role will replace
    uses_library = b"from fencing import" in content or b"import fencing" in content
    if not (b"<resource-agent" in content or (uses_library and b"show_docs(" in content)):
        return False  # any other program may fence a node whenever it is run
    try:
        return needs_unfencing(output_of(agent, "-o", "metadata", stdin="action=metadata\n"))
    except (OSError, subprocess.TimeoutExpired):
        return True  # it may be a storage agent


def needs_unfencing(metadata: str) -> bool:
    return any(
        re.search(r"""\bname=["']on["']""", action)
        and re.search(r"""\b(automatic|required|on_target)=["'](1|true)["']""", action)
        for action in re.findall(r"<action\s[^>]*>", metadata)
    )


def main(bin_dir: Path, config: Path) -> None:
    if has_0_2(bin_dir / "quorumdog", config):
        print("has_0_2")
    if has_storage_fencing(config):
        print("has_storage_fencing")


if __name__ == "__main__":
    main(*map(Path, sys.argv[1:]))
