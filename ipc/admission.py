"""Connection limits of the control socket. No I/O.

Each user has a connection limit. All users except root and the daemon's user also share a total
limit, so they can never lock out those two. (The health checks and the web process run as the
daemon's user.) At a limit, a new connection evicts the oldest one that has not sent a request yet,
so idle connections block no client. Some slots are reserved for single-request clients.

The daemon's own processes share their users with other programs, and an application may follow the
lease from many workers. So both kinds move to a pool of their own when they register. With
`Quota.pending`, a new connection is admitted even if its user has no slot left, so that it can say
what it is. No number of established connections can then keep the daemon's processes out.
"""

from dataclasses import dataclass
from typing import Final, Self

ROOT: Final = 0


@dataclass(frozen=True, slots=True)
class Quota:
    """Connection limits: per user, and in total for all users except root and the daemon's own."""

    per_user: int = 8
    others: int = 16
    kept_free: int = 2
    """How many connections of each limit cannot be taken by long-lived subscribers.

    They stay available for clients that send a single request, such as `quorumdog status`.
    """
    pending: int = 0
    """How many connections may exceed each limit until they send their first request."""
    leases_per_user: int = 256
    leases: int = 512

    @classmethod
    def for_open_files(cls, limit: int) -> Self:
        """Return the daemon's quota, which leaves it about half of its `limit` of descriptors."""
        return cls(pending=min(128, limit // 16), leases=min(cls().leases, limit // 4))


@dataclass(slots=True, eq=False)
class Entry:
    """An open connection; `idle` is true until it has sent its first request."""

    uid: int
    idle: bool = True
    registered: bool = False


class Admission:
    """Tracks open connections, oldest first, and enforces the connection limits."""

    def __init__(self, quota: Quota, own_uid: int) -> None:
        self._quota = quota
        self._own_uid = own_uid
        self._entries: dict[Entry, None] = {}
        self._leases: set[Entry] = set()
        self._reserved: set[Entry] = set()

    def admit(self, entry: Entry) -> bool:
        """Add a connection, or return False if a connection limit has been reached."""
        if self._full_group(entry) is not None:
            return False
        self._entries[entry] = None
        return True

    def make_room(self, entry: Entry) -> Entry | None:
        """Free a slot for the new connection `entry`, which a connection limit has kept out.

        Of the connections that count towards that limit, the oldest that has not sent a request is
        removed and returned. Return None if there is no such connection.
        """
        group = self._full_group(entry) or []
        idle = next((other for other in group if other.idle), None)
        if idle is not None:
            self.leave(idle)
        return idle

    def activate(self, entry: Entry) -> bool:
        """Give a slot to a connection that has sent a request. Return False if none is free."""
        if entry not in self._entries:  # it was evicted while its request arrived
            return False
        for group, limit in self._groups(entry):
            if sum(not other.idle for other in group if other is not entry) >= limit:
                return False
        entry.idle = False
        return True

    def register_lease(self, entry: Entry) -> bool:
        """Move a connection to the pool for the lease. Return False if that is full."""
        has_room = len(self._leases) < self._quota.leases
        return has_room and self._move(entry, self._leases, self._quota.leases_per_user)

    def register_reserved(self, entry: Entry) -> bool:
        """Move a connection to the pool of the daemon's processes. Return False if that is full."""
        return self._move(entry, self._reserved, self._quota.per_user)

    def register(self, entry: Entry) -> bool:
        """Mark a connection as a long-lived subscriber. Return False if there are too many."""
        for group, limit in self._groups(entry):
            if sum(other.registered for other in group) >= limit - self._quota.kept_free:
                return False
        entry.registered = True
        return True

    def leave(self, entry: Entry) -> None:
        self._entries.pop(entry, None)
        self._leases.discard(entry)
        self._reserved.discard(entry)

    def _move(self, entry: Entry, pool: set[Entry], per_user: int) -> bool:
        if entry not in self._entries or sum(other.uid == entry.uid for other in pool) >= per_user:
            return False
        del self._entries[entry]
        pool.add(entry)
        entry.idle, entry.registered = False, True
        return True

    def _full_group(self, entry: Entry) -> list[Entry] | None:
        groups, pending = self._groups(entry), self._quota.pending
        return next((group for group, limit in groups if len(group) >= limit + pending), None)

    def _groups(self, entry: Entry) -> list[tuple[list[Entry], int]]:
        """Return (connections, limit) for each limit that applies to `entry`."""
        same = [other for other in self._entries if other.uid == entry.uid]
        if entry.uid not in (ROOT, self._own_uid):
            others = [o for o in self._entries if o.uid not in (ROOT, self._own_uid)]
            return [(same, self._quota.per_user), (others, self._quota.others)]
        # If the daemon runs as root, root gets both its own quota and the daemon user's.
        users = 2 if self._own_uid == ROOT else 1
        return [(same, users * self._quota.per_user)]
