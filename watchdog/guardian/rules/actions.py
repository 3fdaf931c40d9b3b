"""The inputs and actions of the guardian's lease state machine (`Deadline`), as plain data.

An input is a fact, named in the past tense. An action is a command, named in the imperative.
`guardian.machine`, or a simulated machine in tests, executes the actions in order. It must:
- deliver each action's result as a separate step, with the clock read *after* the action;
- deliver the results in the order of the actions;
- deliver a killed hook's HookExited before the HooksKilled for that kill.

The *sentinel* is the process that releases VIPs and resources if the guardian fails. The *gate* is
the nftables filter that blocks VIP traffic without a lease. The *keeper* is the process that
manages PostgreSQL. The *service runner* is the process that manages services and fencing. A
*ticket* is a short-lived nftables entry that permits one lease renewal.
"""

from enum import Enum
from typing import NamedTuple

from watchdog.child.packets import (
    ArmExitRelease,
    Notify,
    ProbeAnswer,
    ProbeGateway,
    ToGuardian,
    ToNode,
)
from watchdog.guardian.rules.policy import Due, Policy
from watchdog.log.events import AlarmEvent, InfoEvent
from watchdog.timing.instant import Instant


class HookKind(Enum):
    """The hooks that run when the VIPs are acquired (escalation) and released (de-escalation)."""

    ESCALATION = "escalation"
    DE_ESCALATION = "de_escalation"


class LedgerRecord(NamedTuple):
    """The guardian's durable state. `dirty` means that the de-escalation hook still has to run."""

    last_epoch: int
    dirty: bool
    server: str = ""
    """The serialized identity of the PostgreSQL server that must be killed; empty if none."""
    has_services: bool = False
    """True if services may be running and must be killed."""
    is_tentative: bool = False
    """True if `last_epoch` was written in advance, before this node had won the election. It is
    then possible that no node was ever coordinator in that epoch."""


# --- inputs


class GuardianStarted(NamedTuple):
    """The first input: the locks are held, and no node process uses this data directory."""


class TimerFired(NamedTuple):
    """The wake-up timer that the state machine requested has fired, possibly early or late."""


class TimerLate(NamedTuple):
    """The wake-up timer fired `late_ms` late, with `stolen_ms` of CPU steal in that time."""

    late_ms: int
    stolen_ms: int


class FromNode(NamedTuple):
    packet: ToGuardian


class NodeStarted(NamedTuple):
    """The node process has been spawned. If spawning fails, only NodeExited is sent."""


class NodeClosed(NamedTuple):
    """The node process closed its end of the socketpair, or sent an invalid packet."""

    why: str


class NodeExited(NamedTuple):
    """The node process has exited. A negative `code` is the signal that killed it."""

    code: int


class LedgerSaved(NamedTuple):
    """The write of the guardian's state file has finished. `why` is the error if it failed."""

    ok: bool
    why: str


class VipsAdded(NamedTuple):
    """The result of adding or refreshing the VIPs. A failed addition is rolled back."""

    ok: bool
    why: str
    put_back: str = ""
    """The VIPs that a refresh found missing and restored."""
    left_out: str = ""
    """A VIP that cannot work on this host, with the reason. The other VIPs are held."""
    is_moved: bool = False
    """True if a VIP was re-added so that the host's own address is the primary one."""
    route_error: str = ""
    """Why a route of the VIPs could not be added. The VIPs are held without it."""


class VipsRemoved(NamedTuple):
    """The result of removing the VIPs. `ok` means that they are verified absent everywhere."""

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
    """No hook process is alive after the kill request with the ID `ticket`."""

    ticket: int


class ServerRegistered(NamedTuple):
    """The keeper has identified the PostgreSQL primary to kill when the lease expires.

    `server` is its serialized identity, or "" if the local server is a standby.
    """

    server: str


class PromotionAnnounced(NamedTuple):
    """The keeper will promote the server in `epoch`, so the VIPs must wait for that."""

    epoch: int


class VipsAllowed(NamedTuple):
    """The keeper has finished the promotion in `epoch`, so the VIPs need not wait."""

    epoch: int


class ServicesReady(NamedTuple):
    """The fencing and service starts that must precede the VIPs in `epoch` are complete."""

    epoch: int


class ServicesKilled(NamedTuple):
    """No coordinator-only service process is alive, and no resource agent's `stop` is pending."""


class ServerKilled(NamedTuple):
    """No process of the killed PostgreSQL server is alive."""

    server: str


class WorkloadUnreadable(NamedTuple):
    """It is unknown whether the killed PostgreSQL server or services have exited."""

    why: str


class HooksChecked(NamedTuple):
    """The result of checking whether the hooks can be run and the VIPs added."""

    rid: int
    ok: bool
    reason: str
    route_error: str = ""
    """Why a route of the VIPs could not be added if this node acquired them."""


class VipsProbed(NamedTuple):
    """The result of an ARP or NDP probe. `claims` has the MAC and VIP of each answering host."""

    rid: int
    answered: bool
    detail: str
    claims: tuple[bytes, ...] = ()


class ProbeAnswered(NamedTuple):
    """A gateway or another host has answered a SendProbe. The node process gets the answer."""

    answer: ProbeAnswer
    claim: bytes = b""
    """The answer as in VipClaims, if the node process will raise an alarm about it."""


class TicketOpened(NamedTuple):
    """The kernel has added or refused the ticket that OpenTicket requested.

    These results arrive in the order of the requests.
    """

    no: int
    round: int
    ok: bool
    why: str


class GateArmed(NamedTuple):
    """The kernel has applied or refused the lease renewal that ArmGate requested.

    After a refusal, the gate blocks VIP traffic when the previous renewal expires.
    """

    no: int
    round: int
    ok: bool
    why: str


class GateChecked(NamedTuple):
    """The gate's rules were missing or changed. If `ok`, they were recreated, without a lease."""

    ok: bool
    why: str


class MachineChecked(NamedTuple):
    """The result of a periodic check: how many VIPs are present on this host, and how many not."""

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


class LeaseOverdue(NamedTuple):
    """The guardian stalled until the sentinel's deadline between a decision and its actions."""


class WatchdogArmed(NamedTuple):
    """The hardware watchdog is armed for the claim of command `n`."""

    n: int
    is_in_time: bool
    """False if its reset could come after `hard`."""


class WatchdogFailed(NamedTuple):
    why: str


class VipClaimed(NamedTuple):
    """Another host has said by ARP or NDP that it has a VIP."""

    detail: str


class CacheTested(NamedTuple):
    """The result of the test for ARP or NDP caches that answer like a live host.

    Such a cache would block the failover of `vip`, which is "" if none was found.
    """

    vip: str
    claim: bytes = b""
    """The cache's answer, as in VipClaims."""


class StopRequested(NamedTuple):
    """SIGTERM was received: shut down cleanly. A second one kills the node process."""

    is_restart: bool = False
    """The service manager will start the daemon again as soon as it has exited."""


class PlanChangeRequested(NamedTuple):
    """A reload has new VIPs or hooks. `added` and `removed` describe the VIP changes as text."""

    policy: Policy
    added: str = ""
    removed: str = ""
    takeover: bool = False
    """True if a VIP is added even when another host answers for it."""


class VipsProtected(NamedTuple):
    """The sentinel and the gate now cover a reload's new VIPs, unless `why` has an error."""

    why: str
    has_gate: bool


class AddedVipsProbed(NamedTuple):
    """The result of probing for a reload's new VIPs. `why` describes a conflict; empty if none."""

    why: str


class VipsSwitched(NamedTuple):
    """The result of switching to a reload's VIPs. If `why` has an error, the old VIPs remain."""

    why: str
    is_stuck: bool = False
    """True if the rollback could not remove an added VIP. Later removals include that VIP."""


class VipsUnprotected(NamedTuple):
    """The sentinel and the gate now cover only the currently configured VIPs."""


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
    | WorkloadUnreadable
    | PromotionAnnounced
    | VipsAllowed
    | ServicesReady
    | ServicesKilled
    | HooksChecked
    | VipsProbed
    | ProbeAnswered
    | TicketOpened
    | GateArmed
    | GateChecked
    | MachineChecked
    | AddressRemoved
    | InterfaceChanged
    | SentinelLost
    | LeaseOverdue
    | WatchdogArmed
    | WatchdogFailed
    | VipClaimed
    | CacheTested
    | StopRequested
    | PlanChangeRequested
    | ChangeAnswer
)


# --- actions


class SendToNode(NamedTuple):
    """Send a packet to the node process. Do so before reading further packets from that process."""

    packet: ToNode


class SaveLedger(NamedTuple):
    """Write the guardian's state file without blocking the loop, one write at a time."""

    ledger: LedgerRecord


class OpenTicket(NamedTuple):
    """Add the ticket for renewal `round` of leadership period `no`, valid for `timeout_ns`."""

    no: int
    round: int
    timeout_ns: int


class ArmGate(NamedTuple):
    """Let nftables pass VIP traffic for `timeout_ns`, as lease renewal number `round`.

    This consumes the renewal's ticket. If `ahead` is not 0, the same transaction adds a ticket for
    renewal number `ahead`, valid for `ahead_ns`.
    """

    no: int
    round: int
    timeout_ns: int
    ahead: int = 0
    ahead_ns: int = 0


class CloseGate(NamedTuple):
    """Block VIP traffic now, instead of waiting for the gate's timeout, and delete all tickets."""


class CheckMachine(NamedTuple):
    """Count the VIPs that are present on this host's interfaces."""


class WatchClaim(NamedTuple):
    """Have the sentinel enforce a lease that expires `hard_ns` after the time `s`."""

    s: Instant
    hard_ns: int


class UnwatchClaim(NamedTuple):
    """Cancel the sentinel's deadline, because VIPs and resources are confirmed released."""


class PetWatchdog(NamedTuple):
    """Postpone the hardware watchdog's reset, at most until `hard`. The first one arms it."""

    hard: Due
    n: int = 0
    """If not 0, the claim of this command waits for WatchdogArmed or WatchdogFailed."""


class CloseWatchdog(NamedTuple):
    """Disarm the hardware watchdog, because VIPs and resources are confirmed released."""


class Fence(NamedTuple):
    """Reset this machine, which failed to release its resources: by `watchdog` or by `sysrq`."""

    how: str


class AddVips(NamedTuple):
    """Add all VIPs. The kernel removes them after `lifetime_s` unless they are refreshed."""

    lifetime_s: int


class RefreshVips(NamedTuple):
    """Reset the kernel lifetime of the VIPs to `lifetime_s`, and restore missing ones."""

    lifetime_s: int


class RemoveVips(NamedTuple):
    """Remove all VIPs from every interface, and verify that they are gone."""


class Announce(NamedTuple):
    """Announce the VIPs on the network (ARP, neighbour advertisement)."""


class StartHook(NamedTuple):
    """Start a hook. The hook is told its timeout `bound_ns`, which the state machine enforces."""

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
    """Let the service runner start services in `epoch`, until they are killed."""

    epoch: int


class KillServices(NamedTuple):
    """Forbid service starts and SIGKILL all coordinator-only services. Idempotent."""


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


class SendProbe(NamedTuple):
    """Probe the gateway and a VIP, for a cluster with `two_node = "gateway"`.

    `has_vips` is True if the VIPs are up on this node.
    """

    probe: ProbeGateway
    has_vips: bool


class RunNotify(NamedTuple):
    """Run the state_change hook in the background, if one is configured."""

    packet: Notify
    event: str = "state_change"


class SendExitRelease(NamedTuple):
    """Send every peer one copy of the message that gives up a dead node process's lease."""

    exit_release: ArmExitRelease


class StartNode(NamedTuple):
    """Start a node process with a new socketpair."""


class KillNode(NamedTuple):
    """SIGKILL the node process. NodeExited follows."""

    why: str


class TerminateNode(NamedTuple):
    """SIGTERM the node process, which then steps down, gives up its lease and exits."""


class WriteLog(NamedTuple):
    name: InfoEvent
    text: str
    fields: tuple[tuple[str, int], ...] = ()


class RaiseAlarm(NamedTuple):
    """Log a problem that needs an operator. `Deadline` also has it shown in `status`."""

    name: AlarmEvent
    text: str


class ExitGuardian(NamedTuple):
    """Exit the guardian process. This is always the last action."""

    code: int
    why: str


class ProtectVips(NamedTuple):
    """Add a reload's new VIPs to the sentinel, the gate and the list of VIPs on disk.

    This precedes adding the addresses, so that they are blocked and removed if the guardian fails.
    """


class ProbeAddedVips(NamedTuple):
    """Probe the network for other hosts that hold a VIP that a reload adds."""


class SwitchVips(NamedTuple):
    """Add a reload's new VIPs and remove the obsolete ones, all or nothing.

    `lifetime_s` is the addresses' kernel lifetime. It is 0 on a standby, where no VIP is added.
    """

    lifetime_s: int


class ApplyPlan(NamedTuple):
    """Switch to the reloaded configuration, including its hooks."""


class UnprotectVips(NamedTuple):
    """Tell the sentinel and gate to forget the VIPs that a reload has removed."""


class ReplyToPlanChange(NamedTuple):
    """Report the result of a reload's VIP and hook changes. `why` explains a refusal, or is ""."""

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
    | SendProbe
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
