"""The report about this node, made from all its checks."""

from lifecheck.check import REASON_MAX, CheckState
from lifecheck.summary import (
    VALID_MAX_MS,
    VALID_MIN_MS,
    HealthSummary,
    node_health,
    report_body,
    valid_ms,
)
from tests.unit.lifecheck.checks import quick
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


def test_dead_beats_unknown() -> None:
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
