"""The node process: its exit, its exit release, its restart, and a clean shutdown (G7).

A helper process: when it is started, started again, and stopped.
"""

from tests.support import at
from tests.unit.watchdog.guardian.rig import BARE, HARD_MS, VIP_ONLY, WILL, Rig, names, only, policy
from watchdog.child.packets import RESTARTING, STILL_VOTING, ArmExitRelease, CheckReady, NodeUp
from watchdog.guardian.rules import actions as act
from watchdog.guardian.rules.supervisors import HelperAction, HelperSupervisor

DE = act.HookKind.DE_ESCALATION


def test_a_dead_node_process_is_followed_by_teardown_exit_release_and_restart() -> None:
    rig = Rig(policy(**VIP_ONLY)).start().on()
    got = rig.feed(act.NodeExited(-9))
    assert names(got) == ["RemoveVips", "SendExitRelease"]
    got = rig.wait(100)
    assert names(got) == ["SendExitRelease", "SendExitRelease", "StartNode"]
    assert {action.exit_release for action in only(act.SendExitRelease, rig.seen)} == {WILL}


def test_the_exit_release_waits_for_teardown() -> None:
    """An earlier RELEASE would let another node escalate at the same time."""
    rig = Rig().start().on()
    rig.silent = {act.StartHook}
    rig.feed(act.NodeExited(1))
    assert only(act.SendExitRelease, rig.wait(400)) == []
    got = rig.feed(act.HookExited(DE, True, ""))
    assert len(only(act.SendExitRelease, got)) == 1


def test_the_exit_release_is_sent_after_any_exit_code_even_without_a_lease() -> None:
    """It also frees the promises that a candidate had got."""
    rig = Rig(policy(**BARE)).start()
    rig.feed(act.NodeExited(0))
    rig.wait(50)
    assert len(only(act.SendExitRelease, rig.seen)) == 3


def test_no_exit_release_follows_a_failed_hook_until_the_promises_expire() -> None:
    """What the hook should have stopped may run on another host."""
    rig = Rig().start().on()
    rig.silent = {act.StartHook}
    rig.feed(act.NodeExited(1))
    rig.feed(act.HookExited(DE, False, "exit code 1"))
    rig.wait(200)
    assert only(act.SendExitRelease, rig.seen) == []
    rig.say(NodeUp(b"j" * 16))
    rig.say(ArmExitRelease(b"second", ()))
    rig.wait(HARD_MS)
    rig.feed(act.NodeExited(1))
    rig.wait(200)
    assert {a.exit_release.datagram for a in only(act.SendExitRelease, rig.seen)} == {b"second"}


def test_a_successor_starts_at_hard_if_teardown_cannot_be_confirmed() -> None:
    """It stays in LOADING. The exit release follows after teardown."""
    rig = Rig(policy(**VIP_ONLY)).start().on()
    rig.vip_fault = "device busy"
    rig.feed(act.NodeExited(-9))
    assert "StartNode" not in names(rig.wait(HARD_MS - 50))
    assert "StartNode" in names(rig.wait(100))
    rig.say(NodeUp(b"j" * 16))
    assert only(act.SendExitRelease, rig.seen) == []
    rig.vip_fault = ""
    rig.wait(150)
    assert [a.exit_release for a in only(act.SendExitRelease, rig.seen)] == [WILL] * 3


def test_restarts_back_off_and_recover() -> None:
    """A node process that dies at once must not be started a thousand times a second."""
    rig = Rig(policy(**BARE))
    rig.feed(act.GuardianStarted())
    gaps = []
    for _ in range(10):
        died = rig.ms
        rig.feed(act.NodeExited(1))
        while "StartNode" not in names(rig.wait(10)):
            assert rig.ms < died + 6000
        gaps.append(round((rig.ms - died) / 10) * 10)
    assert gaps[:4] == [50, 100, 200, 400]
    assert gaps[-1] == 5000
    rig.wait(10_000)
    rig.feed(act.NodeExited(1))
    assert "StartNode" in names(rig.wait(60)), "ten good seconds begin anew"


def test_a_closed_socket_kills_the_process_and_waits_for_it() -> None:
    """A closed socket does not prove that the process has exited."""
    rig = Rig(policy(**VIP_ONLY)).start().on()
    rig.silent = {act.KillNode}
    got = rig.feed(act.NodeClosed("closed"))
    assert names(got) == ["RemoveVips"]
    assert len(only(act.KillNode, got)) == 1
    assert only(act.SendExitRelease, rig.wait(500)) == []
    assert len(only(act.SendExitRelease, rig.feed(act.NodeExited(-9)))) == 1


def test_a_process_that_cannot_be_started_is_tried_again() -> None:
    """NodeExited comes without NodeStarted."""
    rig = Rig(policy(**BARE))
    rig.silent = {act.StartNode}
    rig.feed(act.GuardianStarted())
    rig.feed(act.NodeExited(127))
    assert "StartNode" in names(rig.wait(60))


def test_a_stop_lets_the_node_step_down_and_exits_after_teardown() -> None:
    """The order is SIGTERM, exit of the node process, exit release, exit of the guardian."""
    rig = Rig(policy(**VIP_ONLY)).start().on()
    assert len(only(act.TerminateNode, rig.feed(act.StopRequested()))) == 1
    rig.deescalate()
    got = rig.feed(act.NodeExited(0))
    assert only(act.ExitGuardian, got) == [], "the will's other copies are still to go"
    assert only(act.ExitGuardian, rig.wait(50))[0].code == 0
    assert names(rig.seen).count("StartNode") == 1


def test_a_stopping_node_may_close_its_socket_and_finish() -> None:
    """It may still be sending its RELEASE. The stop timeout limits this."""
    rig = Rig(policy(stop_timeout_ns=1_000_000_000, **VIP_ONLY)).start().on()
    rig.silent = {act.KillNode}
    rig.feed(act.StopRequested())
    got = rig.feed(act.NodeClosed("closed"))
    assert names(got) == ["RemoveVips"]
    assert only(act.KillNode, got) == []
    assert len(only(act.KillNode, rig.wait(1100))) == 1


def test_a_node_that_does_not_stop_is_killed() -> None:
    """After the timeout, or at once after a second SIGTERM."""
    rig = Rig(policy(stop_timeout_ns=1_000_000_000, **BARE)).start()
    rig.feed(act.StopRequested())
    got = rig.wait(1100)
    assert len(only(act.KillNode, got)) == 1
    rig = Rig(policy(**BARE)).start()
    rig.feed(act.StopRequested())
    assert len(only(act.KillNode, rig.feed(act.StopRequested()))) == 1


def test_a_stop_that_cannot_confirm_teardown_exits_with_an_error() -> None:
    """The service manager must see that something is left."""
    rig = Rig(policy(stop_timeout_ns=1_000_000_000, **VIP_ONLY)).start().on()
    rig.vip_fault = "device busy"
    rig.feed(act.StopRequested())
    rig.feed(act.NodeExited(0))
    got = rig.wait(3000)
    assert only(act.ExitGuardian, got)[0].code == 1


def test_a_node_that_refuses_its_configuration_is_not_started_again() -> None:
    """The next process would refuse it too. The guardian exits with the same code, 2."""
    rig = Rig(policy(**BARE)).start()
    rig.feed(act.NodeExited(2))
    got = rig.wait(200)
    assert only(act.ExitGuardian, rig.seen)[0].code == 2
    assert "StartNode" not in names(got)


def test_a_stop_during_a_start_reaches_the_process() -> None:
    """NodeStarted comes after StopRequested."""
    rig = Rig(policy(**BARE))
    rig.silent = {act.StartNode}
    rig.feed(act.GuardianStarted())
    rig.feed(act.StopRequested())
    assert len(only(act.TerminateNode, rig.feed(act.NodeStarted()))) == 1


def test_a_stopping_node_gets_more_time_only_while_it_reports_that_it_votes() -> None:
    rig = Rig(policy(stop_timeout_ns=1_000_000_000, **BARE)).start()
    rig.feed(act.StopRequested())
    for _ in range(5):
        assert rig.feed(act.FromNode(CheckReady(STILL_VOTING))) == []
        assert only(act.KillNode, rig.wait(800)) == []
    assert rig.deadline.status_text.startswith("stopping: voting until")
    assert len(only(act.KillNode, rig.wait(300))) == 1


def test_a_voting_node_learns_that_its_stop_is_a_restart() -> None:
    rig = Rig(policy(**BARE)).start()
    rig.feed(act.StopRequested(is_restart=True))
    (reply,) = only(act.SendToNode, rig.feed(act.FromNode(CheckReady(STILL_VOTING))))
    assert reply.packet.rid == RESTARTING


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
