"""Announcements, and checks of the addresses on the interfaces."""

from tests.unit.watchdog.guardian.rig import BARE, VIP_ONLY, Rig, names, only, policy, warned
from watchdog.child.packets import Reannounce, Warned
from watchdog.guardian.rules import actions as act


def alarms(actions: list[act.Action]) -> list[str]:
    """The names of the alarms."""
    return [alarm.name for alarm in only(act.RaiseAlarm, actions)]


def test_the_interfaces_are_checked_every_second() -> None:
    """Any root process may add or remove an address."""
    rig = Rig(policy(**VIP_ONLY)).start()
    assert len(only(act.CheckMachine, rig.wait(5001))) == 5


def test_a_standby_wakes_once_for_each_check() -> None:
    """If the timer fired early, as it does for a lease, several wake-ups would be needed."""
    rig = Rig(policy(**VIP_ONLY)).start()
    rig.wait(3000)
    rig.wakes = 0
    looks = only(act.CheckMachine, rig.wait(10_500))
    assert len(looks) == rig.wakes == 10


def test_a_node_without_vips_checks_nothing() -> None:
    rig = Rig(policy(**BARE)).start()
    assert only(act.CheckMachine, rig.wait(3000)) == []


def test_an_unanswered_check_is_not_repeated() -> None:
    rig = Rig(policy(**VIP_ONLY)).start()
    rig.silent = {act.CheckMachine}
    assert len(only(act.CheckMachine, rig.wait(5001))) == 1


def test_a_vip_removed_by_another_program_is_added_again_and_announced() -> None:
    """Clients need the address at once; the operator gets an alarm."""
    rig = Rig(policy(**VIP_ONLY)).start().on()
    rig.vips_here = 0
    back = rig.feed(act.MachineChecked(0, 1))
    assert alarms(back) == warned(back) == ["vip_was_gone"]
    assert only(act.RefreshVips, back)
    assert "Announce" in names(back)


def test_a_vip_added_again_by_a_refresh_is_reported_each_time() -> None:
    """The operator must find the program that removes it, so every case is logged."""
    rig = Rig(policy(**VIP_ONLY)).start().on()
    for _ in range(3):
        rig.wait(600)
        rig.open()
        rig.extend()
        rig.wait(500)
        rig.open()
        rig.vips_here = 0
        back = rig.extend()
        assert alarms(back) == warned(back) == ["vip_was_gone"]
        assert "10.0.0.100 on eth0" in only(act.RaiseAlarm, back)[0].text
        assert [a.event for a in only(act.RunNotify, back)] == ["vip_put_back"]
        assert "Announce" in names(back)


def test_a_vip_found_without_a_lease_is_removed() -> None:
    """Another node has it, or will have it."""
    rig = Rig(policy(**VIP_ONLY)).start()
    gone = rig.feed(act.MachineChecked(1, 0))
    assert alarms(gone) == ["vip_was_left"]
    assert names(gone) == ["RemoveVips"]


def test_without_a_difference_nothing_is_reported() -> None:
    """This is the normal case, every second."""
    rig = Rig(policy(**VIP_ONLY)).start().on()
    assert rig.feed(act.MachineChecked(1, 0)) == []


def test_a_check_result_during_teardown_is_ignored() -> None:
    rig = Rig(policy(**VIP_ONLY)).start().on()
    rig.silent = {act.RemoveVips}
    rig.deescalate()
    assert rig.feed(act.MachineChecked(1, 0)) == []


def test_the_vips_are_announced_again_when_part_of_the_network_is_back() -> None:
    """That part has missed the earlier announcements."""
    rig = Rig(policy(**VIP_ONLY)).start().on()
    rig.wait(500)
    assert names(rig.say(Reannounce())) == ["Announce"]


def test_nothing_is_announced_without_a_lease() -> None:
    """An announcement would send clients to this node."""
    rig = Rig(policy(**VIP_ONLY)).start()
    assert names(rig.say(Reannounce())) == []


def test_a_removal_reported_by_the_kernel_is_checked_immediately() -> None:
    """Until it is added again, clients have no service."""
    rig = Rig(policy(**VIP_ONLY)).start().on()
    rig.wait(300)
    rig.vips_here = 0
    back = rig.feed(act.AddressRemoved())
    assert only(act.CheckMachine, back)
    assert only(act.RefreshVips, back)
    assert "Announce" in names(back)


def test_repeated_removals_are_checked_at_most_five_times_a_second() -> None:
    rig = Rig(policy(**VIP_ONLY)).start().on()
    rig.open()
    rig.extend()
    looks = []
    for _ in range(80):
        looks += only(act.CheckMachine, rig.feed(act.AddressRemoved()) + rig.wait(10))
    assert 4 <= len(looks) <= 6


def test_a_removal_without_a_lease_is_ignored() -> None:
    """The guardian has removed it itself."""
    rig = Rig(policy(**VIP_ONLY)).start()
    rig.wait(300)
    assert rig.feed(act.AddressRemoved()) == []


def test_a_changed_interface_is_announced_at_once_and_logged() -> None:
    """Otherwise clients would use the old hardware address until the next repetition."""
    rig = Rig(policy(**VIP_ONLY)).start().on()
    rig.wait(300)
    sent = rig.feed(act.InterfaceChanged("eth0 is up again"))
    assert names(sent) == ["Announce"]
    assert [log.text for log in only(act.WriteLog, sent)] == ["eth0 is up again"]


def test_an_interface_that_changes_all_the_time_is_announced_five_times_a_second() -> None:
    """The last change is announced, too."""
    rig = Rig(policy(**VIP_ONLY)).start().on()
    rig.wait(300)
    sent = []
    for _ in range(30):
        sent += names(rig.feed(act.InterfaceChanged("again")) + rig.wait(10))
    assert sent.count("Announce") == 2
    assert "Announce" in names(rig.wait(200))


def test_an_interface_change_without_a_lease_is_not_announced() -> None:
    """Another node has the address."""
    rig = Rig(policy(**VIP_ONLY)).start()
    assert rig.feed(act.InterfaceChanged("eth0 is up again")) == []


def test_an_unusable_vip_raises_an_alarm_until_it_can_be_added() -> None:
    """The others are held.

    When it can be added, this does not count as removed by another program.
    """
    rig = Rig(policy(**VIP_ONLY)).start()
    rig.silent = {act.AddVips, act.RefreshVips}
    rig.open()
    rig.escalate()
    lacking = act.VipsAdded(True, "", left_out="IPv6 is off")
    assert alarms(rig.feed(lacking)) == ["vip_left_out"]
    assert rig.feed(lacking) == [], "it is known"
    back = rig.feed(act.VipsAdded(True, "", put_back="fd00::100 on eth0"))
    assert alarms(back) == []
    assert act.SendToNode(Warned("vip_left_out", "")) in back
    assert "Announce" in names(back)
    rig.feed(lacking)
    assert act.SendToNode(Warned("vip_left_out", "")) in rig.deescalate(), "over with the tenure"


def test_a_new_announcement_is_repeated_after_a_second_like_the_first() -> None:
    """Its frame may get lost too."""
    rig = Rig(policy(**VIP_ONLY)).start().on()
    rig.wait(500)
    rig.open()
    rig.extend()
    rig.say(Reannounce())
    rig.wait(500)
    rig.open()
    rig.extend()
    assert names(rig.wait(500)) == ["Announce"]


def test_an_interface_that_was_down_is_announced_before_the_hook_runs_again() -> None:
    """Clients need not wait while the hook's process is spawned."""
    rig = Rig().start().on()
    rig.wait(300)
    actions = rig.feed(act.InterfaceChanged("eth0 is up again", was_down=True))
    kinds = [type(action) for action in actions]
    assert kinds.index(act.Announce) < kinds.index(act.RepeatHook)
