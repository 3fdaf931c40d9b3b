"""The result, the log line and the timeouts of a unit."""

import json

import pytest

from watchdog.resources.agents.metadata import HOUR_MS, UNLIMITED_MS, unit_limits_ms
from watchdog.resources.agents.systemd import UnitStatus, useful_line

PRE = (
    "ExecStartPre={ path=/usr/sbin/nginx ; argv[]=/usr/sbin/nginx -t ; ignore_errors=no ; "
    "pid=7 ; code=exited ; status=1 }"
)


@pytest.mark.parametrize(
    ("shown", "failure"),
    [
        ("Result=success\nAssertResult=no\nAssertTimestampMonotonic=0", ""),
        ("Result=exit-code\nExecMainCode=1\nExecMainStatus=7", "exited with code 7"),
        ("Result=core-dump\nExecMainCode=3\nExecMainStatus=11", "was killed by SIGSEGV"),
        (f"Result=exit-code\n{PRE}", "failed: /usr/sbin/nginx exited with code 1"),
        ("Result=oom-kill\nExecMainStatus=9", "was killed for lack of memory (oom-kill)"),
        ("Result=timeout", "timed out"),
        ("LoadState=not-found", "does not exist"),
        ("LoadState=masked", "cannot be loaded (masked)"),
        (
            "AssertResult=no\nAssertTimestampMonotonic=5",
            "was not started, because an assertion failed",
        ),
    ],
)
def test_the_result_of_a_unit_is_described(shown: str, failure: str) -> None:
    assert UnitStatus.parse(shown).failure == failure


def test_the_useful_line_is_the_last_error_of_that_invocation() -> None:
    def line(*entries: tuple[str, str]) -> str:
        rows = (
            {"MESSAGE": text, "_SYSTEMD_INVOCATION_ID": one, "__MONOTONIC_TIMESTAMP": "9"}
            for one, text in entries
        )
        return useful_line("\n".join(map(json.dumps, rows)), UnitStatus(invocation="b"))

    error = "[ERROR] unknown variable 'x'"
    assert line(("b", error), ("b", "[ERROR] Aborting"), ("b", "[Note] done")) == error
    assert line(("a", error), ("b", "no port"), ("b", " failed!"), ("c", "ready")) == "no port"
    assert line(("a", error)) == ""


@pytest.mark.parametrize(
    ("span", "more", "start_ms", "stop_ms"),
    [
        ("1min 30s", "", 100_000, 100_000),
        ("500ms", "", 100_000, 100_000),
        ("15min", "NotifyAccess=none", 910_000, 910_000),
        ("15min", "ExecStartPre={}\nExecStart={}\nExecStop={}", 1_810_000, 1_810_000),
        ("15min", "NotifyAccess=main", UNLIMITED_MS, HOUR_MS + 910_000),
        ("infinity", "", UNLIMITED_MS, UNLIMITED_MS),
        ("1w 2d", "", UNLIMITED_MS, UNLIMITED_MS),
    ],
)
def test_the_limits_exceed_what_systemd_allows(span, more, start_ms, stop_ms) -> None:
    shown = f"TimeoutStartUSec={span}\nTimeoutStopUSec={span}\n{more}"
    assert unit_limits_ms(shown) == {"start": start_ms, "stop": stop_ms}
