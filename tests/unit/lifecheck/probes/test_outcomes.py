"""Texts of outcomes, made from received bytes and errors.

The meaning of exit codes in each convention.
"""

import errno
from typing import get_args

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lifecheck.detector import DETAIL_MAX
from lifecheck.probes.outcomes import (
    Style,
    clean,
    decoded,
    describe_error,
    first_line,
    interpret_exit,
    quoted,
)


@given(st.text())
def test_every_text_becomes_one_short_printable_line(text: str) -> None:
    """Details are sent to logs, to status and to other nodes."""
    assert clean(text).isprintable()
    assert len(clean(text)) <= DETAIL_MAX


@given(st.binary())
def test_all_bytes_can_be_quoted(data: bytes) -> None:
    """Any program may answer."""
    assert quoted(data).isprintable()
    assert isinstance(decoded(data), str)


def test_a_long_text_ends_with_dots() -> None:
    """Otherwise readers would look for the rest of the sentence."""
    assert clean("a" * 300) == "a" * (DETAIL_MAX - 3) + "..."
    assert clean(" a\tb\n") == "a b"
    assert clean("\x1b[31mred") == "?[31mred"


def test_empty_data_is_quoted_as_nothing() -> None:
    """An empty pair of quotes is easily overlooked."""
    assert quoted(b"") == "nothing"
    assert quoted(b"a\r\nb") == "'a b'"


def test_the_first_line_with_text_is_found() -> None:
    """Some programs print a blank line first."""
    assert first_line("\n  \n b \nc") == "b"
    assert first_line("") == ""


def test_an_error_description_names_its_subject() -> None:
    """The reader needs to know which program refused, not which system call failed."""
    refused = OSError(errno.ECONNREFUSED, "x")
    assert describe_error(refused, "127.0.0.1:5432") == "connection refused by 127.0.0.1:5432"
    assert describe_error(OSError(errno.EISDIR, "x"), "/a") == "/a: Is a directory"
    assert describe_error(OSError("odd"), "/a") == "/a: odd"
    assert describe_error(OSError(), "/a") == "/a: OSError"


WELL = {"exit": {0}, "nagios": {0, 1}, "lsb": {0}, "ocf": {0, 8, 190, 191}}


@pytest.mark.parametrize("style", WELL)
def test_only_the_success_codes_of_the_convention_pass(style: Style) -> None:
    """Nagios plug-ins, LSB `status` and OCF `monitor` use different codes."""
    assert {code for code in range(256) if interpret_exit(style, code, "").ok} == WELL[style]


@pytest.mark.parametrize("style", get_args(Style))
def test_death_by_signal_always_fails(style: Style) -> None:
    """A command that was killed has no result."""
    outcome = interpret_exit(style, -9, "OK")
    assert not outcome.ok
    assert "SIGKILL" in outcome.detail
    assert "signal 1000" in interpret_exit(style, -1000, "").detail


@pytest.mark.parametrize(
    ("output", "ok"),
    [
        ("OK", True),
        ("  running \n", True),
        ("status:\nOK\n", True),
        ("", False),
        ("NOT OK", False),
        ("ok", False),
        ("not running", False),
        ("running.", True),
        ("nginx is running...", True),
        ("IPaddr2 is Running (pid 4711)", True),
        ("status=OK", True),
        ("BROKEN", False),
        ("nginx is stopped", False),
        ("nginx is not\nrunning", False),
        ("was running, is STOPPED", False),
    ],
)
def test_status_text_is_read_as_heartbeat_reads_it(output: str, ok: bool) -> None:
    """The text `not running` contains the word `running` too."""
    assert interpret_exit("heartbeat", 0, output).ok is ok
    assert interpret_exit("heartbeat", 3, output).ok is ok, (
        "only the text counts in this convention"
    )


def test_the_output_of_the_command_is_shown() -> None:
    """The output of the command explains the result best."""
    detail = interpret_exit("nagios", 2, "\nCRITICAL - 3 of 4 paths down | paths=1\nmore").detail
    assert detail == "exit code 2 (critical): CRITICAL - 3 of 4 paths down | paths=1"
    assert interpret_exit("lsb", 3, "").detail == "exit code 3 (not running)"
    assert interpret_exit("exit", 0, "fine").detail == "exit code 0: fine"


@given(st.sampled_from(get_args(Style)), st.integers(-300, 300), st.text())
def test_any_exit_has_a_printable_detail(style: Style, code: int, output: str) -> None:
    """Commands may print anything."""
    detail = interpret_exit(style, code, output).detail
    assert detail.isprintable()
    assert 0 < len(detail) <= DETAIL_MAX
