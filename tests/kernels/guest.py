"""Runs inside the virtual machine: starts a node and exercises every kernel feature it needs.

`__main__` parses the lines that begin with RESULT or STEP. Imports are kept few, because the
emulated CPU is slow.
"""

import platform
import re
import secrets
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

from tests.kernels import watchdogs
from tests.system.network.gated import VIP, VIP6, FrameRecorder

RESULT: Final = "RESULT"
STEP: Final = "STEP"
WATCHDOGS: Final = "watchdogs"
"""The argument that selects the watchdogs instead of the node."""
DRBD: Final = "drbd"
"""The argument that selects DRBD. The directory with its utilities follows."""
CLIENT: Final = "client"
FAMILIES: Final = {"IPv4": (VIP, "garp", "10.77.0.1"), "IPv6": (VIP6, "una", "fd77::1")}
"""The VIP of each, the kind of frame that announces it, and the node's own address."""
REACHED: Final = "Clients reach the VIP ({})"
ANNOUNCED: Final = "The node announces the VIP ({})"
GATED: Final = "The gate blocks the VIP when quorumdog hangs ({})"
RESET: Final = "The watchdog expires in time, also if quorumdog is killed (`{}`)"
EXCLUDED: Final = "DRBD writes without its peer only after a quorum has stored that"
ACCELERATED: Final = "`{}` can be used"
ACCELERATORS: Final = ("process_connector", "exit_tracepoint")
TRIED: Final = (
    *(row.format(family) for row in (REACHED, ANNOUNCED, GATED) for family in FAMILIES),
    *(RESET.format(driver) for driver in watchdogs.DRIVERS),
    *(ACCELERATED.format(name) for name in ACCELERATORS),
    EXCLUDED,
)
"""The rows of the table in docs/reference/commands.md."""
HOME: Final = Path("/run/node")
LOG: Final = HOME / "log"
CONFIGURATION: Final = f"""
[cluster]
name = "kernels"
authkey_file = "{HOME}/authkey"
data_dir = "{HOME}/data"
run_dir = "{HOME}/run"
timing = "wan"
gate = "nft"
[nodes]
alpha = {{ address = "10.77.0.1" }}
[vip.four]
address = "{VIP}/24"
interface = "eth0"
[vip.six]
address = "{VIP6}/64"
interface = "eth0"
[check.any]
process = "no such process"
on_fail = "report"
"""
GROUP: Final = Path("/sys/fs/cgroup/node")
START_S: Final = 180.0
PATIENCE_S: Final = 30.0
POLL_S: Final = 1.0
"""Each poll starts a process, which is expensive on an emulated CPU."""


def tell(what: str, *, works: bool, detail: str = "") -> None:
    """Print one result."""
    print(RESULT, what, "yes" if works else "no", detail, sep="|", flush=True)


def step(text: str) -> None:
    """Print the current step."""
    print(STEP, text, sep="|", flush=True)


def ip(words: str) -> str:
    """Run `ip`, and return its output."""
    return subprocess.run(["ip", *words.split()], check=True, capture_output=True, text=True).stdout


def make_network() -> None:
    """Create a client namespace, linked to the node in the initial namespace."""
    ip(f"netns add {CLIENT}")
    ip(f"link add eth0 type veth peer name eth1 netns {CLIENT}")
    for where, device, last in (("", "eth0", 1), (f"-n {CLIENT} ", "eth1", 2)):
        ip(f"{where}addr add 10.77.0.{last}/24 dev {device}")
        ip(f"{where}addr add fd77::{last}/64 dev {device} nodad")
        ip(f"{where}link set {device} up")


def start_node() -> "subprocess.Popen[bytes]":
    """Start the node in its own cgroup."""
    HOME.mkdir()
    GROUP.mkdir()
    key = HOME / "authkey"
    key.touch(mode=0o600)
    key.write_bytes(secrets.token_bytes(32))
    file = HOME / "quorumdog.conf"
    file.write_text(CONFIGURATION, encoding="utf-8")
    into = f'echo $$ >{GROUP}/cgroup.procs; exec "$@"'
    node = [sys.executable, "-m", "watchdog", "run", "--config", str(file)]
    with LOG.open("wb") as log:
        return subprocess.Popen(["sh", "-c", into, "sh", *node], stdout=log, stderr=log)


def has(*vips: str) -> bool:
    """Whether the node has all of these."""
    shown = ip("addr show dev eth0")
    return all(f" {vip}/" in shown for vip in vips)


def answers(address: str) -> bool:
    """Whether the client gets an answer from an address."""
    ping = ["ip", "netns", "exec", CLIENT, "ping", "-c", "1", "-W", "0.5", address]
    return subprocess.run(ping, capture_output=True, check=False).returncode == 0


def until(is_so: Callable[[], bool], seconds: float = PATIENCE_S) -> bool:
    """Poll a condition, and return whether it became true in time."""
    end = time.monotonic() + seconds
    while not (is_now := is_so()) and time.monotonic() < end:
        time.sleep(POLL_S)
    return is_now


def try_vips(recorder: FrameRecorder) -> None:
    """Check that the VIPs are announced to clients and answer them."""
    heard: set[str] = set()
    for family, (vip, kind, _) in FAMILIES.items():

        def is_heard(kind: str = kind) -> bool:
            heard.update(frame.kind for frame in recorder.heard())
            return kind in heard

        tell(ANNOUNCED.format(family), works=until(is_heard))
        tell(REACHED.format(family), works=until(lambda vip=vip: answers(vip)))


def try_accelerators() -> None:
    """Report the kernel features that the node's lifecheck uses."""
    used = re.compile(r"event=accelerators_opened.* used=(\"[^\"]*\"|\S+)")
    until(lambda: bool(used.search(LOG.read_text(encoding="utf-8"))))
    text = LOG.read_text(encoding="utf-8")
    found = used.search(text)
    for name in ACCELERATORS:
        why = re.search(rf"event=not_available .*what={name} why=\"([^\"]*)", text)
        works = found is not None and name in found[1]
        tell(ACCELERATED.format(name), works=works, detail=why[1] if why else "")


def try_gate() -> None:
    """Check that the VIPs stop answering while every process of the node is frozen."""
    (GROUP / "cgroup.freeze").write_text("1", encoding="ascii")
    until(lambda: "frozen 1" in (GROUP / "cgroup.events").read_text(encoding="ascii"))
    for family, (vip, _, own) in FAMILIES.items():
        is_blocked = until(lambda vip=vip, own=own: not answers(vip) and answers(own))
        detail = "" if has(vip) else "the VIP is gone, so this says nothing of the gate"
        tell(GATED.format(family), works=is_blocked and not detail, detail=detail)


def try_watchdogs() -> None:
    step(f"Linux {platform.release()} runs; the watchdogs are tested")
    for driver in watchdogs.DRIVERS:
        failures = watchdogs.failures(driver)
        tell(RESET.format(driver), works=not failures, detail="; ".join(failures))


def try_drbd(utilities: str) -> None:
    from tests.kernels import drbd

    step(f"Linux {platform.release()} runs; DRBD is tested")
    failures = drbd.failures(utilities)
    tell(EXCLUDED, works=not failures, detail="; ".join(failures))


def main() -> None:
    if sys.argv[1:2] == [DRBD]:
        try_drbd(sys.argv[2])
        return
    if sys.argv[1:] == [WATCHDOGS]:
        try_watchdogs()
        return
    step(f"Linux {platform.release()} runs; the node starts")
    make_network()
    recorder = FrameRecorder(CLIENT, "eth1")
    node = start_node()
    until(lambda: node.poll() is not None or has(VIP, VIP6), START_S)
    if has(VIP, VIP6):
        step("the node has the VIPs")
        try_vips(recorder)
        try_accelerators()
        step("now every process of the node is frozen")
        try_gate()
    print(LOG.read_text(encoding="utf-8"), flush=True)


if __name__ == "__main__":
    main()
