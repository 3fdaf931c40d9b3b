"""What `pg_control` says about a server that is down."""

import struct

import pytest

from watchdog.resources.postgresql.rules import control_data
from watchdog.resources.postgresql.rules.control_data import SHUT_DOWN

PAGE, FILE = 8192, 16 << 20


def pg_control(
    checkpoint: int = 0x28,
    *,
    layout: int = 1300,
    state: int = SHUT_DOWN,
    hints: int = 0,
    sums: int = 0,
) -> bytes:
    """Return output of `pg_controldata`. The fixture `fake_controldata` reads it from the file."""
    return f"""\
pg_control version number:            {layout}
Database system identifier:           7
Database cluster state:               {control_data.STATES[state]}
pg_control last modified:             Mon Jan  5 10:00:00 2026
Latest checkpoint location:           0/{checkpoint:X}
Latest checkpoint's REDO location:    0/{checkpoint:X}
Latest checkpoint's TimeLineID:       3
Minimum recovery ending location:     0/0
Min recovery ending loc's timeline:   0
wal_log_hints setting:                {"on" if hints else "off"}
max_connections setting:              100
max_worker_processes setting:         8
max_wal_senders setting:              10
max_prepared_xacts setting:           0
max_locks_per_xact setting:           64
WAL block size:                       {PAGE}
Bytes per WAL segment:                {FILE}
Data page checksum version:           {sums}
""".encode()


@pytest.mark.parametrize("layout", [1300, 1700, 1800])
def test_a_cleanly_stopped_server_reports_the_end_of_its_wal(layout: int) -> None:
    """A standby with this position lacks nothing."""
    found = control_data.parse_control_data(pg_control(0x28, layout=layout).decode())
    assert found[:5] == (7, SHUT_DOWN, 3, 0x28 + 120, False)


@pytest.mark.parametrize(
    ("checkpoint", "end"),
    [
        (PAGE - 120, PAGE),
        (PAGE - 112, PAGE + 24 + 8),
        (FILE - 8, FILE + 40 + 112),
    ],
)
def test_a_checkpoint_record_may_continue_on_the_next_wal_page(checkpoint: int, end: int) -> None:
    """Each page begins with a head, and that of a new file is longer."""
    assert control_data.parse_control_data(pg_control(checkpoint).decode()).end == end


@pytest.mark.parametrize(("hints", "sums"), [(1, 0), (0, 1)])
def test_checksums_or_wal_log_hints_suffice_for_a_rewind(hints: int, sums: int) -> None:
    """Checksums write the same records as `wal_log_hints`."""
    assert control_data.parse_control_data(pg_control(hints=hints, sums=sums).decode()).can_rewind


@pytest.mark.parametrize("data", [b"", b"WARNING: Calculated CRC checksum\n" + pg_control()])
def test_control_data_of_another_version_is_refused(data: bytes) -> None:
    """Its fields may be elsewhere."""
    with pytest.raises(ValueError, match="pg_control"):
        control_data.parse_control_data(data.decode())


def wal_with(checkpoint, redo):
    """A reader of WAL that has a checkpoint record of 122 bytes."""
    record = struct.pack("=IIQBBxxIBBQ", 122, 0, 1, 0, 0, 99, 255, 96, redo)
    places = (x for x in range(checkpoint, checkpoint + 99) if x % PAGE >= 24 and x % FILE >= 40)
    content = dict(zip(places, record, strict=False))
    return lambda _, start, length, __: bytes(content[x] for x in range(start, start + length))


@pytest.mark.parametrize(
    ("start", "headers"),
    [(40, 0), (PAGE - 128, 0), (PAGE - 120, 24), (PAGE - 32, 24), (FILE - 8, 40)],
)
def test_the_size_of_the_checkpoint_record_is_read_from_the_wal(start, headers):
    output = pg_control(start, layout=1905).decode()
    found = control_data.parse_control_data(output, wal_with(start, start))
    assert found.end == start + 128 + headers


@pytest.mark.parametrize("read", [lambda *_: b"", wal_with(40, redo=48)], ids=["missing", "other"])
def test_the_final_position_of_an_untested_version_is_never_guessed(read):
    with pytest.raises(ValueError, match="shutdown checkpoint"):
        control_data.parse_control_data(pg_control(40, layout=1905).decode(), read)
