"""The replicated store of operator commands: maintenance and `quorumdog service`.

The store is a last-writer-wins map with one entry per subject, such as the drain of one node. Every
member, including a witness, stores all entries and sends them to its peers, so a returning node has
them before it can be elected. A cancelled or expired entry stays as a tombstone, so that no peer
can bring it back. Entries expire by their age in BOOTTIME: changing the wall clock of a running
node has no effect.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from watchdog.core.messages import Hello, MaintenanceEntry, truncated
from watchdog.timing.instant import MS, SECOND, Instant

DRAIN: Final = "drain"
"""The command that keeps a node from leading. The node still votes."""
PAUSE: Final = "pause"
"""The command that keeps health checks, priorities and failback from moving the VIPs."""
SWITCHOVER: Final = "switchover"
"""A scheduled switchover: when the entry expires, its node (or the best one) takes over."""
STOP: Final = "stop"
"""The command that keeps a service stopped until `service start` cancels it."""
RESTART: Final = "restart"
"""The command that restarts a service once, on the node in the entry's `author` field."""
RESET: Final = "reset"
"""The command that clears the fail counts of a service once, on every node."""
SERVICE_KINDS: Final = (STOP, RESTART, RESET)
CAPACITY: Final = {DRAIN: 40, PAUSE: 1, SWITCHOVER: 1, STOP: 32, RESTART: 16, RESET: 16}
"""Entries kept of each kind: enough for 31 members and 16 services, and for some removed ones."""
FOREVER_MS: Final = 2**62
"""`MaintenanceEntry.for_ms` of an entry that does not expire."""
STAMP_MAX: Final = 2**62
"""Entries with a higher timestamp are ignored, so that later ones still fit into 64 bits."""
WORK_MAX: Final = 16
"""The most maintenance entries that can be active, and that version 0.2.0 can read."""
BY_BYTES_MAX: Final = 128
REASON_BYTES_MAX: Final = 400
REFRESH_NS: Final = 60 * SECOND
"""How often the commands' ages are sent to the peers and written to disk again."""
NEVER_NS: Final = 2**63
CONFIRMED_NS: Final = 10 * SECOND
"""For this long after startup, a peer can correct the age of a stored entry. That age relies on the
wall clock, which may be wrong after a boot and must not expire the entry on all nodes."""

Subject = tuple[str, str | None]
Entries = tuple[MaintenanceEntry, ...]


class MaintenanceChange(NamedTuple):
    """A drain, pause or similar command began or ended. `before` is the one it replaces, if any."""

    before: MaintenanceEntry | None
    after: MaintenanceEntry

    @property
    def is_due(self) -> bool:
        """True if the command ended because its time ran out, not by an operator's action."""
        return self.before is not None and self.after.for_ms == 0 and _is_same(*self)


@dataclass(slots=True)
class _Known:
    work: MaintenanceEntry
    since_ns: int
    """BOOTTIME at which the command was given. Negative if the machine has rebooted since."""
    doubt_ns: int = 0
    """For an entry loaded from disk: the BOOTTIME until which a peer may correct its age.

    Until then the entry neither expires nor is sent to the peers. The value is 0 afterwards.
    """
    needed_ns: int = 0
    """For a tombstone: when a peer last sent the cancelled entry.

    Such tombstones are sent first, because version 0.2.0 reads only a limited number of entries.
    """

    @property
    def end_ns(self) -> int:
        work = self.work
        is_open = has_ended(work) or work.for_ms >= FOREVER_MS
        return NEVER_NS if is_open else max(self.doubt_ns, self.since_ns + work.for_ms * MS)


class Maintenance:
    """This node's copy of the operator commands, merged with those that it receives."""

    def __init__(self, me: str, members: Collection[str] = ()) -> None:
        """Create an empty store for the node `me`. With no `members`, any node name is accepted."""
        self._me = me
        self._members = members
        self._known: dict[Subject, _Known] = {}
        self._changes: list[MaintenanceChange] = []
        self._next_ns = NEVER_NS
        self.stored: Entries = ()
        """All entries, most important first, with their ages at the last refresh. The object stays
        the same until something changes."""
        self.announced: Entries = ()
        """The entries to send to peers: all except those whose age is unconfirmed."""
        self.services: Entries = ()
        self.is_paused = False
        self.drain: MaintenanceEntry | None = None
        """The active drain of this node."""

    def learn(self, work: MaintenanceEntry, now: Instant, *, is_from_disk: bool = False) -> None:
        """Merge a command from an operator, a peer, the service manager process or the disk."""
        if work.kind not in CAPACITY or work.stamp > STAMP_MAX:
            return
        if not has_ended(work) and not self._applies(work):
            return  # no command could cancel it
        subject, is_service = subject_of(work), work.kind in SERVICE_KINDS
        known, fresh = self._known.get(subject), _Known(work, now.boot_ns - work.age_ms * MS)
        if known is not None and not supersedes(work, known.work):
            if not is_from_disk and not is_service:
                self._compare(known, fresh, now)
            return
        if is_from_disk and not has_ended(work) and not is_service:
            fresh.doubt_ns = now.boot_ns + CONFIRMED_NS
        if fresh.end_ns <= now.boot_ns:
            fresh.work = _ended(work)
        before = known.work if known is not None and not has_ended(known.work) else None
        if known is not None and known.doubt_ns and work.kind == SWITCHOVER:
            before = None  # it expired before this process started, and is not executed late
        self._known[subject] = fresh
        if not is_service and (before is not None or not has_ended(fresh.work)):
            self._changes.append(MaintenanceChange(before, fresh.work))
        self._refresh(now)

    def _compare(self, known: _Known, sent: _Known, now: Instant) -> None:
        """Handle a peer's entry `sent` that is not newer than this node's entry `known`.

        If both are the same command, the peer's copy may correct its age. If the peer has missed an
        update, that update is moved forward in the list, where version 0.2.0 can read it.
        """
        if not supersedes(known.work, sent.work):
            if known.doubt_ns:
                known.since_ns, known.doubt_ns = sent.since_ns, 0
                self._refresh(now)
            known.since_ns = min(known.since_ns, sent.since_ns)
            self._next_ns = min(self._next_ns, known.end_ns)
        elif not has_ended(sent.work) and known.work in split_for_0_2(self.announced)[1]:
            known.needed_ns = now.boot_ns
            self._refresh(now)

    def _applies(self, work: MaintenanceEntry) -> bool:
        """Return False if the entry is about a node that is not a member."""
        is_about_node = work.node is not None and work.kind not in SERVICE_KINDS
        return not (is_about_node and self._members) or work.node in self._members

    def members_changed(self, members: Collection[str], now: Instant) -> None:
        """Replace the active entries about removed members by tombstones.

        The tombstone's timestamp is just below the entry's. So older entries stay cancelled if the
        node is added again, but the entry itself survives on peers that have a newer member list.
        """
        self._members = members
        for known in self._known.values():
            if not has_ended(known.work) and not self._applies(known.work):
                known.work = _ended(known.work)._replace(stamp=max(0, known.work.stamp - 1))
                known.doubt_ns = 0
        self._refresh(now)

    def expire(self, now: Instant) -> None:
        """Expire the entries that are due, and refresh the ages once a minute."""
        if now.boot_ns < self._next_ns:
            return
        for known in self._known.values():
            if 0 < known.doubt_ns <= now.boot_ns:  # no peer has corrected the age
                start_ns, known.doubt_ns = known.doubt_ns - CONFIRMED_NS, 0
                if known.end_ns <= start_ns:  # a missed switchover is not executed late
                    known.work = _ended(known.work)
            if known.end_ns <= now.boot_ns:
                before, known.work = known.work, _ended(known.work)
                self._changes.append(MaintenanceChange(before, known.work))
        self._refresh(now)

    def _importance(self, known: _Known) -> tuple[bool, bool, int, int]:
        work = known.work
        return self._applies(work), not has_ended(work), known.needed_ns, work.stamp

    def _refresh(self, now: Instant) -> None:
        ranked = sorted(self._known.values(), key=self._importance, reverse=True)
        self._known, room = {}, Counter(CAPACITY)
        for known in ranked:
            room[known.work.kind] -= 1
            if room[known.work.kind] >= 0:
                self._known[subject_of(known.work)] = known
        self.stored = tuple(_aged(known, now) for known in self._known.values())
        sure = [_aged(known, now) for known in self._known.values() if not known.doubt_ns]
        self.announced = self.stored if len(sure) == len(self.stored) else tuple(sure)
        self.services = tuple(work for work in self.stored if work.kind in SERVICE_KINDS)
        valid = self.valid(now)
        self.is_paused = any(work.kind == PAUSE for work in valid)
        self.drain = next((w for w in valid if (w.kind, w.node) == (DRAIN, self._me)), None)
        ends = [known.doubt_ns or known.end_ns for known in self._known.values()]
        self._next_ns = min([*ends, now.boot_ns + REFRESH_NS]) if valid else NEVER_NS

    def take_changes(self) -> list[MaintenanceChange]:
        """Return the maintenance that has begun or ended since the last call."""
        if not self._changes:
            return []
        changes, self._changes = self._changes, []
        return changes

    def valid(self, now: Instant) -> list[MaintenanceEntry]:
        """Return the active drains, pause and scheduled switchover, with their current ages."""
        active = (known for known in self._known.values() if not has_ended(known.work))
        return [_aged(known, now) for known in active if known.work.kind not in SERVICE_KINDS]

    def find(self, kind: str, node: str | None = None) -> MaintenanceEntry | None:
        """Return the active entry of this kind, if any; for a drain, that of `node`."""
        known = self._known.get((kind, node if kind == DRAIN else None))
        return None if known is None or has_ended(known.work) else known.work

    def next_stamp(self, wall_ms: int) -> int:
        """Return a new entry's timestamp: `wall_ms`, raised if needed to exceed all known ones."""
        return max([wall_ms, *(known.work.stamp + 1 for known in self._known.values())])

    def next_ns(self) -> int | None:
        """Return the BOOTTIME at which `expire` must run next, if any."""
        return None if self._next_ns == NEVER_NS else self._next_ns


def subject_of(work: MaintenanceEntry) -> Subject:
    """Return a command's key, (kind, node). A pause or switchover is cluster-wide: node is None."""
    return work.kind, None if work.kind in (PAUSE, SWITCHOVER) else work.node


def supersedes(work: MaintenanceEntry, other: MaintenanceEntry | None) -> bool:
    """Return True if `work` replaces `other`, an entry with the same subject.

    The later timestamp wins, then the author whose name sorts last. If both are equal, a tombstone
    wins over the entry that it cancels, except that `service stop` wins over `service start`.
    """
    return other is None or _rank(work) > _rank(other)


def has_entries(entries: Iterable[MaintenanceEntry], wanted: Iterable[MaintenanceEntry]) -> bool:
    """Return True if merging `wanted` into `entries` would change nothing."""
    known = {subject_of(work): work for work in entries}
    return not any(supersedes(work, known.get(subject_of(work))) for work in wanted)


def has_ended(work: MaintenanceEntry) -> bool:
    """Return True for a tombstone, or for a service restart or reset, which has no duration."""
    return work.for_ms == 0


def entries_of(hello: Hello) -> Entries:
    return (hello.work or ()) + (hello.commands or ())


def split_for_0_2(entries: Sequence[MaintenanceEntry]) -> tuple[Entries, Entries]:
    """Split `entries` into those that version 0.2.0 can read, and the rest.

    Version 0.2.0 knows no service commands, and rejects more than WORK_MAX entries.
    """
    readable = [work for work in entries if work.kind not in SERVICE_KINDS][:WORK_MAX]
    return tuple(readable), tuple(work for work in entries if work not in readable)


def with_short_texts(work: MaintenanceEntry) -> MaintenanceEntry:
    """Truncate texts of multibyte characters, so that WORK_MAX entries always fit into a HELLO."""
    return work._replace(
        by=truncated(work.by, BY_BYTES_MAX), reason=truncated(work.reason, REASON_BYTES_MAX)
    )


def attribution(work: MaintenanceEntry) -> str:
    """Describe who gave a command and why, such as `by root: new disk`."""
    return f"by {work.by}: {work.reason}" if work.reason else f"by {work.by}"


def lasting(work: MaintenanceEntry, prefix: str = "for ") -> str:
    """Describe the total duration of an entry, such as `for 1 h 30 min`."""
    if work.for_ms >= FOREVER_MS:
        return "indefinitely"
    minutes, seconds = divmod(-(-work.for_ms // 1000), 60)
    hours, minutes = divmod(minutes, 60)
    days, hours = divmod(hours, 24)
    units = ((days, "d"), (hours, "h"), (minutes, "min"), (seconds, "s"))
    return prefix + " ".join(f"{number} {unit}" for number, unit in units if number)


def _rank(work: MaintenanceEntry) -> tuple[int, str, bool]:
    return work.stamp, work.author, has_ended(work) != (work.kind == STOP)


def _is_same(one: MaintenanceEntry | None, other: MaintenanceEntry) -> bool:
    return one is not None and (one.stamp, one.author) == (other.stamp, other.author)


def _ended(work: MaintenanceEntry) -> MaintenanceEntry:
    return work._replace(for_ms=0, age_ms=0, by="", reason="")


def _aged(known: _Known, now: Instant) -> MaintenanceEntry:
    if has_ended(known.work) or known.work.kind == STOP:
        return known.work
    return known.work._replace(age_ms=max(0, now.boot_ns - known.since_ns) // MS)
