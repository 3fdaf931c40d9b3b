"""The faults of a two-node cluster, and what each `two_node` mode must make of them.

The client's address is also the gateway. The ordinary faults keep their expected moves, unless they
silence the coordinator: then the mode decides.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Final

from harness.network_faults import Pair, both_ways
from tests.nemesis import faults
from tests.nemesis.faults import MUST, NEVER, Fault, Injection
from tests.nemesis.testbed import CLIENT, PAIR
from tests.nemesis.verdict import holding
from tests.nemesis.victims import NotInjectedError
from watchdog.cli.demo.lab import run

MODES: Final = ("manual", "fence", "gateway")
MAY: Final = (0, 1)
TAKEOVER_S: Final = 6.0
"""Long enough for a lease to expire and a takeover test to pass."""
FENCE_S: Final = 12.0
"""The same with `fence_delay` and the agent."""
SHORT: Final = ("power-loss@follower", "firewall", "power-loss@leader", "silent-cut@leader")


@contextmanager
def power_loss(it: Injection) -> Iterator[None]:
    it.testbed.power_switch.power_off(it.victim)
    yield
    it.testbed.start(it.victim)


@contextmanager
def reboot(it: Injection) -> Iterator[None]:
    code = it.testbed.cluster.stop(it.victim, faults.STOP_S)
    assert code == 0, f"{it.victim} exited with {code}"
    yield
    it.testbed.start(it.victim)


@contextmanager
def firewall(it: Injection) -> Iterator[None]:
    """Drop TCP and UDP between the nodes. ARP and neighbour discovery still pass."""
    network, pairs = it.testbed.network_faults, both_ways([it.victim], it.others)
    before = network.dropped()
    network.filter(pairs)
    try:
        yield
    finally:
        network.filter_no_more(pairs)
    if network.dropped() == before:
        raise NotInjectedError("no packet was dropped")


@contextmanager
def boots_behind_firewall(it: Injection) -> Iterator[None]:
    """The victims lose their power at the same time, and boot without reaching each other."""
    with firewall(it):
        for name in it.victims:
            it.testbed.power_switch.power_off(name)
        for name in it.victims:
            it.testbed.start(name)
        yield


@contextmanager
def replaced_by_operator(it: Injection) -> Iterator[None]:
    """The operator takes over from a dead coordinator, which then boots in a partition."""
    testbed, (standby,) = it.testbed, it.others
    testbed.power_switch.power_off(it.victim)
    testbed.pause(3.0)
    _command(it, standby, "form", "--without", it.victim, "--yes")
    with faults.cut(_peers)(it):
        testbed.start(it.victim)
        yield


@contextmanager
def drained_without_release(it: Injection) -> Iterator[None]:
    """The de-escalation hook hangs, so no release is sent, and the drain prevents a re-election."""
    testbed, hangs = it.testbed, it.testbed.home(it.victim) / "hangs"
    log = testbed.cluster.cluster.log(it.victim)
    size = log.stat().st_size
    hangs.write_text("de_escalation", encoding="ascii")
    try:
        _command(it, it.victim, "drain", it.victim, "--forever")
        testbed.wait("the takeover", lambda: holding(testbed.look()) == {*it.others}, FENCE_S)
        yield
    finally:
        hangs.unlink()
    _command(it, it.victim, "drain", it.victim, "--off")
    if b"event=de_escalation_failed" not in log.read_bytes()[size:]:
        raise NotInjectedError("the de-escalation hook did not fail")
    testbed.cluster.stop(it.victim, faults.STOP_S)  # this clears the hook's alarm
    testbed.start(it.victim)


@contextmanager
def split_brain(it: Injection) -> Iterator[None]:
    """Cut the nodes apart at layer 2. The alarm about the overlap stays until a restart."""
    testbed = it.testbed
    with faults.cut(_peers)(it):
        yield
    testbed.wait("the alarm SPLIT_BRAIN", lambda: "SPLIT_BRAIN" in testbed.alarms(), 10.0)
    for name in (it.victim, *it.others):
        testbed.cluster.stop(name, faults.STOP_S)
    for name in testbed.names:
        testbed.start(name)


def _command(it: Injection, node: str, *words: str) -> None:
    daemons = it.testbed.cluster.cluster
    run(daemons.command(node, *words, "--config", str(daemons.config(node))))


def _peers(it: Injection) -> list[Pair]:
    return both_ways([it.victim], it.others)


def _gateway(it: Injection) -> list[Pair]:
    return both_ways(it.testbed.names, [CLIENT])


OWN: Final = (
    Fault("power-loss@leader", power_loss, "leader", MUST, TAKEOVER_S),
    Fault("power-loss@follower", power_loss, "follower", NEVER, TAKEOVER_S),
    Fault("reboot@leader", reboot, "leader", MUST, 2.0, fenced=False),
    Fault("reboot@follower", reboot, "follower", NEVER, 2.0),
    Fault("firewall", firewall, "leader", NEVER, 10.0),
    Fault("gateway-outage", faults.cut(_gateway), "all", NEVER, TAKEOVER_S),
    Fault("boot-behind-firewall@follower", boots_behind_firewall, "follower", NEVER, 15.0),
    Fault("boot-behind-firewall@all", boots_behind_firewall, "all", (0, 2), 18.0, fenced=False),
    Fault("hook-hangs-in-drain", drained_without_release, "leader", MUST, 1.0, kind="hooks"),
)
OPERATOR: Final = Fault("operator-takeover", replaced_by_operator, "leader", MUST, TAKEOVER_S)
SILENT: Final = {
    # The moves in the modes manual, fence and gateway.
    "power-loss@leader": (MAY, MUST, MUST),
    "kill-everything@leader": (MAY, MUST, MUST),
    "stop-node@leader": (MAY, MUST, MUST),
    "stop-guardian@leader": (MAY, MAY, MAY),
    "stop-both@leader": (MAY, MUST, MUST),
    "frozen-everything@leader": (MAY, MUST, MUST),
    "cgroup-freeze@leader": (MAY, MUST, MUST),
    "hook-hangs-off": (MAY, MAY, MAY),  # it sends no release, and may be back before a takeover
    "link-down@leader": (MAY, MUST, MUST),
    "silent-cut@leader": (NEVER, MUST, MUST),
    "cut-from-peers@leader": (NEVER, MUST, (1, 2)),
    "both-links-cut@leader": (NEVER, MUST, MUST),
    "one-way-in@leader": (NEVER, NEVER, MUST),
    "one-way-out@leader": (NEVER, MUST, MUST),
}
NEEDS_THREE: Final = ("bridge@leader", "ring")


def faults_of(mode: str) -> tuple[Fault, ...]:
    # In gateway mode, a cut of both links is the same layer-2 split as `cut-from-peers`.
    omitted = (*NEEDS_THREE, "both-links-cut@leader" if mode == "gateway" else "")
    ordinary = (fault for fault in faults.FAULTS if fault.name not in omitted)
    extra = (OPERATOR,) if mode == "manual" else ()
    return tuple(_in_mode(fault, mode) for fault in (*ordinary, *OWN, *extra))


def _in_mode(fault: Fault, mode: str) -> Fault:
    fault = replace(fault, nodes=(PAIR,))
    if fault.name in SILENT:
        fault = replace(fault, moves=SILENT[fault.name][MODES.index(mode)])
    if fault.name in SILENT or fault.name.startswith(("silent-cut", "one-way", "link-down")):
        hold_s = FENCE_S if mode == "fence" else TAKEOVER_S
        fault = replace(fault, hold_s=max(fault.hold_s, hold_s))
    if (fault.name, mode) == ("loss-20", "fence"):
        fault = replace(fault, moves=(0, 2), fenced=False)  # the ping check may cause a handover
    if (fault.name, mode) == ("cut-from-peers@leader", "gateway"):
        return replace(fault, does=split_brain, splits_brain=True, pairs=False)
    return replace(fault, fenced=False) if fault.moves == NEVER else fault
