"""The meaning of exit codes in each convention."""

from typing import get_args

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lifecheck.detector import DETAIL_MAX
from lifecheck.probes.styles import Style, interpret

WELL = {"exit": {0}, "nagios": {0, 1}, "lsb": {0}, "ocf": {0, 8, 190, 191}}


@pytest.mark.parametrize("style", WELL)
def test_only_the_success_codes_of_the_convention_pass(style: Style) -> None:
    """Nagios plug-ins, LSB `status` and OCF `monitor` use different codes."""
    assert {code for code in range(256) if interpret(style, code, "").ok} == WELL[style]


@pytest.mark.parametrize("style", get_args(Style))
def test_death_by_signal_always_fails(style: Style) -> None:
    """A command that was killed has no result."""
    outcome = interpret(style, -9, "OK")
    assert not outcome.ok
    assert "SIGKILL" in outcome.detail
    assert "signal 1000" in interpret(style, -1000, "").detail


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
    assert interpret("heartbeat", 0, output).ok is ok
    assert interpret("heartbeat", 3, output).ok is ok, "only the text counts in this convention"


def test_the_output_of_the_command_is_shown() -> None:
    """The output of the command explains the result best."""
    detail = interpret("nagios", 2, "\nCRITICAL - 3 of 4 paths down | paths=1\nmore").detail
    assert detail == "exit code 2 (critical): CRITICAL - 3 of 4 paths down | paths=1"
    assert interpret("lsb", 3, "").detail == "exit code 3 (not running)"
    assert interpret("exit", 0, "fine").detail == "exit code 0: fine"


@given(st.sampled_from(get_args(Style)), st.integers(-300, 300), st.text())
def test_any_exit_has_a_printable_detail(style: Style, code: int, output: str) -> None:
    """Commands may print anything."""
    detail = interpret(style, code, output).detail
    assert detail.isprintable()
    assert 0 < len(detail) <= DETAIL_MAX
