"""Which units belong to a service, and when their states mean that it has failed."""

import pytest

from watchdog.resources.agents.systemd import UnitFamily
from watchdog.resources.services.rules.outside_restart import OutsideEvidence, evidence_of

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
def test_a_crash_of_any_unit_is_told_from_a_restart(main, part, evidence):
    now, before = family(SIDECARS | REQUIRES | main, a=part), family(SIDECARS | REQUIRES)
    assert evidence_of(now.status, before.status) is OutsideEvidence[evidence]


def test_a_dependency_that_systemd_has_restarted_is_named():
    assert family(REQUIRES, a={"NRestarts": 1}).revived_since(family(REQUIRES)) == "a.service"
