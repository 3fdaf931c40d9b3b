"""How often a service is restarted before the node gives up the VIP."""

from lifecheck.restarts import CheckRestarts


def run(restarts: CheckRestarts, now_ms: int, ticket: int, *, ok: bool = True) -> None:
    """Record a restart that ends at once."""
    restarts.started(now_ms, ticket)
    assert restarts.ended(ticket, ok=ok, detail="exit 1")


def test_restarts_stop_at_the_limit() -> None:
    """After that, another node must run the service."""
    restarts = CheckRestarts(2, 1000)
    for ticket in (1, 2):
        assert restarts.is_due(ticket)
        run(restarts, ticket, ticket)
    assert not restarts.is_due(3)
    assert restarts.has_given_up


def test_only_one_restart_runs_at_a_time() -> None:
    """Two starts at the same time would disturb each other."""
    restarts = CheckRestarts(2, 1000)
    restarts.started(0, 1)
    assert not restarts.is_due(1)
    assert not restarts.has_given_up


def test_old_restarts_leave_the_window() -> None:
    """One failure per week is no reason to move."""
    restarts = CheckRestarts(1, 1000)
    run(restarts, 0, 1)
    restarts.service_is_up()
    assert restarts.is_due(1000)


def test_having_given_up_outlasts_the_window() -> None:
    """The service did not recover, so time alone must not bring it back."""
    restarts = CheckRestarts(1, 1000)
    run(restarts, 0, 1)
    assert not restarts.is_due(500)
    assert not restarts.is_due(5000)
    restarts.service_is_up()
    assert restarts.is_due(5001)


def test_a_service_that_was_up_for_a_moment_still_used_its_restarts() -> None:
    """Otherwise a service that dies every second would be restarted for ever."""
    restarts = CheckRestarts(1, 1000)
    run(restarts, 0, 1)
    restarts.service_is_up()
    assert not restarts.is_due(500)
    assert restarts.has_given_up


def test_the_result_of_an_outdated_restart_is_ignored() -> None:
    """The result may arrive after the check was disarmed and armed again."""
    restarts = CheckRestarts(2, 1000)
    restarts.started(0, 7)
    assert not restarts.ended(6, ok=True, detail="")
    assert restarts.ticket == 7


def test_a_failed_action_records_its_error() -> None:
    """The reason of the move contains the error of the restart."""
    restarts = CheckRestarts(1, 1000)
    run(restarts, 0, 1, ok=False)
    assert restarts.note == "restart failed: exit 1"
    restarts.forget()
    assert (restarts.note, restarts.count) == ("", 0)


def test_no_restarts_allowed_means_given_up() -> None:
    """`restarts = 0` is the same as on_fail = "release"."""
    assert CheckRestarts(0, 1000).has_given_up
