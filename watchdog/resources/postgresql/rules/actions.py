"""Orders: what the rules want to be done to the PostgreSQL server of this node.

The rules decide when an order is given; the hand (`resources/postgresql/controller.py`) carries it
out.  It may be given again after a failure or a restart of the keeper, so each order must work when
it is already done.  An order that cannot be carried out raises an error, whose text is shown to
operators.
"""

from typing import NamedTuple

from watchdog.resources.postgresql.rules.synchronous import SynchronousStandbys


class Detach(NamedTuple):
    """Stop receiving WAL from any server. The result is `DetachResult`."""

    epoch: int


class Fetch(NamedTuple):
    """Stream from the standby of `node` up to `position`. Another Detach must follow."""

    node: str
    position: int


class TerminateQueries(NamedTuple):
    """Terminate the sessions that block replay."""


class ResumeReplay(NamedTuple):
    """Resume paused replay."""


class SetApplyDelay(NamedTuple):
    """Set `recovery_min_apply_delay` to a value as in `Server.apply_delay`."""

    value: str


class RegisterPromotion(NamedTuple):
    """Tell the guardian that this standby is about to be promoted."""

    epoch: int


class AwaitLease(NamedTuple):
    """Wait until the guardian would kill the registered server at the end of the lease."""

    epoch: int


class StopServer(NamedTuple):
    """Stop the server in immediate mode, and wait until it has exited."""


class Promote(NamedTuple):
    """Make the standby a primary."""

    epoch: int
    why: str = ""
    """Why this one, for the log."""
    lost: int | None = None
    """Bytes of WAL of the last primary that it does not have; None if that is not known."""
    names: str | None = None
    """The `synchronous_standby_names` that it needs first; None to keep its own."""


class Follow(NamedTuple):
    """Let the running standby receive from the server of this node."""

    node: str
    epoch: int


class ShutDown(NamedTuple):
    """Shut the primary down cleanly.

    Write transactions that are open are waited for, but no longer than `drain_ms`.  A checkpoint
    before the shutdown keeps it short.  The order is done only if the server has written its
    shutdown checkpoint (`pg_controldata` says "shut down").
    """

    epoch: int
    drain_ms: int


class ReleaseServer(NamedTuple):
    """Let the primary run on when this daemon has stopped: no other node promotes a server."""

    epoch: int


class RestartPrimary(NamedTuple):
    """Start the server again after ShutDown in this epoch, as a standby of no node.

    A promotion follows. A start as a primary could complete after the lease has ended.
    """

    epoch: int


class StartStandby(NamedTuple):
    """Start the server, which is down, as a standby: `standby.signal` is written first.

    It receives from the server of `node`, or from no server if that is "". A server that cannot
    follow `node` is rewound or re-cloned first, also if it is running.
    """

    node: str


class Rejoin(NamedTuple):
    """Rewind or re-clone a server that was promoted, and start it as a standby of `node`.

    Unlike Start it does not rely on timeline numbers: two promotions can take the same one.
    """

    node: str


Action = (
    Detach
    | Fetch
    | TerminateQueries
    | ResumeReplay
    | SetApplyDelay
    | RegisterPromotion
    | AwaitLease
    | StopServer
    | Promote
    | Follow
    | ShutDown
    | ReleaseServer
    | RestartPrimary
    | StartStandby
    | Rejoin
)


class DetachResult(NamedTuple):
    """The result of Detach."""

    system: int
    timeline: int
    position: int
    """The end of the WAL on its disk."""
    synchronous: SynchronousStandbys
    """The setting of this server, which is that of all servers."""
    is_end_known: bool = True
    """As in `Server`."""


def describe_action(action: Action) -> str:
    """Return an order for the log and for operators."""
    match action:
        case Detach():
            return "stop receiving"
        case Fetch(node):
            return f"fetch WAL from {node}"
        case TerminateQueries():
            return "terminate the queries that block replay"
        case ResumeReplay():
            return "resume replay"
        case SetApplyDelay(value):
            return f"set recovery_min_apply_delay to {value}"
        case RegisterPromotion():
            return "tell the guardian about the promotion"
        case AwaitLease():
            return "wait until the guardian allows the promotion"
        case StopServer():
            return "stop the server after an abandoned promotion"
        case Promote():
            return "promote the server"
        case Follow(node):
            return f"follow {node}"
        case ShutDown():
            return "shut the server down"
        case ReleaseServer():
            return "let the server run on"
        case RestartPrimary():
            return "start the server again as the primary"
        case StartStandby(node):
            return f"start the server as a standby of {node or 'no node'}"
        case Rejoin(node):
            return f"make the server a standby of {node} again"
