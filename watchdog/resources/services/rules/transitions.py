"""The legal changes of phase. Each step asserts that it has made one of these, or none."""

from types import UnionType
from typing import Final, NamedTuple

from watchdog.resources.services.rules.fallback import (
    Alone,
    Confirming,
    Excluding,
    Inactive,
    Resuming,
    Synchronous,
    Unread,
)
from watchdog.resources.services.rules.phases import (
    Changing,
    Demoting,
    Failed,
    Promoted,
    Promoting,
    Running,
    Starting,
    StopFailed,
    Stopped,
    Stopping,
    Unmanaged,
    Unprobed,
)
from watchdog.resources.services.rules.recorder import Claiming, Following, Relaying, Serving


class Transition(NamedTuple):
    sources: type | UnionType
    targets: type | UnionType
    cause: str


SERVICE: Final = (
    Transition(Unprobed, Stopped | Running | Promoted | Failed, "probed"),
    Transition(Stopped, Starting, "start"),
    Transition(Starting | Demoting, Running, "done"),
    Transition(Running, Promoting, "promote"),
    Transition(Promoting, Promoted, "done"),
    Transition(Promoted, Demoting, "demote"),
    Transition(Running | Failed | Unmanaged, Stopping, "stop"),
    Transition(Stopping | StopFailed, Stopped, "done"),
    Transition(Stopping, StopFailed, "survived"),
    Transition(Running | Promoted | Changing, Failed, "failed or interrupted"),
    Transition(Running | Promoted, Unmanaged, "failed in a pause"),
    Transition(Unmanaged, Running, "repaired by hand"),
    Transition(Unmanaged, Failed, "pause or lease ended"),
    Transition(Stopped, Running | Promoted | Failed, "started by hand"),
    Transition(Running, Promoted, "promoted by hand"),
    Transition(Stopped, Unprobed, "not adopted"),
)
RECORD: Final = (
    Transition(Following | Claiming | Serving, Relaying, "leads without a primary"),
    Transition(Following | Relaying, Claiming, "ready to promote"),
    Transition(Claiming, Serving, "promoted"),
    Transition(Following | Relaying, Serving, "found promoted"),
    Transition(Relaying | Claiming | Serving, Following, "no lease, or a newer record may exist"),
)
FALLBACK: Final = (
    Transition(Inactive, Synchronous, "about to be promoted"),
    Transition(Inactive, Unread, "found promoted"),
    Transition(Unread | Synchronous | Confirming | Alone, Excluding, "no replica confirms"),
    Transition(Excluding, Alone, "commits do not wait"),
    Transition(Alone, Resuming, "the replica is close"),
    Transition(Unread | Excluding | Alone | Resuming, Confirming, "commits wait"),
    Transition(Confirming, Synchronous, "the replica has the position"),
    Transition(
        Unread | Synchronous | Excluding | Alone | Resuming | Confirming,
        Inactive,
        "not the primary",
    ),
)


def check(table: tuple[Transition, ...], old: object, new: object) -> None:
    assert type(old) is type(new) or any(
        isinstance(old, row.sources) and isinstance(new, row.targets) for row in table
    ), f"illegal transition from {old} to {new}"
