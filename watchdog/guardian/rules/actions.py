"""The inputs and actions of the guardian's `Deadline` state machine, as plain data.

An input is a fact, named in the past tense. An action is a command, named in the imperative.
`guardian.machine`, or a simulated machine in tests, executes the actions in order and must follow
three rules. The reply to an action is a separate step, with the clock read *after* the action.
Replies arrive in the order of the actions. A HookExited precedes the HooksKilled that covers it.
"""

from enum import Enum
from typing import NamedTuple

from watchdog.child.packets import ArmExitRelease, Notify, ToGuardian, ToNode
from watchdog.guardian.rules.policy import Policy
from watchdog.timing.instant import Instant


class HookKind(Enum):
    """The hooks that `Deadline` starts and kills. The state_change hook is not among them."""

    ESCALATION = "escalation"
    DE_ESCALATION = "de_escalation"


class LedgerRecord(NamedTuple):
    """The guardian's durable state. `dirty` means that the de-escalation hook still has to run."""

    last_epoch: int
    dirty: bool
    server: str = ""
    """The PostgreSQL server that must be killed (`ServerIdentity.text`); empty if none."""
    has_services: bool = False
    """True if services may be running and must be killed."""


# --- inputs


class GuardianStarted(NamedTuple):
    """The first input: the locks are held, and no node process uses this data directory."""


class TimerFired(NamedTuple):
    """The timer for `next_deadline` fired. It may be early or late."""


class TimerLate(NamedTuple):
    """Like TimerFired, after a scheduling delay of `late_ms`, with `stolen_ms` of CPU steal."""

    late_ms: int
    stolen_ms: int


class FromNode(NamedTuple):
    packet: ToGuardian


class NodeStarted(NamedTuple):
    """Reply to StartNode: the process exists. If spawning fails, only NodeExited is sent."""


class NodeClosed(NamedTuple):
    """The node process closed its end of the socketpair, or sent an invalid packet."""

    why: str


class NodeExited(NamedTuple):
    """The node process has exited. A negative `code` is the signal that killed it."""

    code: int


class LedgerSaved(NamedTuple):
    """Reply to SaveLedger. `why` is the error message if the write failed."""

    ok: bool
    why: str


class VipsAdded(NamedTuple):
    """Reply to AddVips and RefreshVips. A failed AddVips is rolled back; `why` is the error."""

    ok: bool
    why: str
    put_back: str = ""
    """The VIPs that a refresh found missing and restored."""
    left_out: str = ""
    """A VIP that cannot work on this host, with the reason. The other VIPs are held."""
    is_moved: bool = False
    """True if a VIP was re-added so that the host's own address is the primary one."""


class VipsRemoved(NamedTuple):
    """Reply to RemoveVips. `ok` means that the VIPs were verified absent from all interfaces."""

    ok: bool
    why: str


class HookExited(NamedTuple):
    """The main process of a hook has exited, or could not be started."""

    kind: HookKind
    ok: bool
    detail: str


class HookRepeated(NamedTuple):
    """A rerun of the escalation hook has exited or failed to start. The VIPs are kept."""

    ok: bool
    detail: str


class HooksKilled(NamedTuple):
    """Reply to the KillHooks with the same `ticket`: no hook process is alive."""

    ticket: int


class ServerRegistered(NamedTuple):
    """The keeper has registered the primary to kill at teardown; empty for a standby."""

    server: str


class PromotionAnnounced(NamedTuple):
    """The keeper will promote the registered server in `epoch`. The VIPs wait for VipsAllowed."""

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
    """Reply to KillServer: no process of the server is alive."""

    server: str


class HooksChecked(NamedTuple):
    """Reply to CheckHooks: whether the hooks can be run and the VIPs added."""

    rid: int
    ok: bool
    reason: str


class VipsProbed(NamedTuple):
    """Reply to ProbeVips. `claims` has the hardware address and VIP of each host that answered."""

    rid: int
    answered: bool
    detail: str
    claims: tuple[bytes, ...] = ()


class TicketOpened(NamedTuple):
    """Reply to OpenTicket, in request order. `ok` means that the kernel has the gate ticket."""

    no: int
    round: int
    ok: bool
    why: str


class GateArmed(NamedTuple):
    """Reply to ArmGate. If not `ok`, the ticket had expired; an open gate keeps its old timeout."""

    no: int
    round: int
    ok: bool
    why: str


class GateChecked(NamedTuple):
    """The gate's tables were missing. `ok` means that they were recreated, closed."""

    ok: bool
    why: str


class MachineChecked(NamedTuple):
    """Reply to CheckMachine: how many VIPs are present on this host, and how many are missing."""

    present: int
    absent: int


class AddressRemoved(NamedTuple):
    """The kernel reports that some program may have removed a VIP."""


class InterfaceChanged(NamedTuple):
    """A VIP's interface has changed and is usable. `how` describes the change for the log.

    `was_down` means that it was administratively down, so the kernel has deleted its routes.
    """

    how: str
    was_down: bool = False


class SentinelLost(NamedTuple):
    why: str


class WatchdogFailed(NamedTuple):
    why: str


class VipClaimed(NamedTuple):
    detail: str


class StopRequested(NamedTuple):
    """SIGTERM was received: shut down cleanly. A second one kills the node process."""


class PlanChangeRequested(NamedTuple):
    """A reload wants a new plan; one at a time. `added` and `removed` describe the VIP changes."""

    policy: Policy
    added: str = ""
    removed: str = ""
    takeover: bool = False
    """Add a VIP even if another host answers for it."""


class VipsProtected(NamedTuple):
    """Reply to ProtectVips. `why` is the error, if any. The first VIP may create the gate."""

    why: str
    has_gate: bool


class AddedVipsProbed(NamedTuple):
    """Reply to ProbeAddedVips. `why` describes an address conflict; empty if no host answered."""

    why: str


class VipsSwitched(NamedTuple):
    """Reply to SwitchVips. If `why` has an error, the old VIPs remain in effect."""

    why: str
    is_stuck: bool = False
    """True if the rollback could not remove an added VIP. RemoveVips then includes that VIP."""


class VipsUnprotected(NamedTuple):
    """Reply to UnprotectVips: the backstops cover only the VIPs of the current plan."""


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
    """Send a packet to the node process before reading its next packet."""

    packet: ToNode


class SaveLedger(NamedTuple):
    """Write the ledger to disk without blocking the loop. At most one write is in progress."""

    ledger: LedgerRecord


class OpenTicket(NamedTuple):
    """Add a round's ticket to the kernel. Within `timeout_ns` it can open the gate once."""

    no: int
    round: int
    timeout_ns: int


class ArmGate(NamedTuple):
    """Open the gate to VIP traffic for `timeout_ns`, consuming the round's ticket.

    If `ahead` is not 0, the same transaction adds that later round's ticket for `ahead_ns`.
    """

    no: int
    round: int
    timeout_ns: int
    ahead: int = 0
    ahead_ns: int = 0


class CloseGate(NamedTuple):
    """Block VIP traffic and delete all gate tickets. On failure, the gate times out by itself."""


class CheckMachine(NamedTuple):
    """Count the VIPs that are present on this host's interfaces."""


class WatchClaim(NamedTuple):
    """Have the sentinel tear the node down shortly before `s` + `hard_ns`, unless renewed."""

    s: Instant
    hard_ns: int


class UnwatchClaim(NamedTuple):
    """Cancel the sentinel's deadline, because teardown is confirmed."""


class PetWatchdog(NamedTuple):
    """Restart the hardware watchdog's timeout. The first such action arms the device."""


class CloseWatchdog(NamedTuple):
    """Disarm the hardware watchdog, because teardown is confirmed."""


class Fence(NamedTuple):
    """Reset this machine after a failed teardown: by `watchdog` expiry, or now by `sysrq`."""

    how: str


class AddVips(NamedTuple):
    """Add all VIPs. The kernel removes them after `lifetime_s` unless they are refreshed."""

    lifetime_s: int


class RefreshVips(NamedTuple):
    lifetime_s: int


class RemoveVips(NamedTuple):
    """Remove all VIPs from every interface, and verify that they are gone."""


class Announce(NamedTuple):
    """Announce the VIPs on the network (ARP, neighbour advertisement)."""


class StartHook(NamedTuple):
    """Start a hook. The timeout `bound_ns` is passed to the hook, but enforced by `Deadline`."""

    kind: HookKind
    epoch: int
    bound_ns: int
    reason: str


class RepeatHook(NamedTuple):
    """Run the escalation hook again, sparing the processes left by its first run."""

    epoch: int
    bound_ns: int
    reason: str


class KillHooks(NamedTuple):
    """SIGKILL all hook processes, including daemons that they started. Idempotent."""

    ticket: int


class PermitServices(NamedTuple):
    """Let the service runner start services in this epoch, until KillServices."""

    epoch: int


class KillServices(NamedTuple):
    """Revoke the permit and SIGKILL all exclusive services. Idempotent."""


class KillServer(NamedTuple):
    """SIGKILL all processes of this PostgreSQL server, but not of a later one. Idempotent."""

    server: str


class CheckHooks(NamedTuple):
    """Verify that the hook files are executable and safe to run."""

    rid: int


class ProbeVips(NamedTuple):
    """Probe the network for `duration_ms` to find other hosts that hold a VIP."""

    rid: int
    duration_ms: int


class RunNotify(NamedTuple):
    """Run the state_change hook in the background, if one is configured."""

    packet: Notify
    event: str = "state_change"


class SendExitRelease(NamedTuple):
    """Send every peer one copy of the RELEASE that a dead node process prepared in advance."""

    exit_release: ArmExitRelease


class StartNode(NamedTuple):
    """Start a node process with a new socketpair."""


class KillNode(NamedTuple):
    """SIGKILL the node process. NodeExited follows."""

    why: str


class TerminateNode(NamedTuple):
    """SIGTERM the node process, which then steps down, sends RELEASE and exits."""


class WriteLog(NamedTuple):
    name: str
    text: str


class RaiseAlarm(NamedTuple):
    name: str
    text: str


class ExitGuardian(NamedTuple):
    """Exit the guardian process. This is always the last action."""

    code: int
    why: str


class ProtectVips(NamedTuple):
    """Extend all backstops (sentinel, gate, stored list) to the VIPs of the new plan."""


class ProbeAddedVips(NamedTuple):
    """Probe the network for other hosts that hold a VIP added by the new plan."""


class SwitchVips(NamedTuple):
    """Add the new plan's VIPs and remove the obsolete ones, all or nothing.

    `lifetime_s` is as in AddVips. It is 0 if this node holds no VIPs, and then none is added.
    """

    lifetime_s: int


class ApplyPlan(NamedTuple):
    """Switch to the new plan, including its hooks."""


class UnprotectVips(NamedTuple):
    """Restrict the backstops to the current plan's VIPs; all others are confirmed gone."""


class ReplyToPlanChange(NamedTuple):
    """Reply to PlanChangeRequested. `why` is the reason for a refusal; empty on success."""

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
