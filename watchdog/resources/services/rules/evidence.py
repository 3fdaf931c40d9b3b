"""Ties the rank of an instance to what its data shows.

A rank is stored apart from the data, so after a restart it is only a claim. The *stamp*, a file in
the data directory, supports that claim. Its serial number grows while the data changes, and enters
the rank only once the file is durable. A stamp that is missing, or older than the rank, therefore
proves that the directory was emptied, replaced or restored from a backup. The rank keeps the serial
number that it expects, so data that was only unmounted regains its rank. A reinstallation
restarts the serial numbers, so the rank also keeps the generation that it expects in the stamp.

The first stamp is written when the server starts, before it can earn a rank. It proves nothing, so
a rank expects it only once the instance is live. A stamp also has the extent of the server's files,
and is void beside older ones.

A replica gets a rank only by reaching a recent position of the primary (`ReplicaProgress`). The
primary decides when it has fallen behind again (`LagLimit`), as that replica may not report.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple

from watchdog.plan.services import CATCH_UP_MS
from watchdog.resources.services.rules.payload import DataRank
from watchdog.resources.services.rules.state import (
    DataStamp,
    Position,
    ReplicationSample,
    ServiceState,
    has_diverged,
    merged,
    missing,
)

FIRST_SERIAL: Final = 1
BEHIND_MS: Final = 2_000
"""How long a replica must lack writes before it counts as left behind. Its link also drops just
before its node learns that the primary has failed."""
LAG_MAX_MS: Final = CATCH_UP_MS + 1_000
"""A complete replica has received what the primary had this long ago. The servers take a minute to
notice a link that has gone silent, and never object to a slow one."""
FRESH_MS: Final = 1_000
"""How long a position counts as current: until the next reading is due."""


def verified(rank: DataRank, stamp: DataStamp) -> DataRank:
    """Return the rank of a restarted instance whose data directory has `stamp`.

    A rank that expects no stamp, as those of version 0.4.0, stays valid.
    """
    # Only the next stamp can have been in progress when the generation began.
    if 0 < rank.stamp < stamp.serial - 1:
        rank = rank._replace(stamp_generation=max(rank.stamp_generation, rank.generation))
    proves_nothing = stamp.serial <= FIRST_SERIAL
    is_earlier = stamp.generation < rank.stamp_generation and not proves_nothing
    if stamp.serial < rank.stamp or is_earlier:
        return rank._replace(generation=0, is_source=False)
    if proves_nothing:
        return rank
    is_forgotten = not rank.stamp and stamp.generation > rank.generation
    if stamp.generation > rank.generation:
        # Without a stored rank, this could be a backup. So it ranks behind its equals.
        generation = stamp.generation - is_forgotten
        newest = max(rank.newest, generation)
        rank = rank._replace(generation=generation, newest=newest, is_source=stamp.is_source)
    if is_forgotten:
        return rank._replace(source_stamp=stamp.serial if stamp.is_source else 0)
    return rank._replace(stamp=stamp.serial, stamp_generation=stamp.generation)


def with_expected_stamp(rank: DataRank, stamp: DataStamp) -> DataRank:
    """Return the rank of a live instance whose data directory has the durable `stamp`.

    The stamp that a new installation finds may come from any backup, so only the rank counts then.
    After a split, the generation can fall, and the next stamp will have the lower one.
    """
    stamped = max(rank.stamp_generation, stamp.generation) if rank.stamp else rank.generation
    return rank._replace(
        stamp=max(rank.stamp, stamp.serial), stamp_generation=min(stamped, rank.generation)
    )


class Mark(NamedTuple):
    """The primary's data at one time. `sample` is None if its node reports no position."""

    generation: int
    sample: ReplicationSample | None
    seen_ms: int


class ReplicaProgress(NamedTuple):
    """Measures whether the local replica has caught up with one primary, or is left behind."""

    is_redis: bool
    marks: tuple[Mark, ...] = ()
    """One of up to `CATCH_UP_MS` ago, which is within reach under load, and the latest."""
    behind_ms: int | None = None

    def after(self, own: ReplicationSample, latest: Mark, *, is_syncing: bool) -> "ReplicaProgress":
        """Note the primary's `latest` data, once the agent has pointed the replica at it."""
        now = latest.seen_ms
        recent = [x for x in self.marks if now - x.seen_ms < CATCH_UP_MS]
        is_errant = own.is_diverged and not self.is_redis  # it can still reach every position
        marks = () if own.is_detached or is_errant else (*recent[:1], latest)
        lacks = own.is_known and latest.sample and own.lacks(latest.sample.received)
        # A Redis replica that is behind may still have more than the primary's disk.
        is_behind = lacks and (is_syncing or own.is_detached) and not self.is_redis
        return self._replace(marks=marks, behind_ms=(self.behind_ms or now) if is_behind else None)

    def is_left_behind(self, now: int) -> bool:
        return now - (self.behind_ms or now) >= BEHIND_MS

    def reached(self, own: ReplicationSample, rank: DataRank) -> int:
        """Return the primary's generation that the replica is known to have; 0 if none."""
        found = (x.generation for x in self.marks if self._has(own, x.sample, rank))
        return max(found, default=0)

    def _has(self, own: ReplicationSample, mark: ReplicationSample | None, rank: DataRank) -> bool:
        if mark is None:
            return own.is_known and not own.is_stopped
        if not (own.is_known and mark.is_known) or own.is_rewriting:
            return False
        if has_diverged(mark.received, own.applied, is_redis=self.is_redis):
            return False
        if rank.generation and (rank.stamp or rank.is_live):  # a promotion awaits the backlog
            return not own.lacks(mark.received)
        if own.skips_part_of(mark):
            return False
        # The binary log does not have the tables that are older than it.
        return not missing(mark.received, own.applied) and own.tables >= mark.tables


class LagLimit(NamedTuple):
    """Finds the replicas of the local primary that are not known to be within `LAG_MAX_MS`."""

    lagging: frozenset[str] = frozenset()
    clock_ms: int = 0
    pending: tuple[tuple[int, Position], ...] = ()
    due: Mapping[str, int] = {}
    received: Mapping[str, Position] = {}
    """Outlasts a replica's reports, so that it finds the verdict when it returns."""

    def after(
        self, own: ReplicationSample, replicas: Mapping[str, ReplicationSample], passed_ms: int
    ) -> "LagLimit":
        if not own.is_known:
            return self
        clock_ms, due = self.clock_ms + passed_ms, self.due
        pending = (*self.pending, (clock_ms + LAG_MAX_MS, own.received))
        while pending[0][0] <= clock_ms:
            due, pending = pending[0][1], pending[1:]
        received = _received({**{node: {} for node in replicas}, **self.received}, replicas)
        # Redis can change its replication ID, which makes the earlier position unreachable.
        lagging = (n for n, x in received.items() if missing(due, x) and missing(own.received, x))
        return LagLimit(frozenset(lagging), clock_ms, pending, due, received)


def _received(
    earlier: Mapping[str, Position], replicas: Mapping[str, ReplicationSample]
) -> dict[str, Position]:
    known = {node: merged(x.applied, x.received) for node, x in replicas.items() if x.is_known}
    return {**earlier, **known}


class ReceiptTimes(NamedTuple):
    """Tracks up to which time each replica has received the writes of the local primary.

    A position counts only for the time of its reading, because a primary that does not answer may
    still serve its clients. A replica that has the last one stays current only while the primary's
    process writes nothing, as in a freeze, or while one script occupies Redis.

    Unlike `LagLimit`, this also counts the time in which this process did not run.
    """

    reached_ms: Mapping[str, int] = {}
    is_quiet: bool = False
    """The primary's process has written nothing since its position was last current."""
    marks: tuple[tuple[int, Position], ...] = ()
    received: Mapping[str, Position] = {}
    unchanged_ms: int = 0
    """A script that began by this time has found the primary at its last position."""

    def after(
        self, primary: ServiceState, replicas: Mapping[str, ReplicationSample], now: int
    ) -> "ReceiptTimes":
        marks, reading, unchanged_ms = self.marks, primary.reading, self.unchanged_ms
        if (own := reading.sent).is_known:
            unchanged_ms = reading.sampled_ms + 2 * FRESH_MS
            earlier = (x for x in marks if now - x[0] < LAG_MAX_MS and x[1] != own.received)
            marks = (*earlier, (min(now, primary.reading.sampled_ms + FRESH_MS), own.received))
        if not marks:
            return self
        read_ms, last = marks[-1]
        is_quiet = primary.wrote_ms is not None and primary.wrote_ms <= read_ms + FRESH_MS
        if reading.script_ms is not None and reading.script_ms <= unchanged_ms:
            unchanged_ms = reading.sampled_ms
            is_quiet |= now <= unchanged_ms + 2 * FRESH_MS
        current = (*marks, (now, last)) if is_quiet else marks
        reached_ms, received = {**self.reached_ms}, _received(self.received, replicas)
        for node, position in received.items():
            for at_ms, mark in current:
                if at_ms > reached_ms.get(node, 0) and not missing(mark, position):
                    reached_ms[node] = at_ms
        return ReceiptTimes(reached_ms, is_quiet, marks, received, unchanged_ms)
