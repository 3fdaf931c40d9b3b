"""Timelines, and the WAL in one data directory. Positions are bytes."""

from bisect import bisect_right
from dataclasses import dataclass, field
from typing import Final

SEGMENT: Final = 16 << 20
RECORD: Final = 128
"""Size of a commit, checkpoint or end-of-recovery record."""
INITIAL_END: Final = 3 * SEGMENT + RECORD


@dataclass(eq=False)
class Timeline:
    """The WAL written after one promotion. Compared by identity, because numbers can repeat."""

    number: int = 1
    parent: "Timeline | None" = None
    begin: int = 0
    commits: list[tuple[int, int]] = field(default_factory=list, repr=False)
    """End position and time of each commit record."""
    lowered: range = range(0)
    """The positions at which a role has a lower default for `synchronous_commit`."""

    def __post_init__(self) -> None:
        self.switch_points: dict[Timeline, int] = {}
        """The history file: where each ancestor was left, oldest first."""
        if self.parent is not None:
            self.switch_points = self.parent.switch_points | {self.parent: self.begin}

    def includes(self, other: "Timeline", position: int) -> bool:
        """Whether the WAL of `other` up to `position` is part of this timeline's history."""
        return other is self or position <= self.switch_points.get(other, -1)

    def at(self, position: int) -> "Timeline":
        """The timeline of the record that ends at `position`."""
        return next((old for old, end in self.switch_points.items() if position <= end), self)

    def last_commit_within(self, position: int) -> int:
        """End of this timeline's last commit record up to `position`; 0 if there is none."""
        index = bisect_right(self.commits, position, key=lambda commit: commit[0])
        return self.commits[index - 1][0] if index else 0

    def first_commit_after(self, position: int, time_ns: int) -> int | None:
        """Start of the first commit record beyond `position` that is newer than `time_ns`."""
        for timeline in (*self.switch_points, self):
            commits = timeline.commits
            index = max(
                bisect_right(commits, position, key=lambda commit: commit[0]),
                bisect_right(commits, time_ns, key=lambda commit: commit[1]),
            )
            if index < len(commits) and self.includes(timeline, commits[index][0]):
                return max(position, commits[index][0] - RECORD)
        return None


class DataDirectory:
    """What survives the server's processes. Only `flushed` WAL also survives a power loss."""

    def __init__(self, timeline: Timeline, end: int) -> None:
        self.written = timeline.switch_points | {timeline: end}
        self.flushed = dict(self.written)
        self.histories = {one.number: one for one in self.written}
        self.checkpoint = (timeline, end)
        """Where replay starts."""
        self.min_recovery = (timeline, end)
        """How far a standby must replay before it accepts connections."""
        self.cluster_state = "in archive recovery"
        """As `pg_controldata` prints it."""
        self.setup = None
        """The `SetupState`; None in a hand-built cluster."""
        self.has_standby_signal = True
        self.is_locked = False
        """`postmaster.opts` is read-only."""
        self.backup_start = 0
        """From the label of the base backup that an operator has restored."""
        self.is_protected = False
        """An operator has restored this data, and has not given it up."""

    def newest_timeline(self, known: Timeline) -> Timeline:
        """`findNewestTimeLine`: probe for history files with consecutive numbers."""
        while known.number + 1 in self.histories:
            known = self.histories[known.number + 1]
        return known

    def readable_end(self, target: Timeline) -> int:
        """How far recovery towards `target` gets with the local WAL."""
        for timeline, switch_point in target.switch_points.items():
            end = self.written.get(timeline, timeline.begin)
            if end < switch_point:
                return end
        return self.written.get(target, target.begin)

    def lose_power(self) -> None:
        """Drop the WAL that was only in the page cache."""
        self.written = dict(self.flushed)
