"""Timeline histories and segment names, which show where two servers have diverged."""

import re
from collections.abc import Iterable
from typing import Final, NamedTuple

from watchdog.resources.postgresql.rules.control_data import ControlData
from watchdog.resources.postgresql.rules.server import position_of

_entry: Final = re.compile(r"^\s*(\d+)\s+([0-9A-Fa-f]+/[0-9A-Fa-f]+)", re.MULTILINE)


class TimelineSpan(NamedTuple):
    timeline: int
    begin: int
    end: int | None
    """Where the next timeline branches off; None for the newest one."""


Lineage = tuple[TimelineSpan, ...]
"""A timeline and its ancestors, oldest first."""


def parse_lineage(timeline: int, history: str) -> Lineage:
    """Parse the history file of `timeline`, which is empty for timeline 1."""
    spans, begin = [], 0
    for parent, switch in _entry.findall(history):
        spans.append(TimelineSpan(int(parent), begin, position_of(switch)))
        begin = position_of(switch)
    return (*spans, TimelineSpan(timeline, begin, None))


def last_shared(ours: Lineage, theirs: Lineage) -> TimelineSpan:
    """Return the newest timeline common to both histories, up to where either branches off."""
    for own in reversed(ours):
        for other in theirs:
            # A server without its history file knows only the number of its timeline.
            if own.timeline == other.timeline and own.begin in (0, other.begin):
                ends = [end for end in (own.end, other.end) if end is not None]
                return other._replace(end=min(ends, default=None))
    return TimelineSpan(0, 0, 0)


def replayed_up_to(control: ControlData) -> tuple[int, int]:
    """Return the timeline and position that the data files have certainly reached."""
    timeline = max(control.timeline, control.min_recovery_timeline)
    return timeline, max(control.end, control.min_recovery)


def newest_reachable(control: ControlData, on_disk: Iterable[Lineage]) -> int:
    """Return the newest timeline in `on_disk` that replay can reach from the current data."""
    timeline, position = replayed_up_to(control)
    if control.was_primary:
        return timeline  # a primary has received nothing that it has yet to replay
    descendants = (
        spans[-1].timeline
        for spans in on_disk
        for span in spans
        if span.timeline == timeline and span.end is not None and position <= span.end
    )
    return max(descendants, default=timeline)


def segment_name_in(spans: Lineage, number: int, size: int) -> str:
    """Return the name of the file that holds all of segment `number` in the history `spans`.

    A new timeline starts with a copy of the segment in which it branches off.
    """
    timeline = max(span.timeline for span in spans if span.begin // size <= number)
    return segment_name(timeline, number, size)


def segment_name(timeline: int, number: int, size: int) -> str:
    high, low = divmod(number, (1 << 32) // size)
    return f"{timeline:08X}{high:08X}{low:08X}"


def segment_number(name: str, size: int) -> int:
    return int(name[8:16], 16) * ((1 << 32) // size) + int(name[16:24], 16)


def history_name(timeline: int) -> str:
    return f"{timeline:08X}.history"
