"""Single conditions and timers of the supervisors of the node process and the helpers."""

from tests.support import at
from tests.unit.watchdog.guardian.rig import (
    WILL,
    names,
    only,
    policy,
)
from watchdog.guardian.rules import actions as act
from watchdog.guardian.rules.supervisors import (
    EXIT_REFUSED,
    STOPPED,
    HelperAction,
    HelperSupervisor,
    NodeSupervisor,
)
from watchdog.timing.instant import MS


def poll(node, ms, *, is_off=True, is_saving=False):
    return node.poll(at(ms), is_off=is_off, hard=None, is_saving=is_saving)


def running(ms=0):
    node = NodeSupervisor(policy(), at(0))
    assert not any([node.is_alive, node.is_up, node.is_restart, node.is_voting])
    node.begin(at(0))
    assert poll(node, ms, is_off=False) == []
    assert names(poll(node, ms)) == ["StartNode"]
    node.on_started(at(ms))
    return node


def timers_ms(supervisor):
    return sorted(due.left_ns(at(0)) // MS for due in supervisor.dues)


def test_a_stop_has_one_timer_for_the_node_and_one_for_the_guardian_which_voting_extends():
    node = running()
    node.stop(at(0))
    assert (timers_ms(node), node.is_voting) == ([10_000, 20_000], False)
    node.on_still_voting(at(1000))
    node.on_still_voting(at(3_601_000))
    assert (timers_ms(node), node.is_voting) == ([11_000, 21_000], True)
    assert only(act.KillNode, poll(node, 11_000))
    node.on_still_voting(at(11_000))
    assert (timers_ms(node), node.force_kill("again")) == ([21_000], [])
    node.on_exited(at(11_000), -9)
    assert not node.is_voting


def test_a_stop_between_two_processes_starts_and_kills_nothing_and_waits_for_the_disk():
    node = running()
    node.on_exited(at(0), 1)
    node.stop(at(0))
    assert (timers_ms(node), node.force_kill("again")) == ([20_000], [])
    assert poll(node, 100, is_saving=True) == []
    assert poll(node, 100) == [STOPPED]


def test_the_guardian_outlives_a_crashed_node_process_and_only_restarts_it():
    node = running()
    node.on_exited(at(0), 1)
    assert poll(node, 49) == []
    assert poll(node, 50) == [act.StartNode()]


def test_a_stop_before_the_first_process_exits_at_once():
    node = NodeSupervisor(policy(), at(0))
    node.stop(at(0))
    assert poll(node, 0) == [STOPPED]


def test_a_refused_configuration_does_not_change_the_exit_code_of_a_stop():
    node = running()
    node.stop(at(0))
    node.on_exited(at(0), EXIT_REFUSED)
    assert poll(node, 0) == [STOPPED]


def test_after_a_refused_configuration_the_wait_for_teardown_is_limited():
    node = running()
    node.on_exited(at(0), EXIT_REFUSED)
    assert [end.code for end in poll(node, 10_000, is_off=False)] == [1]


def test_a_second_process_inherits_the_backoff_but_not_the_exit_release():
    node = running(60_000)
    node.arm(WILL)
    node.on_exited(at(60_000), 1)
    assert node.on_off(at(60_000), is_exit_release_allowed=False)
    poll(node, 60_050)
    node.on_started(at(60_050))
    node.on_exited(at(60_050), 1)
    assert node.on_off(at(60_050), is_exit_release_allowed=False) == []
    assert timers_ms(node) == [60_150]


def test_a_reload_restarts_a_stopped_helper_with_fresh_signals_and_backoff():
    helper = HelperSupervisor()
    for ms in (0, 2000):
        helper.renew(at(ms))
        assert (helper.is_over, helper.poll(at(ms))) == (False, [HelperAction.START])
        helper.on_started(at(ms))
        helper.renew(at(ms))
        helper.stop(at(ms))
        assert helper.poll(at(ms + 1000)) == [HelperAction.TERMINATE, HelperAction.KILL]
        helper.on_exited(at(ms + 1000), -9)
    helper.renew(at(4000))
    assert helper.on_exited(at(4000), 1) == 50 * MS


def test_a_helper_that_was_killed_gets_no_second_timer():
    helper = HelperSupervisor()
    helper.on_started(at(0))
    helper.force_kill(at(0))
    helper.poll(at(0))
    helper.stop(at(0))
    assert helper.dues == []


def test_a_process_whose_start_outlasts_the_stop_timeout_is_still_killed():
    node = NodeSupervisor(policy(), at(0))
    node.begin(at(0))
    poll(node, 0)
    node.stop(at(0))
    assert poll(node, 10_000) == []
    node.on_started(at(10_000))
    assert only(act.KillNode, poll(node, 10_000))


def test_a_late_request_of_an_exited_process_does_not_prolong_the_shutdown():
    node = running()
    node.stop(at(0))
    node.on_exited(at(1), 0)
    before = node.dues
    node.on_still_voting(at(2))
    assert node.dues == before


def test_each_further_copy_of_an_exit_release_has_a_timer():
    node = running()
    node.arm(WILL)
    node.on_exited(at(0), 1)
    node.on_off(at(0), is_exit_release_allowed=True)
    assert names(poll(node, 0)) == ["SendExitRelease"]
    assert timers_ms(node) == [20, 40, 50]
