"""Interprets the output of `pg_controldata` in the C locale, and the last checkpoint record."""

import struct
from collections.abc import Callable
from typing import Final, NamedTuple

from watchdog.resources.postgresql.rules.server import position_of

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
CHECKPOINT_HEAD: Final = struct.Struct("=I12xBB8xQ")
"""Of a checkpoint record: its length, type and resource manager, and the REDO location."""
ONLINE: Final = 0x10
"""The type of an online checkpoint. A shutdown checkpoint, and their resource manager, have 0."""
ALIGNMENT: Final = 8
CHECKPOINT_SIZE_MIN: Final = 120
SIZE_KNOWN_UNTIL: Final = 1800
"""Up to this version of pg_control, a checkpoint record has exactly CHECKPOINT_SIZE_MIN bytes."""
PAGE_HEAD: Final = 24
FILE_HEAD: Final = 40
"""Header sizes in bytes: of an ordinary WAL page, and of the first page of a segment."""
WalReader = Callable[[int, int, int, int], bytes]
"""Returns WAL by timeline, position, length and segment size; nothing if it is unavailable."""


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
    is_measured: bool = False
    """The checkpoint record was found in the WAL. Otherwise `end` may be only a lower bound, but
    never in the state SHUT_DOWN."""

    @property
    def was_primary(self) -> bool:
        """True if the server runs as a primary, or did so until it stopped or crashed."""
        return self.state in (SHUT_DOWN, IN_PRODUCTION)


def parse_control_data(output: str, read: WalReader = lambda *_: b"") -> ControlData:
    """Parse the output of `pg_controldata`. Raises ValueError."""
    if "warning:" in output.lower():  # it prints the values anyway, and exits with 0
        raise ValueError("pg_control is damaged, or pg_controldata is of another major version")
    lines = (line.partition(":") for line in output.splitlines())
    fields = {label: value.strip() for label, _, value in lines}
    try:
        checkpoint = position_of(fields["Latest checkpoint location"])
        segment_size = int(fields["Bytes per WAL segment"])
        has_checksums = fields["Data page checksum version"] == "1"
        page, layout = int(fields["WAL block size"]), int(fields["pg_control version number"])
        found = ControlData(
            system=int(fields["Database system identifier"]),
            state=STATES.index(fields["Database cluster state"]),
            timeline=int(fields["Latest checkpoint's TimeLineID"]),
            end=_after(checkpoint, CHECKPOINT_SIZE_MIN, page, segment_size),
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
    if size := _checkpoint_size(found, page, read):
        return found._replace(end=_after(checkpoint, size, page, segment_size), is_measured=True)
    if found.state == SHUT_DOWN and layout > SIZE_KNOWN_UNTIL:
        # With too low an end, a standby that lacks a part of the WAL would seem complete.
        raise ValueError("the shutdown checkpoint is not in pg_wal, or has an unknown format")
    return found


def _checkpoint_size(control: ControlData, page: int, read: WalReader) -> int | None:
    """Return the size of the last checkpoint record with its padding; None if it is not found."""
    start, file, wanted = control.checkpoint, control.segment_size, CHECKPOINT_HEAD.size
    first = min(wanted, page - start % page)
    head = read(control.timeline, start, first, file)
    if rest := wanted - first:
        head += read(control.timeline, _after(start, wanted, page, file) - rest, rest, file)
    if len(head) != wanted:
        return None
    length, kind, manager, redo = CHECKPOINT_HEAD.unpack(head)
    is_checkpoint = manager == 0 and kind & 0xF0 in (0, ONLINE) and redo == control.redo
    return length + -length % ALIGNMENT if is_checkpoint and wanted < length < page // 2 else None


def _after(start: int, size: int, page: int, file: int) -> int:
    """Return the LSN after `size` bytes of a record, given the page and segment (`file`) size."""
    end = start + size
    border = start - start % page + page
    if end <= border:
        return end
    return end + (PAGE_HEAD if border % file else FILE_HEAD)
