"""The actions that the PostgreSQL manager (keeper) can perform, and their names in the log.

The rules decide when an action is due, and `ServerController` executes it. An action may be
repeated after a failure or a keeper restart, so each must be idempotent. A failed action raises an
error whose text is shown to operators.
"""

from enum import IntEnum
from typing import Final, NamedTuple

from watchdog.resources.postgresql.rules.synchronous import SynchronousStandbys


class Detach(NamedTuple):
    """Stop receiving WAL from any server. The result is `DetachResult`."""

    epoch: int


class Fetch(NamedTuple):
    """Stream from the standby on `node` up to `position`. Streaming must then be stopped again."""

    node: str
    position: int


class TerminateQueries(NamedTuple):
    """Terminate the sessions that block replay."""


class TerminateSender(NamedTuple):
    """Disconnect the synchronous standby with this `application_name` from the local primary."""

    name: str


class ResumeReplay(NamedTuple):
    """Resume paused replay."""


NO_DELAY: Final = "0"


class SetApplyDelay(NamedTuple):
    """Set `recovery_min_apply_delay`: "0" suspends the delay, any other `value` restores it."""

    value: str


class OverrideStandbys(NamedTuple):
    """Replace `synchronous_standby_names` with `names`; None restores the configured value."""

    names: str | None
    is_awaited: bool = False
    """If True, the action finishes only when all later commits are sure to use the new value."""


class RegisterPromotion(NamedTuple):
    """Announce a promotion to the privileged guardian process, so that it holds back the VIPs."""

    epoch: int


class AwaitLease(NamedTuple):
    """Wait until the guardian process guarantees to kill the server when the lease expires."""

    epoch: int


class StopServer(NamedTuple):
    """Stop the server in immediate mode, and wait until it has exited."""

    why: str = "after an abandoned promotion"


class Promote(NamedTuple):
    """Promote the standby to primary."""

    epoch: int
    why: str = ""
    """Why this standby was chosen, for the log."""
    lost: int | None = None
    """Bytes of the last primary's WAL that the standby lacks; None if unknown."""
    names: str | None = None
    """The `synchronous_standby_names` to set before the promotion; None keeps the current value."""
    assumes_policy: bool = False
    """See `CandidateChoice.assumes_policy`."""


class Follow(NamedTuple):
    """Make the running standby stream from the server of `node`."""

    node: str
    epoch: int


class ShutDown(NamedTuple):
    """Shut the primary down cleanly.

    Open write transactions get up to `drain_ms` to finish. A checkpoint beforehand keeps the
    shutdown short. The action succeeds only if the server has written its shutdown checkpoint
    (`pg_controldata` reports "shut down").
    """

    epoch: int
    drain_ms: int | None
    """None also skips that checkpoint. On a full disk it would crash the server, which recovers."""


class ReleaseServer(NamedTuple):
    """Let the primary keep running after quorumdog stops, because no other node would take over."""

    epoch: int


class RestartPrimary(NamedTuple):
    """Restart the server after a failed switchover, as a standby that will then be promoted.

    The standby has no upstream. Starting the server directly as a primary would be unsafe, because
    the start could complete after the lease has expired.
    """

    epoch: int


class StartPrimary(NamedTuple):
    """Start the stopped server that an operator has declared the primary, as a primary."""

    epoch: int
    """The coordinator term (epoch) whose lease permits the start. It is 0 for the first start after
    `quorumdog postgresql prepare`, which needs no lease because no other primary can exist yet."""


class StartStandby(NamedTuple):
    """Write `standby.signal` and start the stopped server as a standby.

    The server streams from `node`, or has no upstream if `node` is "". A server that cannot follow
    `node` is rewound or re-cloned first, even if it is running.
    """

    node: str


class Rejoin(NamedTuple):
    """Rewind or re-clone a server that was promoted, and start it as a standby of `node`.

    Unlike StartStandby, this does not rely on timeline IDs: two promotions can pick the same one.
    """

    node: str


class Restart(NamedTuple):
    """Shut the postmaster `pid` down cleanly. A primary is started again; see `machine.restart`."""

    pid: int
    is_primary: bool
    drain_ms: int


Action = (
    Detach
    | Fetch
    | TerminateQueries
    | TerminateSender
    | ResumeReplay
    | SetApplyDelay
    | OverrideStandbys
    | RegisterPromotion
    | AwaitLease
    | StopServer
    | Promote
    | Follow
    | ShutDown
    | ReleaseServer
    | RestartPrimary
    | StartPrimary
    | StartStandby
    | Rejoin
    | Restart
)


class ListTest(NamedTuple):
    """Obtain a proof that the standby list is in effect. This runs beside the actions."""

    change_no: int
    by_commit: bool
    """Make a commit that a poll can see waiting. Otherwise wait for a checkpoint, which is slower,
    but also works on a standby, and if commits are confirmed too quickly to be seen."""


class DetachResult(NamedTuple):
    """The state of a standby after it has stopped receiving WAL."""

    system: int
    timeline: int
    position: int
    """The LSN at which the WAL on the standby's disk ends."""
    synchronous: SynchronousStandbys
    """The local `synchronous_standby_names`, which quorumdog keeps equal on all servers."""
    is_end_known: bool = True
    """False if `position` is only a lower bound, as the standby has not replayed all local WAL
    since its start."""


def describe_action(action: Action) -> str:
    match action:
        case Detach():
            return "stop receiving"
        case Fetch(node):
            return f"fetch WAL from {node}"
        case TerminateQueries():
            return "terminate the queries that block replay"
        case TerminateSender(name):
            return f"disconnect the stalled standby {name}"
        case ResumeReplay():
            return "resume replay"
        case SetApplyDelay(value):
            return f"set recovery_min_apply_delay to {value}"
        case OverrideStandbys(None, True):
            return "wait until commits are synchronous again"
        case OverrideStandbys(None):
            return "restore synchronous_standby_names"
        case OverrideStandbys(""):
            return "let commits continue without the standby"
        case OverrideStandbys():
            return "hold commits back while the standby may take over"
        case RegisterPromotion():
            return "register the promotion with the guardian"
        case AwaitLease():
            return "wait until the guardian allows the promotion"
        case StopServer(why):
            return f"stop the server {why}"
        case Promote():
            return "promote the server"
        case Follow(node):
            return f"follow {node}"
        case ShutDown():
            return "shut the server down"
        case ReleaseServer():
            return "leave the server running"
        case Restart():
            return "restart the primary" if action.is_primary else "stop the standby for a restart"
        case RestartPrimary():
            return "start the server again as the primary"
        case StartPrimary():
            return "start the server as the declared primary"
        case StartStandby(node):
            return f"start the server as a standby of {node or 'no node'}"
        case Rejoin(node):
            return f"make the server a standby of {node} again"


class RejoinStep(IntEnum):
    """The steps of a rejoin, as `status` numbers them. Unnecessary ones are skipped."""

    STOP = 1
    SAVE_WAL = 2
    COPY = 3
    START = 4

    def report(self, detail: str) -> str:
        """Return the line with which an admin job announces this step."""
        return f"step {self.value}: {detail}"

    @classmethod
    def read(cls, line: str) -> tuple["RejoinStep", str] | None:
        """Return the step and detail of a line from `report`; None for any other line."""
        for step in cls:
            if line.startswith(prefix := step.report("")):
                return step, line.removeprefix(prefix)
        return None
