"""Interprets what describes a server's WAL: `pg_controldata`, timelines and the WAL archive.

Timeline histories and segment names show where two servers have diverged.

A standby runs `restore_command` several times during a promotion and before it connects to a new
primary, and a call cannot be cancelled without stopping the server. The archive may have died with
the primary. So a failover suspends the command before it stops streaming, and enables it again as
soon as a probe shows that the archive responds. A server that is already in a call is restarted.
"""

import re
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from watchdog.resources.postgresql.rules.requirements import ReadinessProblem
from watchdog.resources.postgresql.rules.server import position_of
from watchdog.resources.postgresql.rules.settings import split_lines

# --- the output of `pg_controldata` in the C locale

CONTROL_FILE: Final = "global/pg_control"
STATES: Final = (
    "starting up",
    "shut down",
    "shut down in recovery",
    "shutting down",
    "in crash recovery",
    "in archive recovery",
    "in production",
)
SHUT_DOWN: Final = STATES.index("shut down")
SHUT_DOWN_IN_RECOVERY: Final = STATES.index("shut down in recovery")
IN_ARCHIVE_RECOVERY: Final = STATES.index("in archive recovery")
IN_PRODUCTION: Final = STATES.index("in production")
LIMITS: Final = {
    "max_connections": "max_connections setting",
    "max_worker_processes": "max_worker_processes setting",
    "max_wal_senders": "max_wal_senders setting",
    "max_prepared_transactions": "max_prepared_xacts setting",
    "max_locks_per_transaction": "max_locks_per_xact setting",
}
"""Settings that must not be lower on a hot standby than on its primary, with their labels."""
CHECKPOINT_RECORD_SIZE: Final = 120
"""The size of a checkpoint record in bytes, including alignment padding."""
PAGE_HEAD: Final = 24
FILE_HEAD: Final = 40
"""Header sizes in bytes: of an ordinary WAL page, and of the first page of a segment."""


class ControlData(NamedTuple):
    system: int
    state: int
    """An index into STATES. Unless it is one of the two "shut down" states, the server runs or has
    crashed."""
    timeline: int
    end: int
    """The LSN at the end of the last checkpoint record. After a clean shutdown of a primary, this
    is the end of its WAL."""
    can_rewind: bool
    """Checksums or `wal_log_hints` are on, as `pg_rewind` requires."""
    checkpoint: int = 0
    redo: int = 0
    """Where the next start begins to replay."""
    min_recovery: int = 0
    """The LSN up to which a standby must replay before its data is consistent; 0 on a primary."""
    min_recovery_timeline: int = 0
    segment_size: int = 16 << 20
    limits: tuple[tuple[str, int], ...] = ()
    """The primary's `max_connections` and similar limits, as of the last replayed record."""

    @property
    def was_primary(self) -> bool:
        """True if the server runs as a primary, or did so until it stopped or crashed."""
        return self.state in (SHUT_DOWN, IN_PRODUCTION)


def parse_control_data(output: str) -> ControlData:
    """Parse the output of `pg_controldata`. Raises ValueError."""
    if "warning:" in output.lower():  # it prints the values anyway, and exits with 0
        raise ValueError("pg_control is damaged, or pg_controldata is of another major version")
    lines = (line.partition(":") for line in output.splitlines())
    fields = {label: value.strip() for label, _, value in lines}
    try:
        checkpoint = position_of(fields["Latest checkpoint location"])
        segment_size = int(fields["Bytes per WAL segment"])
        has_checksums = fields["Data page checksum version"] != "0"
        return ControlData(
            system=int(fields["Database system identifier"]),
            state=STATES.index(fields["Database cluster state"]),
            timeline=int(fields["Latest checkpoint's TimeLineID"]),
            end=_end_of(checkpoint, int(fields["WAL block size"]), segment_size),
            can_rewind=has_checksums or fields["wal_log_hints setting"] == "on",
            checkpoint=checkpoint,
            redo=position_of(fields["Latest checkpoint's REDO location"]),
            min_recovery=position_of(fields["Minimum recovery ending location"]),
            min_recovery_timeline=int(fields["Min recovery ending loc's timeline"]),
            segment_size=segment_size,
            limits=tuple((name, int(fields[label])) for name, label in LIMITS.items()),
        )
    except KeyError as label:
        raise ValueError(f"pg_controldata did not print {label}") from None
    except ZeroDivisionError:
        raise ValueError("pg_controldata printed a WAL block or segment size of 0") from None


def _end_of(checkpoint: int, page: int, file: int) -> int:
    """Return the LSN after the checkpoint record, given the WAL page and segment (`file`) size."""
    end = checkpoint + CHECKPOINT_RECORD_SIZE
    border = checkpoint - checkpoint % page + page
    if end <= border:
        return end
    return end + (PAGE_HEAD if border % file else FILE_HEAD)


# --- timelines and segment names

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


# --- a WAL archive that is slow or hangs

ARCHIVE_SLOW_S: Final = 3.0
"""A `restore_command` that takes longer is reported: a promotion calls it about ten times."""
ARCHIVE_HUNG_S: Final = 10.0
RESPONSE_MIN_S: Final = 1.0
RESPONSE_FACTOR: Final = 3
ABSENT_FILE: Final = "FFFFFFFF.history"
"""A file that no archive contains. Probes request it to time `restore_command`."""
SUSPENDED_RESTORE: Final = "exit 1 # suspended by quorumdog until the archive responds"
_SUSPENSION: Final = f"restore_command = '{SUSPENDED_RESTORE}'"
ARCHIVE_UNRESPONSIVE: Final = ReadinessProblem(
    "archive_unresponsive",
    f"restore_command takes more than {ARCHIVE_SLOW_S:g} s, exits with a status above 125 or "
    "is refused, which can delay a failover by a minute",
    "check the command and the WAL archive, or give the command a timeout",
)


def response_timeout_s(usual_s: float | None, *, may_lack_wal: bool) -> float:
    """Return how long a failover waits for the archive, whose last response took `usual_s`.

    The wait is short only if the standby has all WAL that the primary is known to have written.
    """
    if may_lack_wal or usual_s is None:
        return ARCHIVE_HUNG_S
    return min(ARCHIVE_HUNG_S, max(RESPONSE_MIN_S, RESPONSE_FACTOR * usual_s))


def expand_command(command: str, values: Mapping[str, str]) -> str:
    """Replace the placeholders of `restore_command` or `archive_command`."""
    # %r lets the command delete older files, so it is set to the very first segment.
    known = {"%": "%", "r": "0" * 24, **values}
    return re.sub(r"%(.)", lambda found: known.get(found[1], found[0]), command)


def with_suspension(auto_conf: str, *, is_suspended: bool) -> str:
    """Add or remove the line that suspends `restore_command`; the original setting is kept."""
    lines = [line for line in split_lines(auto_conf) if line != _SUSPENSION]
    if is_suspended:
        lines.append(_SUSPENSION)
    return "".join(f"{line}\n" for line in lines)
