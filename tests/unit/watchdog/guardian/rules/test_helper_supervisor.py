"""A helper process: when it is started, started again, and stopped."""

from tests.support import at
from watchdog.guardian.rules.helper_supervisor import HelperAction, HelperSupervisor


def started(ms: float = 0) -> HelperSupervisor:
    """A helper whose process has been alive since `ms`."""
    life = HelperSupervisor()
    life.allow(at(ms))
    assert life.look(at(ms)) == [HelperAction.START]
    life.on_started(at(ms))
    return life


def test_it_starts_once_the_node_is_up_and_not_again_with_the_next_node() -> None:
    """It goes on while the node process restarts."""
    life = HelperSupervisor()
    assert life.look(at(0)) == []
    assert life.dues == []
    life.allow(at(5))
    life.allow(at(5))
    assert life.look(at(5)) == [HelperAction.START]
    life.on_started(at(5))
    life.allow(at(9))
    assert life.look(at(60_000)) == []
    assert life.dues == []


def test_the_back_off_doubles_to_five_seconds_and_ends_with_a_steady_one() -> None:
    """A helper that always exits at once must cost the guardian little."""
    life, now, delays = started(), 0.0, []
    for _ in range(9):
        delays.append((life.on_exited(at(now), 1) or 0) // 1_000_000)
        assert life.look(at(now + delays[-1] - 1)) == []
        now += delays[-1]
        assert life.look(at(now)) == [HelperAction.START]
        life.on_started(at(now))
    assert delays == [50, 100, 200, 400, 800, 1600, 3200, 5000, 5000]
    assert life.on_exited(at(now + 10_000), 1) == 50 * 1_000_000


def test_one_that_cannot_be_started_is_tried_again_with_the_same_back_off() -> None:
    """There may be enough memory later."""
    life = HelperSupervisor()
    life.allow(at(0))
    life.look(at(0))
    life.on_exited(at(0), 127)
    life.allow(at(1))
    assert life.look(at(49)) == []
    assert life.look(at(50)) == [HelperAction.START]
    assert not life.is_alive


def test_a_refused_configuration_is_tried_only_once_a_minute() -> None:
    """The configuration stays the same, but the port of the web process may become free."""
    life = started()
    life.on_exited(at(100), 2)
    assert life.look(at(60_099)) == []
    assert life.look(at(60_100)) == [HelperAction.START]


def test_a_stop_is_sigterm_and_after_a_second_sigkill() -> None:
    """A helper that ignores SIGTERM must not delay the stop."""
    life = started()
    life.stop(at(100))
    assert life.look(at(100)) == [HelperAction.TERMINATE]
    life.stop(at(600))
    assert life.look(at(1099)) == []
    assert life.look(at(1100)) == [HelperAction.KILL]
    assert not life.is_over
    assert life.on_exited(at(1101), -9) is None
    assert life.is_over
    assert life.dues == []
    assert life.look(at(99_999)) == []


def test_a_stop_before_the_start_or_during_the_back_off_starts_nothing() -> None:
    """A start that was due is cancelled."""
    life = HelperSupervisor()
    life.stop(at(0))
    life.allow(at(1))
    assert life.look(at(2)) == []
    assert life.is_over
    life = started()
    life.on_exited(at(10), 1)
    life.stop(at(20))
    assert life.look(at(5_000)) == []


def test_a_condemned_one_is_killed_at_once_and_comes_back_slowly() -> None:
    """It has broken the protocol. The next process may work."""
    life = started()
    life.condemn(at(10))
    assert life.look(at(10)) == [HelperAction.KILL]
    assert life.look(at(11)) == []
    life.on_exited(at(12), -9)
    life.condemn(at(13))
    assert life.look(at(62)) == [HelperAction.START]


def test_one_that_is_ending_may_be_given_a_moment() -> None:
    """Its socket closes shortly before the process has ended."""
    life = started()
    life.condemn(at(10), 1_000_000_000)
    assert life.look(at(1009)) == []
    assert life.look(at(1010)) == [HelperAction.KILL]
    life.on_exited(at(1011), -9)
    life.look(at(2000))
    life.on_started(at(2000))
    life.condemn(at(2010), 1_000_000_000)
    life.on_exited(at(2011), 0)
    assert life.look(at(9000)) == [HelperAction.START]


def test_a_stop_of_a_condemned_one_still_ends_it() -> None:
    """The earlier of the two times counts."""
    life = started()
    life.condemn(at(10))
    life.stop(at(10))
    assert life.look(at(10)) == [HelperAction.TERMINATE, HelperAction.KILL]
    assert life.dues == []
