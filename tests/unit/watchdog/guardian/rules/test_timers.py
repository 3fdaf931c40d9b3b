"""The timers and rate limits of the teardown, the gate and the checks of the interfaces."""

import pytest

from tests.support import at
from tests.unit.watchdog.guardian.rig import (
    BARE,
    names,
    only,
    policy,
    sent,
)
from watchdog.guardian.rules import actions as act
from watchdog.guardian.rules.gating import GateJobQueue, GateState, UpdateTables
from watchdog.guardian.rules.policy import (
    Claim,
    Due,
    wake_for_next_ns,
)
from watchdog.guardian.rules.teardown import Teardown
from watchdog.guardian.rules.vip_reconciler import VipReconciler
from watchdog.timing.instant import MS

CLAIM = Claim(1, 1, 5, 1, at(0), 900 * MS, 1800 * MS)


def timers_ms(rule):
    return sorted(due.left_ns(at(0)) // MS for due in rule.dues)


def teardown(ms=0, *, is_hook_owed=True, is_running=False, **changes):
    rule = Teardown(
        policy(**changes),
        at(ms),
        s=at(0),
        hard_ns=1800 * MS,
        epoch=5,
        why="resigned",
        is_hook_owed=is_hook_owed,
        is_escalation_running=is_running,
        ticket=1,
    )
    return rule, rule.begin("", has_services=False)


def test_a_teardown_wakes_for_its_retry_its_hook_and_its_deadline():
    rule, _ = teardown()
    assert timers_ms(rule) == [50, 100, 500, 1700]
    rule.poll(at(20))
    rule.on_hook_exited(ok=True, detail="")
    assert rule.on_hook_exited(ok=False, detail="again") == []
    assert timers_ms(rule) == [70, 100, 1700]
    assert [len(rule.poll(at(ms))) for ms in (69, 70, 119)] == [0, 2, 0]


def test_a_hook_is_not_started_at_its_deadline():
    rule, actions = teardown(1600)
    assert (names(actions), rule.hook_error) == (
        ["RemoveVips", "KillHooks"],
        "no time was left to run it",
    )


def test_without_a_second_hook_the_vips_do_not_wait_for_the_first_to_die():
    assert "RemoveVips" in names(
        teardown(is_hook_owed=False, is_running=True, is_hook_first=True)[1]
    )


def test_the_hook_starts_once_and_an_earlier_exit_is_not_its_own():
    rule, _ = teardown(is_running=True)
    assert rule.on_hook_exited(ok=True, detail="") == []
    assert [names(rule.on_hooks_killed(1, at(0))) for _ in range(2)] == [["StartHook"], []]
    rule.on_vips_removed(ok=True, why="")
    assert rule.poll(at(50)) == []


def gate_with_lease(*, ok=True):
    gate = GateState(policy(has_gate=True, ticket_ns=200 * MS, lead_ns=150 * MS))
    gate.open_round(1, 1, at(0))
    gate.on_ticket_opened(act.TicketOpened(1, 1, True, ""), at(0), None)
    gate.arm(CLAIM)
    gate.on_answered(at(0), ok=ok)
    return gate


@pytest.mark.parametrize("ms", [149, 150, 250, 251])
def test_a_ticket_added_in_advance_is_usable_for_half_its_remaining_life(ms):
    assert bool(sent(gate_with_lease().open_round(1, 2, at(ms)))) is (150 <= ms <= 250)


@pytest.mark.parametrize("event", ["forget", "close", "on_recreated"])
def test_a_ticket_added_in_advance_ends_with_the_lease_or_the_tables(event):
    gate = gate_with_lease()
    getattr(gate, event)()
    assert only(act.OpenTicket, gate.open_round(1, 2, at(200)))


def test_the_reply_to_an_earlier_renewal_confirms_no_ticket_added_in_advance():
    gate = gate_with_lease()
    gate.arm(CLAIM)
    gate.arm(CLAIM)
    gate.on_answered(at(0), ok=True)
    assert only(act.OpenTicket, gate.open_round(1, 2, at(200)))


def test_no_ticket_is_added_in_advance_for_a_round_that_is_already_open():
    gate = gate_with_lease()
    gate.open_round(1, 2, at(200))
    assert gate.arm(CLAIM)[0].ahead == 0


def test_a_retry_ends_with_its_own_lease_and_does_not_affect_the_next():
    gate = gate_with_lease(ok=False)
    assert not gate.is_low(at(0), CLAIM.soft_ns)
    gate.arm_again(CLAIM)
    gate.armed(1, 1, at(100), CLAIM.soft_ns)
    assert [gate.is_low(at(ms), CLAIM.soft_ns) for ms in (450, 451)] == [False, True]
    gate.armed(1, 2, at(500), CLAIM.soft_ns)
    assert timers_ms(gate) == [1400]
    assert gate.arm_again(CLAIM.renewed(2, at(500)))


def test_an_update_of_the_tables_runs_once():
    queue = GateJobQueue()
    queue.put(UpdateTables(()))
    assert [queue.take(), queue.take()] == [UpdateTables(()), None]


@pytest.mark.parametrize("has_gate", [True, False])
def test_a_gate_is_checked_even_without_vips_but_not_during_a_change(has_gate):
    given = policy(**BARE, has_gate=has_gate)
    rule = VipReconciler(given, at(0))
    rule.follow(given, at(0))
    assert rule.poll(at(1000), is_steady=False) == []
    assert len(rule.poll(at(2000), is_steady=True)) == has_gate


def test_a_lasting_conflict_raises_its_alarm_every_thirty_seconds():
    rule = VipReconciler(policy(), at(0))
    steps = [rule.on_claimed(at(ms), "02:00", 5) for ms in (0, 29_000, 30_000)]
    assert [len(only(act.RaiseAlarm, step)) for step in steps] == [1, 0, 1]


def test_the_last_millisecond_is_waited_for_at_once_and_a_passed_deadline_not_at_all():
    assert wake_for_next_ns(at(0), [Due(at(0), 0), Due(at(0), MS)]) == MS


def test_the_retry_of_the_last_kill_counts_from_that_kill_after_a_stall():
    rule, _ = teardown(is_running=True)
    assert names(rule.on_hooks_killed(1, at(600))) == ["KillHooks"]
    assert ["KillHooks" in names(rule.poll(at(ms))) for ms in (649, 650)] == [False, True]
