"""The report about this node, made from all its checks.

The rows for `status`: complete if possible, and never too large for one frame.
"""

from ipc.framing import pack_request
from lifecheck.check import REASON_MAX, CheckState
from lifecheck.reports import (
    VALID_MAX_MS,
    VALID_MIN_MS,
    HealthSummary,
    check_row,
    details,
    node_health,
    report_body,
    valid_ms,
)
from tests.unit.lifecheck.checks import RESTART, check, plan, probe, process, quick
from watchdog.plan.model import OnFail

ALIVE = HealthSummary("alive", "", 0, "", 0)


def failed(
    name: str, on_fail: OnFail | None = None, epoch: int = 0, why: str = "gone"
) -> CheckState:
    """Return a check that is DOWN."""
    check = quick(name, on_fail=on_fail, when="escalated" if epoch else "always")
    if epoch:
        check.arm(0, epoch)
    check.record(0, 0, ok=False, detail=why)
    return check


def passed(name: str = "ok") -> CheckState:
    """Return a check that is UP."""
    check = quick(name)
    check.record(0, 0, ok=True, detail="")
    return check


def health(*checks: CheckState) -> HealthSummary:
    """Return the report for these checks."""
    return node_health(checks)


def test_a_node_without_failed_checks_is_alive() -> None:
    """A standby whose checks are all disarmed is healthy."""
    assert health() == health(passed()) == health(quick(when="escalated")) == ALIVE


def test_an_undecided_check_makes_the_node_unknown() -> None:
    """At the start nothing is known, and the VIP must not move."""
    assert health(passed(), quick("db")).verdict == "unknown"


def test_the_reason_names_check_and_cause() -> None:
    """`status` shows it as the reason of a move."""
    assert health(failed("postgres", why="no process matches `postgres -D`")) == HealthSummary(
        "dead", "postgres: no process matches `postgres -D`", 0, "", 0
    )


def test_several_failures_give_the_first_reason_and_the_names_of_the_others() -> None:
    """The names have the order of the configuration."""
    assert health(failed("a"), failed("b"), failed("c")).reason == "a: gone (also: b, c)"


def test_a_failed_check_takes_precedence_over_an_undecided_one() -> None:
    """One dead service is enough."""
    assert health(quick("db"), failed("web")).verdict == "dead"


def test_the_report_has_an_epoch_if_only_armed_checks_are_down() -> None:
    """A check without an epoch counts on a standby too, so its reason goes first."""
    assert health(failed("db", epoch=7)).epoch == 7
    both = health(failed("db", epoch=7), failed("web"))
    assert (both.epoch, both.reason) == (0, "web: gone (also: db)")


def test_vetoes_and_handicaps_leave_the_node_alive() -> None:
    """They only make other nodes preferred."""
    found = health(
        failed("gateway", OnFail("veto")),
        failed("disk", OnFail("priority", by=5)),
        failed("load", OnFail("priority", by=7)),
    )
    assert found == HealthSummary("alive", "", 0, "gateway: gone", 12)


def test_a_node_is_eligible_only_if_all_elsewhere_checks_are_up() -> None:
    """None means unknown; then the last known answer still counts."""
    follows = OnFail("elsewhere")
    here, unknown = quick("here", on_fail=follows), quick("unknown", on_fail=follows)
    here.record(0, 0, ok=True, detail="")
    assert health(here) == HealthSummary("alive", "", 0, "", 0, "")
    assert health(here, unknown).elsewhere is None
    assert health(here, unknown, failed("db", follows)).elsewhere == "db: gone"
    assert health(failed("web")).elsewhere is None
    body = report_body(health(here), 700)["own"]
    assert isinstance(body, dict)
    assert body["elsewhere"] == ""


def test_a_reason_fits_however_many_checks_fail() -> None:
    """It must fit into HELLO messages."""
    checks = [failed("n" * 60 + str(number), why="x" * 300) for number in range(9)]
    assert len(health(*checks).reason) <= REASON_MAX


def test_a_restart_that_may_still_help_is_unknown() -> None:
    """The service is not UP, but the check has not given up."""
    assert health(failed("web", OnFail("restart", restarts=1, within_ms=1000))).verdict == "unknown"


def test_a_report_has_the_fields_of_the_control_socket() -> None:
    """docs/reference/ipc.md lists the fields; a daemon of an earlier version needs `mute`."""
    assert report_body(ALIVE, 700) == {
        "verb": "report",
        "own": {"verdict": "alive", "reason": "", "epoch": 0, "veto": "", "handicap": 0},
        "peers": {},
        "mute": 1,
        "valid_ms": 700,
    }


def test_a_report_is_valid_for_at_most_half_the_time_of_on_loss() -> None:
    """The last report expires before a silent lifecheck counts as lost."""
    assert valid_ms(0) == VALID_MAX_MS
    assert valid_ms(4_000) == 2_000
    assert valid_ms(600_000) == VALID_MAX_MS
    assert valid_ms(50) == VALID_MIN_MS


def test_a_row_has_the_verdict_and_its_time() -> None:
    """The reader computes the ages, because both use the same clock."""
    subject = check("web", probe(fails=1), probe("http"))
    subject.record(2500, 0, ok=False, detail="refused")
    assert check_row(subject, 9000) == {
        "name": "web",
        "verdict": "down",
        "reason": "refused",
        "since_boot_s": 2.5,
        "last_boot_s": 2.5,
        "fail_count": 1,
        "on_fail": "release",
        "when": "always",
        "pending": "",
        "failing": False,
        "overdue": False,
        "changed": "",
        "changed_left_s": None,
        "probes": [
            {
                "kind": "tcp",
                "verdict": "down",
                "reason": "refused",
                "pending": "",
                "last_boot_s": 2.5,
                "runs": 1,
                "failures": 1,
            },
            {
                "kind": "http",
                "verdict": "unknown",
                "reason": "",
                "pending": "",
                "last_boot_s": None,
                "runs": 0,
                "failures": 0,
            },
        ],
    }


def test_a_process_probe_is_shown_as_running_continuously() -> None:
    """Its last outcome may be old although the process is watched all the time."""
    subject = check("db", process())
    assert check_row(subject, 9000)["last_boot_s"] is None
    subject.record(2500, 0, ok=True, detail="pid 7")
    assert (check_row(subject, 9000)["since_boot_s"], check_row(subject, 9000)["last_boot_s"]) == (
        2.5,
        9.0,
    )


def test_on_fail_is_shown_as_configured() -> None:
    """Users compare it with the file. For restarts it shows how many were used."""
    assert check_row(quick(on_fail=OnFail("priority", by=3)), 0)["on_fail"] == "priority:-3"
    assert check_row(quick(on_fail=RESTART), 0)["on_fail"] == "restart 0/2"
    muted = quick(on_fail=RESTART)
    muted.set(0, {"on_fail": "report"})
    assert check_row(muted, 0)["on_fail"] == "report"


def test_a_small_reply_is_not_shortened() -> None:
    """Nothing is left out without need."""
    found = details([quick()], ["process_connector"], 0)
    assert "cut" not in found
    assert found["accelerators"] == ["process_connector"]


def test_the_maximum_number_of_checks_fits_in_one_frame() -> None:
    """The answer may have 64 KiB: texts are shortened first, then probes are left out."""
    checks = [check(f"check-{number}", *[probe() for _ in range(16)]) for number in range(64)]
    for subject in checks:
        for index in range(16):
            subject.record(0, index, ok=True, detail="é" * 200)
    found = details(checks, [], 0)
    pack_request("q", {"verb": "answer", "rid": 1, "ok": True, "body": found})
    assert isinstance(found["checks"], list)
    assert len(found["checks"]) == 64


def test_rows_that_do_not_fit_are_counted() -> None:
    """The number of missing checks is better than nothing."""
    checks = [quick("n" * 63 + str(number)) for number in range(600)]
    found = details(checks, [], 0)
    pack_request("q", found)
    assert isinstance(found["checks"], list)
    assert found["cut"] == 600 - len(found["checks"])


def test_a_failure_that_does_not_count_yet_is_in_the_row() -> None:
    """The verdict is still UP, but the operator must see that the service is gone."""
    subject = check("db", process())
    subject.record(1000, 0, ok=True, detail="pid 63")
    subject.set(2000, {"fails": "100", "for": "10m"})
    assert check_row(subject, 2000)["pending"] == ""
    subject.record(3000, 0, ok=False, detail="no process")
    found = check_row(subject, 5000)
    assert (found["verdict"], found["pending"]) == ("up", "failing, 1 of 100: no process")
    assert found["failing"] is True
    assert (found["changed"], found["changed_left_s"]) == ("fails=100", 597.0)
    assert found["overdue"] is True, "by the file it would be DOWN"


def test_failures_below_the_configured_threshold_are_not_overdue() -> None:
    """One lost packet must not cause warnings in the monitoring."""
    subject = check("web", probe(fails=3))
    subject.record(1000, 0, ok=True, detail="")
    subject.record(2000, 0, ok=False, detail="refused")
    found = check_row(subject, 2000)
    assert (found["pending"], found["overdue"]) == ("failing, 1 of 3: refused", False)


def test_a_check_that_is_up_shows_the_latest_detail() -> None:
    """After a restart in time, the service has another process."""
    subject = check("db", process(fails=5))
    for now_ms, ok, detail in (
        (0, True, "pid 197"),
        (1, False, "no process"),
        (2, True, "pid 206"),
    ):
        subject.record(now_ms, 0, ok=ok, detail=detail)
    assert check_row(subject, 3)["reason"] == "pid 206"


def test_a_node_may_lead_only_when_its_check_with_a_user_has_a_verdict() -> None:
    for ok, verdict in ((True, "alive"), (False, "dead")):
        script = CheckState(plan("script", probe("command", fails=2, options={"user": "root"})), 0)
        script.record(0, 0, ok=False, detail="")
        assert health(script).elsewhere is None
        script.record(0, 0, ok=ok, detail="")
        found = health(script, quick("undecided", on_fail=OnFail("veto")))
        assert (found.verdict, found.elsewhere) == (verdict, "")
