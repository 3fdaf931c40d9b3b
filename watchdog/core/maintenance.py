"""The drains, pauses and planned switchovers of operators, on every node alike.

Every order has a stamp that rises. For each subject the newest order counts, on a tie that of the
higher author, and an end counts more than the order that it ends. HELLO carries all orders, so a
node that was away learns them before it can lead. An order ends by its age, which every node counts
by BOOTTIME: a wall clock that is wrong or set anew changes nothing while the nodes run. An order
that has ended is remembered, so that no node can bring it back.
"""

from collections.abc import Collection
from dataclasses import dataclass
from typing import Final, NamedTuple

from watchdog.core.messages import MaintenanceEntry
from watchdog.timing.instant import MS, SECOND, Instant

DRAIN: Final = "drain"
"""`MaintenanceEntry.node` votes but does not lead."""
PAUSE: Final = "pause"
"""Checks, verdicts, priorities and failback do not move the VIPs."""
SWITCHOVER: Final = "switchover"
"""When the time is over, `MaintenanceEntry.node` shall lead; None: the best other node."""
KINDS: Final = (DRAIN, PAUSE, SWITCHOVER)
FOREVER_MS: Final = 2**62
"""`MaintenanceEntry.for_ms` of an order without an end."""
STAMP_MAX: Final = 2**62
"""A higher stamp is a bug of the peer. Counting on from it would exceed 64 bits."""
WORK_MAX: Final = 16
"""As many orders fit into HELLO. Old ones that have ended are forgotten first."""
REFRESH_NS: Final = 60 * SECOND
"""How often the ages are sent and stored anew. A restart counts on from the stored age."""
NEVER_NS: Final = 2**63
CONFIRMED_NS: Final = 10 * SECOND
"""So long after the start, a peer can still correct the age of a stored order. That age relies on
the wall clock, which may be wrong after a boot: it must not end the order on all nodes."""

Subject = tuple[str, str | None]


class MaintenanceChange(NamedTuple):
    """An order has begun or ended. `before`: the one that was valid until now, or None."""

    before: MaintenanceEntry | None
    after: MaintenanceEntry

    @property
    def is_due(self) -> bool:
        """True if the time of the order is over; False if an operator has ended it."""
        return self.before is not None and has_ended(self.after) and _is_same(*self)


@dataclass(slots=True)
class _Known:
    work: MaintenanceEntry
    since_ns: int
    """BOOTTIME at which it was ordered. Negative if the machine has started since."""
    doubt_ns: int = 0
    """Until this BOOTTIME the age relies on the wall clock. It ends nothing, and is not sent."""

    @property
    def end_ns(self) -> int:
        work = self.work
        is_open = has_ended(work) or work.for_ms >= FOREVER_MS
        return NEVER_NS if is_open else max(self.doubt_ns, self.since_ns + work.for_ms * MS)


class Maintenance:
    """All orders that this node knows."""

    def __init__(self, me: str, members: Collection[str] = ()) -> None:
        """`members`: orders about other nodes are forgotten: no command could end them. (): all."""
        self._me = me
        self._members = members
        self._known: dict[Subject, _Known] = {}
        self._changes: list[MaintenanceChange] = []
        self._next_ns = NEVER_NS
        self.stored: tuple[MaintenanceEntry, ...] = ()
        """What is stored: all orders, with their ages at the last refresh. The same object as long
        as nothing has changed."""
        self.told: tuple[MaintenanceEntry, ...] = ()
        """What HELLO carries: the same, without orders whose age is in doubt."""
        self.is_paused = False
        """Checks, verdicts, priorities and failback move nothing now."""
        self.drain: MaintenanceEntry | None = None
        """The order that keeps this node from leading; None if there is none."""

    def learn(self, work: MaintenanceEntry, now: Instant, *, is_from_disk: bool = False) -> None:
        """Store an order of an operator, a peer or the disk, if it is newer than the known one."""
        if work.kind not in KINDS or work.stamp > STAMP_MAX:
            return
        if self._members and work.node is not None and work.node not in self._members:
            return
        subject = _subject(work)
        known, fresh = self._known.get(subject), _Known(work, now.boot_ns - work.age_ms * MS)
        if is_from_disk and not has_ended(work):
            fresh.doubt_ns = now.boot_ns + CONFIRMED_NS
        if known is not None and _rank(work) <= _rank(known.work):
            if _rank(work) == _rank(known.work):
                if known.doubt_ns:
                    known.since_ns, known.doubt_ns = fresh.since_ns, 0
                    self._refresh(now)
                known.since_ns = min(known.since_ns, fresh.since_ns)
                self._next_ns = min(self._next_ns, known.end_ns)
            return
        if fresh.end_ns <= now.boot_ns:
            fresh.work = _ended(work)
        before = known.work if known is not None and not has_ended(known.work) else None
        if known is not None and known.doubt_ns and work.kind == SWITCHOVER:
            before = None  # it was over before this process began, and does not follow now
        self._known[subject] = fresh
        if before is not None or not has_ended(fresh.work):
            self._changes.append(MaintenanceChange(before, fresh.work))
        self._refresh(now)

    def members_changed(self, members: Collection[str], now: Instant) -> None:
        """Forget the orders about nodes that are no members any more."""
        self._members = members
        kept = (None, *members)
        self._known = {key: known for key, known in self._known.items() if known.work.node in kept}
        self._refresh(now)

    def expire(self, now: Instant) -> None:
        """End the orders whose time is over. Once a minute, bring the ages up to date."""
        if now.boot_ns < self._next_ns:
            return
        for known in self._known.values():
            if 0 < known.doubt_ns <= now.boot_ns:  # no peer knows better
                start_ns, known.doubt_ns = known.doubt_ns - CONFIRMED_NS, 0
                if known.end_ns <= start_ns:  # a switchover that was missed is not made up for
                    known.work = _ended(known.work)
            if known.end_ns <= now.boot_ns:
                before, known.work = known.work, _ended(known.work)
                self._changes.append(MaintenanceChange(before, known.work))
        self._refresh(now)

    def _refresh(self, now: Instant) -> None:
        ranked = sorted(self._known.items(), key=lambda item: _worth(item[1].work), reverse=True)
        self._known = dict(ranked[:WORK_MAX])
        self.stored = tuple(_aged(known, now) for known in self._known.values())
        sure = [_aged(known, now) for known in self._known.values() if not known.doubt_ns]
        self.told = self.stored if len(sure) == len(self.stored) else tuple(sure)
        valid = self.valid(now)
        self.is_paused = any(work.kind == PAUSE for work in valid)
        self.drain = next((w for w in valid if (w.kind, w.node) == (DRAIN, self._me)), None)
        ends = [known.doubt_ns or known.end_ns for known in self._known.values()]
        self._next_ns = min([*ends, now.boot_ns + REFRESH_NS]) if valid else NEVER_NS

    def take_changes(self) -> list[MaintenanceChange]:
        """What has changed since the last call."""
        if not self._changes:
            return []
        changes, self._changes = self._changes, []
        return changes

    def valid(self, now: Instant) -> list[MaintenanceEntry]:
        """The orders that are valid, with their ages."""
        return [_aged(known, now) for known in self._known.values() if not has_ended(known.work)]

    def find(self, kind: str, node: str | None = None) -> MaintenanceEntry | None:
        """The valid order of this kind, for a drain that of `node`; None if there is none."""
        known = self._known.get((kind, node if kind == DRAIN else None))
        return None if known is None or has_ended(known.work) else known.work

    def next_stamp(self, wall_ms: int) -> int:
        """The stamp of a new order: the time of day, or more if a newer order is known."""
        return max([wall_ms, *(known.work.stamp + 1 for known in self._known.values())])

    def next_ns(self) -> int | None:
        """BOOTTIME at which this part needs the next step; None if it needs none."""
        return None if self._next_ns == NEVER_NS else self._next_ns


def has_ended(work: MaintenanceEntry) -> bool:
    """True if the order only says that earlier ones about its subject are over."""
    return work.for_ms == 0


def is_known(work: MaintenanceEntry, told: tuple[MaintenanceEntry, ...] | None) -> bool:
    """True if a node whose HELLO has `told` knows this order, or a newer one about the same."""
    return any(_subject(one) == _subject(work) and _rank(one) >= _rank(work) for one in told or ())


def told_by(work: MaintenanceEntry) -> str:
    """Who has given the order, and why."""
    return f"by {work.by}: {work.reason}" if work.reason else f"by {work.by}"


def lasting(work: MaintenanceEntry) -> str:
    """How long the order lasts in all, as `for 1 h 30 min`."""
    if work.for_ms >= FOREVER_MS:
        return "without an end"
    minutes, seconds = divmod(-(-work.for_ms // 1000), 60)
    hours, minutes = divmod(minutes, 60)
    days, hours = divmod(hours, 24)
    units = ((days, "d"), (hours, "h"), (minutes, "min"), (seconds, "s"))
    return "for " + " ".join(f"{number} {unit}" for number, unit in units if number)


def _subject(work: MaintenanceEntry) -> Subject:
    return work.kind, work.node if work.kind == DRAIN else None


def _rank(work: MaintenanceEntry) -> tuple[int, str, bool]:
    return work.stamp, work.author, has_ended(work)


def _is_same(one: MaintenanceEntry | None, other: MaintenanceEntry) -> bool:
    return one is not None and (one.stamp, one.author) == (other.stamp, other.author)


def _worth(work: MaintenanceEntry) -> tuple[bool, int]:
    return not has_ended(work), work.stamp


def _ended(work: MaintenanceEntry) -> MaintenanceEntry:
    return work._replace(for_ms=0, age_ms=0, by="", reason="")


def _aged(known: _Known, now: Instant) -> MaintenanceEntry:
    if has_ended(known.work):
        return known.work
    return known.work._replace(age_ms=max(0, now.boot_ns - known.since_ns) // MS)
