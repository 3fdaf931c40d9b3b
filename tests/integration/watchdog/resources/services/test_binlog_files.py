"""Which files of a binary log count as its origins. The system tests use a real server's files."""

import pytest

from watchdog.resources.services.binlog_files import FILES_MAX, HEADER, MAGIC, BinlogFiles


def event(time_s, kind, size):
    return HEADER.pack(time_s, kind, size).ljust(size, b"\0")


def origins_of(directory, kinds):
    """File n is from second n. It is an origin (o), follows GTIDs (g), is short (s) or gone (-)."""
    for number, kind in enumerate(kinds, 1):
        listed = {"o": event(number, 163, 29), "g": event(number, 163, 39), "s": b""}
        if kind in listed:
            (directory / str(number)).write_bytes(MAGIC + event(number, 15, 252) + listed[kind])
    index = directory / "index"
    index.write_text("".join(f"./{n + 1}\r\n" for n in range(len(kinds))) + "\n")
    return BinlogFiles().origins(index, directory)


@pytest.mark.parametrize(
    ("kinds", "expected"),
    [
        pytest.param("oogg", (1, 2), id="the first GTID is in the second file"),
        pytest.param("--gg", (), id="old files were deleted"),
        pytest.param("o-g", (), id="only the file with the first GTID was deleted"),
        pytest.param("ogog", (3,), id="the only domain was deleted"),
        pytest.param("oso", (3,), id="a damaged file has lost the GTIDs"),
        pytest.param("g" * FILES_MAX + "o", (FILES_MAX + 1,), id="many files"),
    ],
)
def test_the_last_consecutive_files_that_no_gtid_precedes_are_the_origins(
    tmp_path, kinds, expected
):
    assert origins_of(tmp_path, kinds) == expected


def test_a_missing_index_is_an_error(tmp_path):
    with pytest.raises(FileNotFoundError):
        BinlogFiles().origins(tmp_path / "index", tmp_path)
