"""Plans `quorumdog postgresql restart`: which servers to restart, how, and in which order.

The plan depends only on the present state of the servers. So an interrupted restart continues
where it stopped.

A standby needs *limits* such as `max_connections` that are at least its primary's, and is started
with those if its own are lower. So a raised limit must reach the standbys first. A lowered one must
reach the primary first, and no switchover can apply it. With both, a standby restarts twice.
"""

from collections.abc import Iterator, Mapping, Sequence
from enum import Enum, auto
from typing import NamedTuple

from watchdog.resources.postgresql.rules.control_data import LIMITS
from watchdog.status.restart import ServerSurvey


class InPlace(Enum):
    """Why the primary is restarted without a switchover."""

    LOWERED_LIMIT = auto()
    LOGICAL_SLOTS = auto()
    NO_SUCCESSOR = auto()
    OTHER_SETTINGS = auto()


class Step(NamedTuple):
    """Restart `node`. For the primary, either `successor` or `in_place` is set."""

    node: str
    limits: tuple[str, ...] = ()
    """The limits that this changes."""
    is_first: bool = True
    """False if an earlier step has applied everything else."""
    successor: str | None = None
    in_place: InPlace | None = None


class Shortfall(NamedTuple):
    node: str
    limit: str
    configured: int
    needed: int


class Servers(NamedTuple):
    surveys: Mapping[str, ServerSurvey]
    primary: str
    successors: Sequence[str] = ()
    """The standbys that could take over, best first."""
    delayed: frozenset[str] = frozenset()
    forced: frozenset[str] = frozenset()
    """The servers to restart even if that is not known to change anything."""
    would_lose_slots: bool = False

    @property
    def standbys(self) -> list[str]:
        return [name for name in self.surveys if name != self.primary]


def shortfalls(servers: Servers) -> Iterator[Shortfall]:
    """Yield the limits with which a standby could not follow the restarted primary."""
    needed = servers.surveys[servers.primary]["configured"]
    for name in servers.standbys:
        rows = zip(LIMITS, servers.surveys[name]["configured"], needed, strict=False)
        yield from (Shortfall(name, limit, own, other) for limit, own, other in rows if own < other)


def sender_shortfall(servers: Servers) -> Shortfall | None:
    """Return the primary's next `max_wal_senders`, if that would lock a standby out."""
    limits = dict(zip(LIMITS, servers.surveys[servers.primary]["configured"], strict=False))
    name, needed = "max_wal_senders", len(servers.standbys)
    configured = limits.get(name, needed)
    return Shortfall(servers.primary, name, configured, needed) if configured < needed else None


def plan(servers: Servers) -> list[Step]:
    primary = servers.surveys[servers.primary]
    before, after = [], []
    for name in servers.standbys:
        running = servers.surveys[name]["running"]
        early = _start_limits(servers, name, primary["running"])
        final = _start_limits(servers, name, primary["configured"])
        is_due = _is_outdated(servers, name) or running != final
        is_early = is_due and (early == final or _is_below(running, primary["configured"]))
        if is_early:
            before.append(Step(name, _changed(running, early)))
            running = early
        if running != final or (is_due and not is_early):
            after.append(Step(name, _changed(running, final), is_first=not is_early))
    return [*before, *_primary_steps(servers), *after]


def is_next(confirmed: Step, current: Sequence[Step]) -> bool:
    """Return whether a step of an earlier plan is still right, given the `current` plan.

    A standby that has just restarted may briefly seem unfit, so the switchover itself judges that.
    """
    if not current or current[0][:2] != confirmed[:2]:
        return False
    if confirmed.successor:
        return bool(current[0].successor) or current[0].in_place is InPlace.NO_SUCCESSOR
    return bool(confirmed.in_place) == bool(current[0].in_place or current[0].successor)


def has_caught_up(servers: Servers, name: str, position: int) -> bool:
    """Return whether standby `name` has replayed the primary's limits and its WAL to `position`."""
    own, primary = servers.surveys[name], servers.surveys[servers.primary]
    is_current = own["position"] >= position and own["replayed"] == primary["running"]
    return is_current or name in servers.delayed


def _primary_steps(servers: Servers) -> Iterator[Step]:
    own = servers.surveys[servers.primary]
    step = Step(servers.primary, _changed(own["running"], own["configured"]))
    if not (step.limits or _is_outdated(servers, servers.primary)):
        return
    able = [name for name in servers.successors if name not in servers.delayed]
    alike = [name for name in able if _has_settings_of(servers.surveys[name], own)]
    if _is_below(own["configured"], own["running"]):
        yield step._replace(in_place=InPlace.LOWERED_LIMIT)
    elif servers.would_lose_slots:
        yield step._replace(in_place=InPlace.LOGICAL_SLOTS)
    elif alike:
        yield step._replace(successor=alike[0])
    else:
        yield step._replace(in_place=InPlace.OTHER_SETTINGS if able else InPlace.NO_SUCCESSOR)


def _has_settings_of(standby: ServerSurvey, primary: ServerSurvey) -> bool:
    """Return whether a switchover would give clients the settings that the primary awaits."""
    if primary["awaits_extension"] and standby["extensions"] != primary["extensions"]:
        return False
    has_pending = not primary["pending"] or standby["digest"] == primary["digest"]
    return has_pending and standby["configured"] == primary["configured"]


def _is_outdated(servers: Servers, name: str) -> bool:
    own = servers.surveys[name]
    return bool(own["pending"]) or own["has_old_programs"] or name in servers.forced


def _start_limits(servers: Servers, name: str, of_primary: list[int]) -> list[int]:
    own = servers.surveys[name]
    least = own["replayed"] if name in servers.delayed else of_primary
    return [*map(max, own["configured"], least)]


def _is_below(limits: list[int], others: list[int]) -> bool:
    return any(own < other for own, other in zip(limits, others, strict=False))


def _changed(before: list[int], after: list[int]) -> tuple[str, ...]:
    return tuple(name for name, old, new in zip(LIMITS, before, after, strict=False) if old != new)
