"""Inputs and actions of the guardian's `Deadline`, as plain data.

An input is a fact, named in the past tense. An action is an order, named in the imperative.
`guardian.machine` performs the actions in their order; in tests a simulated machine does. Both must
follow three rules. The answer to an action is a step of its own, with the clock read *after* the
action. Answers come in the order of the actions. A HookExited comes before the HooksKilled that
covers it.
"""

from enum import Enum
from typing import NamedTuple

from watchdog.child.packets import ArmExitRelease, Notify, ToGuardian, ToNode
from watchdog.guardian.rules.policy import Policy
from watchdog.timing.instant import Instant


class HookKind(Enum):
    """The hooks that the deadline starts and kills. The state_change hook is not one of them."""

    ESCALATION = "escalation"
    DE_ESCALATION = "de_escalation"


class LedgerRecord(NamedTuple):
    """The guardian's own durable record. `dirty`: a de-escalation hook still has to run."""

    last_epoch: int
    dirty: bool
    server: str = ""
    """The PostgreSQL server that must be killed (`ServerIdentity.text`); empty if none."""
    has_services: bool = False
    """True if services may be running and must be killed."""


# --- inputs


class GuardianStarted(NamedTuple):
    """The first input. The locks are held, and no node process of this data directory is alive."""


class TimerFired(NamedTuple):
    """The timer for `next_deadline` fired. It may be early or late."""


class TimerLate(NamedTuple):
    """As Ticked, but this process woke up `late_ms` late; the hypervisor took `stolen_ms`."""

    late_ms: int
    stolen_ms: int


class FromNode(NamedTuple):
    """A packet of the node process."""

    packet: ToGuardian


class NodeStarted(NamedTuple):
    """Answer to StartNode: the process exists. If it cannot be started, only NodeExited comes."""


class NodeClosed(NamedTuple):
    """The node process closed its end of the socketpair, or sent an invalid packet."""

    why: str


class NodeExited(NamedTuple):
    """The node process has ended. A negative `code` is the signal that ended it."""

    code: int


class LedgerSaved(NamedTuple):
    """Answer to SaveLedger. `why`: the error, if it failed."""

    ok: bool
    why: str


class VipsAdded(NamedTuple):
    """Answer to AddVips and RefreshVips. `why`: the error, if it failed.

    If AddVips fails, the VIPs that it had added already are removed again.
    """

    ok: bool
    why: str
    put_back: str = ""
    """VIPs that a refresh did not find, and has added again."""
    left_out: str = ""
    """A VIP that cannot work on this machine, and why. The others are held."""
    is_moved: bool = False
    """A VIP was removed and added again, so that the machine's own address comes first."""


class VipsRemoved(NamedTuple):
    """Answer to RemoveVips: `ok` when they were read back absent from every interface."""

    ok: bool
    why: str


class HookExited(NamedTuple):
    """The first process of a hook has ended, or could not be started."""

    kind: HookKind
    ok: bool
    detail: str


class HookRepeated(NamedTuple):
    """The repeated escalation hook has ended, or could not be started. The VIPs stay."""

    ok: bool
    detail: str


class HooksKilled(NamedTuple):
    """Answer to KillHooks `ticket`: no process of the hooks is alive any more."""

    ticket: int


class ServerRegistered(NamedTuple):
    """The keeper has named the primary on this machine, which must end when this node goes off.

    Empty: the server that runs now is a standby, which may go on.
    """

    server: str


class PromotionAnnounced(NamedTuple):
    """The keeper will promote the named server in this epoch. The VIPs wait for VipsAllowed."""

    epoch: int


class VipsAllowed(NamedTuple):
    """The keeper has finished the promotion of this epoch and releases its hold on the VIPs."""

    epoch: int


class ServicesReady(NamedTuple):
    """The service runner has done the work that precedes the VIPs, and releases its hold."""

    epoch: int


class ServicesKilled(NamedTuple):
    """Reply to KillServices: no service process is alive, and no stop by an agent is pending."""


class ServerKilled(NamedTuple):
    """Answer to EndServer: no process of this server is alive any more."""

    server: str


class HooksChecked(NamedTuple):
    """Answer to CheckHooks."""

    rid: int
    ok: bool
    reason: str


class VipsProbed(NamedTuple):
    """Answer to ProbeVips. `claims`: each machine that answered, with the VIP that it has."""

    rid: int
    answered: bool
    detail: str
    claims: tuple[bytes, ...] = ()


class TicketOpened(NamedTuple):
    """Answer to OpenTicket, in the order of the requests. If `ok`, the kernel has the ticket."""

    no: int
    round: int
    ok: bool
    why: str


class GateArmed(NamedTuple):
    """Answer to ArmGate. If not `ok`, the ticket had expired, and a running lease goes on."""

    no: int
    round: int
    ok: bool
    why: str


class GateChecked(NamedTuple):
    """The gate was missing. If `ok`, it was created again, closed. Otherwise it cannot be."""

    ok: bool
    why: str


class MachineChecked(NamedTuple):
    """Answer to CheckMachine: how many VIPs are on interfaces here, and how many are missing."""

    present: int
    absent: int


class AddressRemoved(NamedTuple):
    """The kernel reports that a VIP may have been removed. It does not say by which program."""


class InterfaceChanged(NamedTuple):
    """The interface of a VIP is usable, but has changed. `how`: in words, for the log.

    `was_down`: it was switched off (not only without carrier), so the kernel has deleted its
    routes.
    """

    how: str
    was_down: bool = False


class SentinelLost(NamedTuple):
    """The sentinel process has ended."""

    why: str


class WatchdogFailed(NamedTuple):
    """The hardware watchdog could not be armed or petted."""

    why: str


class VipClaimed(NamedTuple):
    """Another machine announced a VIP as its own."""

    detail: str


class StopRequested(NamedTuple):
    """SIGTERM: stop in order. A second one kills the node process."""


class PlanChangeRequested(NamedTuple):
    """A new plan shall be taken; no other change is in progress. The VIPs are given in words."""

    policy: Policy
    added: str = ""
    removed: str = ""
    takeover: bool = False
    """Add a VIP even if another machine answers for it."""


class VipsProtected(NamedTuple):
    """Answer to Cover. `why`: the error, if it failed. The first VIP may have brought a gate."""

    why: str
    has_gate: bool


class AddedVipsProbed(NamedTuple):
    """Answer to ProbeAddedVips. `why` they must not be taken; empty if no machine has answered."""

    why: str


class VipsSwitched(NamedTuple):
    """Answer to SwitchVips. `why`: the error, if it failed; then the old VIPs still count."""

    why: str
    is_stuck: bool = False
    """It failed, and an added VIP could not be removed again. RemoveVips includes that one."""


class VipsUnprotected(NamedTuple):
    """Answer to Uncover."""


ChangeAnswer = VipsProtected | AddedVipsProbed | VipsSwitched | VipsUnprotected

Input = (
    GuardianStarted
    | TimerFired
    | TimerLate
    | FromNode
    | NodeStarted
    | NodeClosed
    | NodeExited
    | LedgerSaved
    | VipsAdded
    | VipsRemoved
    | HookExited
    | HookRepeated
    | HooksKilled
    | ServerRegistered
    | ServerKilled
    | PromotionAnnounced
    | VipsAllowed
    | ServicesReady
    | ServicesKilled
    | HooksChecked
    | VipsProbed
    | TicketOpened
    | GateArmed
    | GateChecked
    | MachineChecked
    | AddressRemoved
    | InterfaceChanged
    | SentinelLost
    | WatchdogFailed
    | VipClaimed
    | StopRequested
    | PlanChangeRequested
    | ChangeAnswer
)


# --- actions


class SendToNode(NamedTuple):
    """Write a packet to the node process, before its next packet is read."""

    packet: ToNode


class SaveLedger(NamedTuple):
    """Write the record to disk, without blocking the loop. At most one save is in progress."""

    ledger: LedgerRecord


class OpenTicket(NamedTuple):
    """Put the ticket of this round into the kernel, for `timeout_ns`. It can arm the gate once."""

    no: int
    round: int
    timeout_ns: int


class ArmGate(NamedTuple):
    """Let VIP traffic pass for `timeout_ns` from now. This uses up the ticket of the round.

    `ahead`: a later round, whose ticket the same transaction adds, for `ahead_ns`; 0: none.
    """

    no: int
    round: int
    timeout_ns: int
    ahead: int = 0
    ahead_ns: int = 0


class CloseGate(NamedTuple):
    """Let no VIP traffic pass, and delete all tickets. If this fails, the lease ends by itself."""


class CheckMachine(NamedTuple):
    """Count the VIPs that really are on this machine."""


class WatchClaim(NamedTuple):
    """Have the sentinel take everything off at `s` + hard - slack, unless `s` moves on."""

    s: Instant
    hard_ns: int


class UnwatchClaim(NamedTuple):
    """Inform the sentinel that everything is confirmed off."""


class PetWatchdog(NamedTuple):
    """Restart the timeout of the hardware watchdog. The first time arms it."""


class CloseWatchdog(NamedTuple):
    """Disarm the hardware watchdog: everything is confirmed off."""


class Fence(NamedTuple):
    """Reset this machine, because it could not go off.

    `how`: `watchdog` (stop petting it) or `sysrq` (at once).
    """

    how: str


class AddVips(NamedTuple):
    """Add all VIPs. The kernel removes them after `lifetime_s`, if nothing else does."""

    lifetime_s: int


class RefreshVips(NamedTuple):
    """Renew the lifetime of all VIPs."""

    lifetime_s: int


class RemoveVips(NamedTuple):
    """Remove all VIPs from every interface, and check that they are gone."""


class Announce(NamedTuple):
    """Announce the VIPs on the network (ARP, neighbour advertisement)."""


class StartHook(NamedTuple):
    """Start a hook. `bound_ns` is for its environment; the deadline itself enforces it."""

    kind: HookKind
    epoch: int
    bound_ns: int
    reason: str


class RepeatHook(NamedTuple):
    """Run the escalation hook again. What its first run left running stays."""

    epoch: int
    bound_ns: int
    reason: str


class KillHooks(NamedTuple):
    """SIGKILL every process that hooks run or have left running. It may be repeated."""

    ticket: int


class PermitServices(NamedTuple):
    """Let the service runner start services in this epoch, until KillServices."""

    epoch: int


class KillServices(NamedTuple):
    """Revoke the permit and SIGKILL all exclusive services. Idempotent."""


class KillServer(NamedTuple):
    """SIGKILL every process of this database server. It may be repeated.

    A server that was ended in order has none, and the one that was started after it is spared.
    """

    server: str


class CheckHooks(NamedTuple):
    """Check that the hook files could be run."""

    rid: int


class ProbeVips(NamedTuple):
    """Ask the network for `duration_ms` which other machine has a VIP."""

    rid: int
    duration_ms: int


class RunNotify(NamedTuple):
    """Run the state_change hook, if there is one. Nothing waits for it."""

    packet: Notify
    event: str = "state_change"


class SendExitRelease(NamedTuple):
    """Send one copy of the sealed will to every peer."""

    will: ArmExitRelease


class StartNode(NamedTuple):
    """Start a node process with a new socketpair."""


class KillNode(NamedTuple):
    """SIGKILL the node process. NodeExited follows."""

    why: str


class TerminateNode(NamedTuple):
    """SIGTERM the node process: it resigns, sends its RELEASE and exits."""


class WriteLog(NamedTuple):
    """Write a log line. `name`: its event."""

    name: str
    text: str


class RaiseAlarm(NamedTuple):
    """Raise an alarm: an operator must look at it."""

    name: str
    text: str


class ExitGuardian(NamedTuple):
    """End the guardian. This is always the last action."""

    code: int
    why: str


class ProtectVips(NamedTuple):
    """Have all backstops cover the VIPs of the new plan, beside those of the old one."""


class ProbeAddedVips(NamedTuple):
    """Ask the network whether another machine has a VIP that the new plan adds."""


class SwitchVips(NamedTuple):
    """Add the VIPs that are new, and remove those that the new plan lacks: all of this, or none.

    `lifetime_s`: as in AddVips; 0: this node is off, so nothing is added.
    """

    lifetime_s: int


class ApplyPlan(NamedTuple):
    """Use the new plan from now on, also for hooks."""


class UnprotectVips(NamedTuple):
    """Have the backstops cover only the VIPs of the valid plan. The others are confirmed gone."""


class ReplyToPlanChange(NamedTuple):
    """Answer ChangeAsked. `why` it was refused; empty if the new plan is valid."""

    why: str


ChangeAction = (
    ProtectVips | ProbeAddedVips | SwitchVips | ApplyPlan | UnprotectVips | ReplyToPlanChange
)

Action = (
    SendToNode
    | SaveLedger
    | OpenTicket
    | ArmGate
    | CloseGate
    | CheckMachine
    | WatchClaim
    | UnwatchClaim
    | PetWatchdog
    | CloseWatchdog
    | Fence
    | AddVips
    | RefreshVips
    | RemoveVips
    | Announce
    | StartHook
    | RepeatHook
    | KillHooks
    | KillServer
    | PermitServices
    | KillServices
    | CheckHooks
    | ProbeVips
    | RunNotify
    | SendExitRelease
    | StartNode
    | KillNode
    | TerminateNode
    | WriteLog
    | RaiseAlarm
    | ExitGuardian
    | ChangeAction
)
