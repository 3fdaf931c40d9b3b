"""Which states reach the notify scripts, and with which arguments."""

from itertools import product

import pytest

from watchdog.child.packets import NotifyState
from watchdog.guardian.programs.script_runners import next_state, stop_limit_ns
from watchdog.plan.model import NotifyPlan
from watchdog.scripts.notifier import Notification, NotificationQueue, commands
from watchdog.timing.instant import SECOND


def deliver(queue, states=""):
    for state in states.split():
        queue.put(Notification(NotifyState[state], 1))
    return " ".join(one.state.name for one in iter(queue.take, None))


@pytest.mark.parametrize(
    ("running", "meanwhile", "later"),
    [
        ("", "BACKUP MASTER", "BACKUP MASTER"),
        ("MASTER", "MASTER MASTER", ""),
        ("MASTER", "RELEASING BACKUP MASTER", "BACKUP MASTER"),
        ("BACKUP", "MASTER RELEASING", ""),
        ("BACKUP", "MASTER BACKUP", ""),
        ("BACKUP", "FAULT BACKUP MASTER " * 50 + "STOP", "FAULT BACKUP STOP"),
    ],
)
def test_states_wait_in_order_behind_a_slow_script(running, meanwhile, later):
    queue = NotificationQueue()
    deliver(queue, running)
    assert deliver(queue, meanwhile) == later


def test_any_flapping_ends_in_the_current_state_without_an_outdated_master():
    for steps in product(("MASTER", "BACKUP", "FAULT", "take"), repeat=6):
        queue = NotificationQueue()
        for step in steps:
            if step != "take":
                queue.put(Notification(NotifyState[step], 1))
            elif taken := queue.take():
                assert taken.state is not NotifyState.MASTER or queue.current is taken.state
        deliver(queue)
        assert queue.delivered.state is queue.current


def test_an_overdue_script_that_exits_in_another_state_repeats_that_state_once():
    queue = NotificationQueue()
    deliver(queue, "BACKUP MASTER")
    queue.script_exited(NotifyState.BACKUP)
    assert deliver(queue) == "MASTER"
    queue.script_exited(NotifyState.MASTER)
    assert deliver(queue) == ""


@pytest.mark.parametrize(("kind", "priority"), [("INSTANCE", "90"), ("GROUP", "0")])
def test_only_the_generic_script_gets_arguments_and_it_comes_second(kind, priority):
    scripts = {"notify": ["/all", "x"], "notify_fault": ["/fault"], "notify_stop": ["/stop"]}
    table = NotifyPlan("VI_1", kind, scripts, "", True, 0, 1, 1)
    assert [*commands(table, Notification(NotifyState.FAULT, 90))] == [
        ("/fault",),
        ("/all", "x", kind, "VI_1", "FAULT", priority),
    ]


@pytest.mark.parametrize(
    ("last", "reported", "facts", "expected"),
    [
        ("BACKUP", "MASTER", "", "BACKUP"),
        ("BACKUP", "MASTER", "is_on", "BACKUP"),
        ("BACKUP", "BACKUP", "is_on has_vips", "BACKUP"),
        ("BACKUP", "MASTER", "is_on has_vips", "MASTER"),
        ("MASTER", "STOP", "is_on has_vips is_stopping", "MASTER"),
        ("MASTER", "FAULT", "is_on", "RELEASING"),
        ("MASTER", "MASTER", "", "RELEASING"),
        ("RELEASING", "FAULT", "", "FAULT"),
        ("RELEASING", "FAULT", "is_stopping", "STOP"),
    ],
)
def test_the_guardian_confirms_master_and_ends_it_with_the_vips(last, reported, facts, expected):
    flags = {fact: fact in facts for fact in ("is_on", "has_vips", "is_stopping")}
    assert next_state(NotifyState[last], NotifyState[reported], **flags).name == expected


def test_a_restart_does_not_withhold_the_vote_for_as_long_as_a_stop_waits_for_scripts():
    tables = [NotifyPlan("V", "INSTANCE", {}, "", True, 0, 30_000, 3000)]
    assert stop_limit_ns(tables, is_restart=False) == 125 * SECOND
    assert stop_limit_ns(tables, is_restart=True) == 8 * SECOND
