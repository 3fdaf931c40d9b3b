"""Parsing of /proc/PID/stat."""

import pytest

from watchdog.system.procfs import ProcStat, parse_stat

FIELDS = b"S 1 7 7 0 -1 4194564 100 0 0 0 1 2 0 0 20 0 3 0 4242 1000000 25 18446744073709551615"


@pytest.mark.parametrize("name", [b"sleep", b"a b", b"x) S 1 (", b"()", b"\xff\xfe"])
def test_a_process_name_may_contain_spaces_and_parentheses(name: bytes) -> None:
    found = parse_stat(b"7 (" + name + b") " + FIELDS)
    assert found is not None
    assert found._replace(rss=0) == ProcStat("S", 1, 7, 0, 4194564, 3, 3, 4242, 0)
    assert found.rss % 25 == 0


@pytest.mark.parametrize(
    "line", [b"", b"7 (x", b"7 (x) S 1", b"7 (x) " + b"x " * 30, b"7 (x) " + b"\xff " * 30]
)
def test_an_empty_or_malformed_line_yields_none(line: bytes) -> None:
    assert parse_stat(line) is None
