"""The unprivileged demo: three nodes on loopback addresses, with hooks that record their runs.

Without root there is no real VIP. A node instead counts as the VIP holder between its `escalation`
(takeover) hook and its `de_escalation` (release) hook. Partitioning a node requires a private
network namespace. If the kernel does not allow unprivileged namespaces, the demo reports that it
skips the partition.
"""

import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Final

from watchdog.cli.demo.cluster import ClusterLayout, DemoCluster, DemoServices
from watchdog.cli.demo.interrupt import Interrupt
from watchdog.cli.demo.journal import Journal
from watchdog.cli.demo.lab import LabError, run
from watchdog.cli.demo.namespaces import end
from watchdog.cli.demo.scenario import DemoContext

TOOLS: Final = {
    "unshare": "util-linux",
    "mount": "mount",
    "chroot": "coreutils",
    "ip": "iproute2",
    "nft": "nftables",
}
_OWN_ROOT: Final = """
set -eu
mount -t tmpfs -o mode=755 none /sys
for entry in /* /.[!.]*; do
    if [ "$entry" = /sys ]; then
        continue
    elif [ -L "$entry" ]; then
        cp -P "$entry" /sys/
    elif [ -d "$entry" ]; then
        mkdir "/sys$entry"
        mount --rbind "$entry" "/sys$entry"
    fi
done
exec chroot /sys sh -c 'cd "$0" 2>/dev/null || true; exec "$@"' "$PWD" "$@"
"""
"""Shell script that runs its arguments in a chroot whose root directory belongs to the user.

In a user namespace, /, /tmp and /home belong to an unmapped user, and the guardian refuses hooks
below a directory that another user could modify. The new root is a tmpfs mounted over /sys, which
the demo does not need.
"""
_HOOK: Final = """#!{python} -IS
import json, os, time
seen = time.clock_gettime_ns(time.CLOCK_BOOTTIME)
line = {{"t": seen, "kind": "stamp", "node": os.environ["QUORUMDOG_NODE"],
        "event": os.environ["QUORUMDOG_EVENT"], "epoch": os.environ["QUORUMDOG_EPOCH"]}}
with open({journal!r}, "ab", buffering=0) as file:
    file.write((json.dumps(line) + "\\n").encode())
"""
_TABLE: Final = """
table inet quorumdog {
    set cut { type ipv4_addr; }
    chain input {
        type filter hook input priority 0; policy accept;
        ip saddr @cut drop
        ip daddr @cut drop
    }
}
"""


def enclosure() -> tuple[list[str], str]:
    """Return (command prefix for a private network namespace, ""), or ([], error) on failure."""
    missing = [package for tool, package in TOOLS.items() if shutil.which(tool) is None]
    if missing:
        return [], f"it needs more packages (sudo apt install {' '.join(missing)})"
    command = ["unshare", "--net"]
    if os.geteuid() != 0:
        command = ["unshare", "--user", "--map-current-user", "--keep-caps", "--net", "--mount"]
        command += ["sh", "-c", _OWN_ROOT, "sh"]
    try:
        run([*command, "nft", "add", "table", "inet", "trial"])
        run([*command, "ip", "link", "set", "lo", "up"])
    except LabError:
        return [], "this system does not allow unprivileged network namespaces; run it as root"
    return command, ""


@contextmanager
def scene(
    folder: Path,
    names: tuple[str, ...],
    scheduling: str,
    interrupt: Interrupt,
    say: Callable[[str], None],
    *,
    enclosed: bool,
) -> Iterator[DemoContext]:
    journal = Journal(folder / "observations.jsonl")
    hook = _write_hook(folder, journal.path)
    if enclosed:
        run(["ip", "link", "set", "lo", "up"])
        run(["nft", "-f", "-"], _TABLE)
    addresses = {name: f"127.0.0.{number}" for number, name in enumerate(names, 1)}
    layout = ClusterLayout(
        addresses,
        scheduling=scheduling,
        tables=f'[hooks]\nescalation = "{hook}"\nde_escalation = "{hook}"',
        has_service=True,
    )
    cluster = DemoCluster(folder, layout, None, interrupt)
    services = DemoServices(cluster, ())

    def change(action: str, name: str) -> None:
        run(["nft", action, "element", "inet", "quorumdog", "cut", f"{{ {addresses[name]} }}"])

    def plant(name: str, up: bool) -> None:
        event = "escalation" if up else "de_escalation"
        env = {"QUORUMDOG_NODE": name, "QUORUMDOG_EVENT": event, "QUORUMDOG_EPOCH": "0"}
        subprocess.run([hook], env=env, check=True, timeout=10, start_new_session=True)

    journal.write("start", mode="loopback", vips=[], nodes=list(names))
    if not enclosed:
        _, why = enclosure()
        journal.write("left_out", text=f"the partition was skipped: {why or 'not requested'}")
    cut = (lambda name: change("add", name)) if enclosed else None
    try:
        heal = partial(change, "delete")
        yield DemoContext(cluster, journal, cut, heal, plant, say, services)
    finally:
        end(cluster, journal)
        services.end()


def _write_hook(folder: Path, journal: Path) -> Path:
    hook = folder / "stamp"
    hook.write_text(_HOOK.format(python=sys.executable, journal=str(journal)), encoding="utf-8")
    hook.chmod(0o755)
    return hook
