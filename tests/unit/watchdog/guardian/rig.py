"""Rig: runs `Deadline` against a simulated machine whose replies a test can change."""

from collections.abc import Iterable
from typing import TypeVar

from tests.support import at
from watchdog.child.packets import (
    ArmExitRelease,
    Deescalate,
    Escalate,
    Extend,
    NodeUp,
    OpenRound,
    ToGuardian,
    ToNode,
    Warned,
)
from watchdog.guardian.rules import actions as act
from watchdog.guardian.rules.deadline import Deadline
from watchdog.guardian.rules.policy import Policy
from watchdog.timing.instant import MS, SECOND

INC = b"i" * 16
WILL = ArmExitRelease(b"sealed", (("10.0.0.2", 9000),))
SOFT_MS, HARD_MS = 900, 1800
A = TypeVar("A")


def policy(**changes: bool | int) -> Policy:
    """Return a policy with all features. Times in ms: deesc 500, drop 100, slack 100."""
    facts: dict[str, bool | int] = {
        "soft_ns": SOFT_MS * MS, "hard_ns": HARD_MS * MS,
        "has_vips": True, "has_escalation": True, "has_de_escalation": True,
        "deesc_ns": 500 * MS, "drop_ns": 100 * MS, "slack_ns": 100 * MS,
        "escalation_timeout_ns": 10 * SECOND,
    }  # fmt: skip
    return Policy(**(facts | changes))  # type: ignore[arg-type]


BARE = {"has_vips": False, "has_escalation": False, "has_de_escalation": False, "deesc_ns": 0}
VIP_ONLY = {"has_escalation": False, "has_de_escalation": False, "deesc_ns": 0}


class Rig:
    """A `Deadline` on a simulated machine that replies immediately. Times are in ms.

    `seen` collects every action.
    """

    def __init__(
        self, the_policy: Policy | None = None, ledger: act.LedgerRecord | None = None
    ) -> None:
        self.ms = 0.0
        self.raw_ms = 0.0
        self.deadline = Deadline(
            the_policy or policy(), ledger or act.LedgerRecord(0, False), at(0)
        )
        self.seen: list[act.Action] = []
        self.silent: set[type] = set()
        self.vip_fault = self.gate_fault = ""
        self.vips_here = 0
        self.n = self.round = self.wakes = 0

    def feed(self, *events: act.Input) -> list[act.Action]:
        """Feed an input, and answer the actions. Returns the actions of all these steps."""
        waiting = list(events)
        got: list[act.Action] = []
        for _ in range(1000):
            if not waiting:
                break
            actions = self.deadline.step(at(self.ms, self.raw_ms), waiting.pop(0))
            got += actions
            waiting += [e for a in actions for e in self._answer(a)]
        self.seen += got
        return got

    def _answer(self, action: act.Action) -> Iterable[act.Input]:
        if type(action) in self.silent:
            return []
        match action:
            case act.SaveLedger():
                return [act.LedgerSaved(True, "")]
            case act.AddVips():
                self.vips_here = 1
                return [act.VipsAdded(True, "")]
            case act.RefreshVips():
                put_back, self.vips_here = "" if self.vips_here else "10.0.0.100 on eth0", 1
                return [act.VipsAdded(True, "", put_back)]
            case act.RemoveVips():
                self.vips_here = int(bool(self.vip_fault))
                return [act.VipsRemoved(not self.vip_fault, self.vip_fault)]
            case act.KillHooks(ticket):
                return [act.HooksKilled(ticket)]
            case act.KillServer(server):
                return [act.ServerKilled(server)]
            case act.KillServices():
                return [act.ServicesKilled()]
            case act.StartHook(kind):
                return [act.HookExited(kind, True, "exit code 0")]
            case act.CheckHooks(rid):
                return [act.HooksChecked(rid, True, "")]
            case act.StartNode():
                return [act.NodeStarted()]
            case act.KillNode():
                return [act.NodeExited(-9)]
            case act.OpenTicket(no, number):
                return [act.TicketOpened(no, number, True, "")]
            case act.ArmGate(no, number):
                return [act.GateArmed(no, number, not self.gate_fault, self.gate_fault)]
            case act.PetWatchdog(_, n) if n:
                return [act.WatchdogArmed(n, True)]
            case act.CheckMachine():
                return [act.MachineChecked(self.vips_here, 1 - self.vips_here)]
            case _:
                return []

    def wait(self, ms: float) -> list[act.Action]:
        """Let time pass on both clocks. The deadline gets a tick whenever it has asked for one."""
        got: list[act.Action] = []
        end = self.ms + ms
        for _ in range(10_000):
            wake = self.deadline.next_deadline
            if wake is None or wake / MS >= end:
                break
            self.pass_to(wake / MS)
            self.wakes += 1
            got += self.feed(act.TimerFired())
        self.pass_to(end)
        return got + self.feed(act.TimerFired())

    def pass_to(self, ms: float) -> None:
        """Set both clocks forward."""
        ms = max(ms, self.ms)
        self.raw_ms += ms - self.ms
        self.ms = ms

    # --- the node process

    def start(self) -> "Rig":
        """Start the guardian, and a node process that has sent NodeUp and its exit release."""
        self.feed(act.GuardianStarted())
        self.say(NodeUp(INC))
        self.say(WILL)
        return self

    def say(self, packet: ToGuardian) -> list[act.Action]:
        """Send a packet of the node process."""
        return self.feed(act.FromNode(packet))

    def open(self, no: int = 1) -> None:
        """Open the next round, and let a millisecond pass before it is sent."""
        self.round += 1
        self.say(OpenRound(no, self.round))
        self.pass_to(self.ms + 1)

    def escalate(
        self, epoch: int = 5, no: int = 1, age_ms: float = 0, **k: int
    ) -> list[act.Action]:
        """Escalate with the newest round, sent `age_ms` ago."""
        self.n += 1
        s = at(self.ms - age_ms, self.raw_ms - age_ms)
        number = k.get("round", self.round)
        return self.say(Escalate(self.n, no, epoch, number, s))

    def extend(self, epoch: int = 5, no: int = 1, age_ms: float = 0, **k: int) -> list[act.Action]:
        """Extend with the newest round, sent `age_ms` ago."""
        self.n += 1
        s = at(self.ms - age_ms, self.raw_ms - age_ms)
        return self.say(Extend(self.n, no, epoch, k.get("round", self.round), s))

    def deescalate(self, why: str = "resigned") -> list[act.Action]:
        """Send Deescalate."""
        self.n += 1
        return self.say(Deescalate(self.n, why))

    def on(self, epoch: int = 5, no: int = 1) -> "Rig":
        """Escalate, and check that it worked."""
        self.open(no)
        self.escalate(epoch, no)
        assert self.deadline.is_on
        return self


class TypedPackets(list[ToNode]):
    """Packets that compare by type too. As bare tuples, Off(1) and Escalated(1) are equal."""

    def __eq__(self, other: object) -> bool:
        return isinstance(other, list) and [*map(repr, self)] == [*map(repr, other)]

    def __contains__(self, packet: object) -> bool:
        return repr(packet) in map(repr, self)

    __hash__ = None


def sent(actions: Iterable[act.Action]) -> TypedPackets:
    """Return the packets sent to the node process, except alarms (see `warned`)."""
    packets = (action.packet for action in actions if isinstance(action, act.SendToNode))
    return TypedPackets(packet for packet in packets if not isinstance(packet, Warned))


def warned(actions: Iterable[act.Action]) -> list[str]:
    """The names of the alarms that the node process gets."""
    packets = (action.packet for action in actions if isinstance(action, act.SendToNode))
    return [packet.name for packet in packets if isinstance(packet, Warned)]


def only(kind: type[A], actions: Iterable[act.Action]) -> list[A]:
    """The actions of one type."""
    return [action for action in actions if isinstance(action, kind)]


def names(actions: Iterable[act.Action]) -> list[str]:
    """The types of the actions that change the machine, in order."""
    touching = (
        act.AddVips, act.RemoveVips, act.StartHook, act.KillHooks, act.SendExitRelease,
        act.StartNode,
        act.SaveLedger, act.Announce, act.ArmGate, act.CloseGate, act.WatchClaim,
        act.UnwatchClaim, act.PetWatchdog, act.CloseWatchdog, act.Fence, act.KillServer,
        act.KillServices,
    )  # fmt: skip
    return [type(action).__name__ for action in actions if isinstance(action, touching)]
