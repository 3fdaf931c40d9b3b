"""A helper process: when it is started, started again, and stopped."""

from tests.support import at
from watchdog.guardian.rules.helper_supervisor import HelperAction, HelperSupervisor


def started(ms: float = 0) -> HelperSupervisor:
    """A helper whose process has been alive since `ms`."""
    supervisor = HelperSupervisor()
    supervisor.allow(at(ms))
    assert supervisor.poll(at(ms)) == [HelperAction.START]
    supervisor.on_started(at(ms))
    return supervisor


def test_a_helper_starts_once_and_survives_restarts_of_the_node_process() -> None:
    supervisor = HelperSupervisor()
    assert supervisor.poll(at(0)) == []
    assert supervisor.dues == []
    supervisor.allow(at(5))
    supervisor.allow(at(5))
    assert supervisor.poll(at(5)) == [HelperAction.START]
    supervisor.on_started(at(5))
    supervisor.allow(at(9))
    assert supervisor.poll(at(60_000)) == []
    assert supervisor.dues == []


def test_the_backoff_doubles_to_five_seconds_and_is_reset_by_a_stable_run() -> None:
    """A helper that always exits at once must cost the guardian little."""
    supervisor, now, delays = started(), 0.0, []
    for _ in range(9):
        delays.append((supervisor.on_exited(at(now), 1) or 0) // 1_000_000)
        assert supervisor.poll(at(now + delays[-1] - 1)) == []
        now += delays[-1]
        assert supervisor.poll(at(now)) == [HelperAction.START]
        supervisor.on_started(at(now))
    assert delays == [50, 100, 200, 400, 800, 1600, 3200, 5000, 5000]
    assert supervisor.on_exited(at(now + 10_000), 1) == 50 * 1_000_000


def test_a_failed_spawn_is_retried_with_the_same_backoff() -> None:
    """There may be enough memory later."""
    supervisor = HelperSupervisor()
    supervisor.allow(at(0))
    supervisor.poll(at(0))
    supervisor.on_exited(at(0), 127)
    supervisor.allow(at(1))
    assert supervisor.poll(at(49)) == []
    assert supervisor.poll(at(50)) == [HelperAction.START]
    assert not supervisor.is_alive


def test_a_refused_configuration_is_tried_only_once_a_minute() -> None:
    """The configuration stays the same, but the port of the web process may become free."""
    supervisor = started()
    supervisor.on_exited(at(100), 2)
    assert supervisor.poll(at(60_099)) == []
    assert supervisor.poll(at(60_100)) == [HelperAction.START]


def test_a_stop_is_sigterm_and_after_a_second_sigkill() -> None:
    """A helper that ignores SIGTERM must not delay the stop."""
    supervisor = started()
    supervisor.stop(at(100))
    assert supervisor.poll(at(100)) == [HelperAction.TERMINATE]
    supervisor.stop(at(600))
    assert supervisor.poll(at(1099)) == []
    assert supervisor.poll(at(1100)) == [HelperAction.KILL]
    assert not supervisor.is_over
    assert supervisor.on_exited(at(1101), -9) is None
    assert supervisor.is_over
    assert supervisor.dues == []
    assert supervisor.poll(at(99_999)) == []


def test_a_stop_before_the_start_or_during_the_back_off_starts_nothing() -> None:
    """A start that was due is cancelled."""
    supervisor = HelperSupervisor()
    supervisor.stop(at(0))
    supervisor.allow(at(1))
    assert supervisor.poll(at(2)) == []
    assert supervisor.is_over
    supervisor = started()
    supervisor.on_exited(at(10), 1)
    supervisor.stop(at(20))
    assert supervisor.poll(at(5_000)) == []


def test_a_misbehaving_helper_is_killed_immediately_and_restarted_with_backoff() -> None:
    supervisor = started()
    supervisor.force_kill(at(10))
    assert supervisor.poll(at(10)) == [HelperAction.KILL]
    assert supervisor.poll(at(11)) == []
    supervisor.on_exited(at(12), -9)
    supervisor.force_kill(at(13))
    assert supervisor.poll(at(62)) == [HelperAction.START]


def test_an_exiting_helper_gets_a_grace_period() -> None:
    """Its socket closes shortly before the process exits."""
    supervisor = started()
    supervisor.force_kill(at(10), 1_000_000_000)
    assert supervisor.poll(at(1009)) == []
    assert supervisor.poll(at(1010)) == [HelperAction.KILL]
    supervisor.on_exited(at(1011), -9)
    supervisor.poll(at(2000))
    supervisor.on_started(at(2000))
    supervisor.force_kill(at(2010), 1_000_000_000)
    supervisor.on_exited(at(2011), 0)
    assert supervisor.poll(at(9000)) == [HelperAction.START]


def test_stopping_a_helper_does_not_postpone_a_pending_kill() -> None:
    supervisor = started()
    supervisor.force_kill(at(10))
    supervisor.stop(at(10))
    assert supervisor.poll(at(10)) == [HelperAction.TERMINATE, HelperAction.KILL]
    assert supervisor.dues == []
