"""Which units belong to a service, and when their states mean that it has failed.

The result, the log line and the timeouts of a unit.
"""

import json

import pytest

from watchdog.resources.agents.metadata import HOUR_MS, UNLIMITED_MS, unit_limits_ms
from watchdog.resources.agents.systemd import UnitFamily, UnitStatus, useful_line
from watchdog.resources.services.rules.outside_restart import OutsideEvidence, evidence_of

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


def test_a_unit_failure_quotes_the_last_error_of_its_invocation() -> None:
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


STARTED, ENTERED, LEFT, EXITED = (
    f"{name}TimestampMonotonic"
    for name in ("InactiveExit", "ActiveEnter", "ActiveExit", "ExecMainExit")
)
UP = {"ActiveState": "active", "Type": "notify", "Result": "success", "MainPID": 7}
UP |= {STARTED: 10, ENTERED: 11}
GONE = {"ActiveState": "inactive", "MainPID": 0, LEFT: 20}
RETURNED = GONE | {EXITED: 19, "ExecMainCode": 1}
KILLED = RETURNED | {"ActiveState": "failed", "Result": "signal"}
KILLED |= {"ExecMainCode": 2, "ExecMainStatus": 9}
STOPPED = GONE | {LEFT: 30, EXITED: 31, "ExecMainCode": 2}
NEW = GONE | {STARTED: 0, ENTERED: 0, LEFT: 0}
REFUSED = NEW | {STARTED: 10, "ActiveState": "failed", "Result": "exit-code"}
SKIPPED = NEW | {"ConditionResult": "no", "ConditionTimestampMonotonic": 9}
NO_OP = {
    "Type": "oneshot",
    "RemainAfterExit": "yes",
    "ExecStart": "{ path=/bin/true ;",
    "MainPID": 0,
}
SIDECARS = {"Wants": "a.service b.service", "ConsistsOf": "a.service b.service"}
WRAPPER = NO_OP | SIDECARS
OPTIONAL = WRAPPER | {"ExecStart": "{ path=/usr/sbin/rpc.nfsd ;"}
REQUIRES = {"Requires": "a.service sysinit.target system.slice"}


def family(main, *, foreign=(), suspects=(), **others):
    units = {"main": main, "a": {}, "b": {}} | others
    sections = (
        "\n".join(f"{key}={value}" for key, value in (UP | {"Id": f"{name}.service"} | x).items())
        for name, x in units.items()
    )
    return UnitFamily.parse("alias.service", "\n\n".join(sections), foreign, suspects)


def test_a_part_is_both_started_and_stopped_with_the_unit():
    main = REQUIRES | {"Wants": "b.service log.service", "BoundBy": "b.service user.service"}
    found = family(main, b={"Wants": "c.service", "ConsistsOf": "c.service"})
    assert found.owned == ["main.service", "b.service", "c.service"]
    assert found.related == ["b.service", "c.service", "a.service"]


def test_a_plain_unit_needs_no_further_query():
    assert family({"Requires": "sysinit.target main.socket quorumdog.service"}).related == []


def test_a_quoted_name_is_unescaped():
    assert family({"Requires": r'"x@a\\x2db.service"'}).related == [r"x@a\x2db.service"]


@pytest.mark.parametrize(
    ("main", "other", "is_dead"),
    [
        (WRAPPER, {}, False),
        (WRAPPER, KILLED, True),
        (WRAPPER, GONE, True),
        (WRAPPER, REFUSED, True),
        (WRAPPER, NEW, False),
        (WRAPPER, SKIPPED, False),
        (WRAPPER, RETURNED | {"Type": "oneshot"}, False),
        (SIDECARS, KILLED, False),
        (OPTIONAL, KILLED, True),
        (OPTIONAL, STOPPED, False),
        (OPTIONAL, REFUSED, False),
        (OPTIONAL, RETURNED | {"Type": "simple"}, False),
        (WRAPPER, RETURNED | {"Type": "simple"}, True),
        (OPTIONAL | {STARTED: 40}, KILLED, False),
        (REQUIRES, KILLED, True),
        (REQUIRES, KILLED | {"ActiveState": "activating"}, True),
        (REQUIRES, REFUSED, True),
        (REQUIRES, RETURNED, True),
        (REQUIRES, RETURNED | {"Type": "simple"}, False),
        (REQUIRES, RETURNED | {"TriggeredBy": "a.socket"}, False),
        (REQUIRES, KILLED | {"TriggeredBy": "a.socket"}, True),
        (REQUIRES, STOPPED | {"Job": 5}, False),
        ({"Wants": "a.service"}, KILLED, False),
        (NO_OP | {"Wants": "a.service"}, KILLED, True),
        (NO_OP | {"Wants": "a.service"}, NEW | {"LoadState": "masked"}, True),
    ],
)
def test_only_a_unit_that_should_run_fails_the_service(main, other, is_dead):
    assert bool(family(main, a=other).culprit) == is_dead


def test_the_daemon_behind_a_required_wrapper_is_monitored_but_not_owned():
    found = family(REQUIRES, a=WRAPPER, b=KILLED)
    assert (found.culprit.text, found.parts) == ("b.service was killed by SIGKILL", [])


def test_a_unit_that_the_start_command_has_started_is_monitored():
    assert family({}, suspects=["a.service"], a=KILLED).culprit.name == "a.service"


def test_a_start_needs_every_instance_but_no_optional_part():
    assert family(WRAPPER, a=NEW).unstarted.name == "a.service"
    assert family(OPTIONAL, a=REFUSED).unstarted is None
    assert family(WRAPPER, a=SKIPPED, b=SKIPPED).unstarted.name == "a.service"


def test_the_unit_of_another_service_is_left_to_it():
    found = family(WRAPPER, foreign=["a.service"], a=KILLED)
    assert (found.culprit, found.owned) == (None, ["main.service", "b.service"])
    assert "a.service" in found.links.owned


@pytest.mark.parametrize(
    ("main", "part", "evidence"),
    [
        ({}, KILLED, "NONE"),
        (STOPPED, KILLED, "NONE"),
        (KILLED, STOPPED | {"Job": 5}, "NONE"),
        ({}, STOPPED | {"Job": 5}, "BUSY"),
        (STOPPED, {"Job": 5}, "BUSY"),
        ({}, STOPPED, "STOPPED"),
        (STOPPED, GONE, "STOPPED"),
        ({}, {STARTED: 40}, "BACK"),
        ({}, {STARTED: 40, "NRestarts": 1}, "NONE"),
    ],
)
def test_a_crash_of_any_unit_is_distinguished_from_a_restart(main, part, evidence):
    now, before = family(SIDECARS | REQUIRES | main, a=part), family(SIDECARS | REQUIRES)
    assert evidence_of(now.status, before.status) is OutsideEvidence[evidence]


def test_a_dependency_that_systemd_has_restarted_is_named():
    assert family(REQUIRES, a={"NRestarts": 1}).revived_since(family(REQUIRES)) == "a.service"
