"""Rounds need tickets of the kernel, and the guardian reacts to the gate's answers.

The job queue of the gate's thread: urgent jobs first, and one reply for each request.
"""

import pytest

from tests.support import at
from tests.unit.watchdog.guardian.rig import SOFT_MS, VIP_ONLY, Rig, names, only, policy, sent
from watchdog.child.packets import Escalated, Off, OpenRound, RoundOpened
from watchdog.config.timing import PROFILES, timing_for
from watchdog.guardian.rules import actions as act
from watchdog.guardian.rules.claim import ClaimPhase
from watchdog.guardian.rules.gating import (
    QUEUED_TICKETS_MAX,
    ROUNDS_MAX,
    TICKETS_MAX,
    DeleteTables,
    GateJobQueue,
    GateState,
    Job,
    Rounds,
)
from watchdog.timing.instant import MS


def ticket(number: int) -> act.OpenTicket:
    """The ticket of a round."""
    return act.OpenTicket(1, number, 10**9)


def arm(number: int) -> act.ArmGate:
    """An arming for a round."""
    return act.ArmGate(1, number, 10**9)


def drained(backlog: GateJobQueue) -> list[Job]:
    """All jobs, in the order in which they are taken."""
    found: list[Job] = []
    while (job := backlog.take()) is not None:
        found.append(job)
    return found


def test_urgent_jobs_come_first() -> None:
    """Close, arm, tickets in their order, check."""
    backlog = GateJobQueue()
    looks: list[Job] = [act.CheckMachine(), act.CheckMachine()]
    for job in [*looks, act.CloseGate(), ticket(1), arm(9), ticket(2)]:
        backlog.put(job)
    expected = [act.CloseGate(), arm(9), ticket(1), ticket(2), act.CheckMachine()]
    assert drained(backlog) == expected
    assert not backlog.refused


def test_a_newer_renewal_replaces_a_queued_one() -> None:
    """The older one is answered too, because every one is."""
    backlog = GateJobQueue()
    for number in (1, 2, 3):
        backlog.put(arm(number))
    assert drained(backlog) == [arm(3)]
    assert [job for job, _ in backlog.refused] == [arm(1), arm(2)]
    assert backlog.refused[0][1] == "round 2 was armed instead"


def test_closing_refuses_waiting_jobs_but_not_later_ones() -> None:
    """No job from before may open the gate again."""
    backlog = GateJobQueue()
    for job in (ticket(1), ticket(2), arm(1), act.CheckMachine(), act.CloseGate(), ticket(3)):
        backlog.put(job)
    assert drained(backlog) == [act.CloseGate(), ticket(3), act.CheckMachine()]
    assert [job for job, _ in backlog.refused] == [ticket(1), ticket(2), arm(1)]


def test_the_oldest_ticket_is_dropped_when_the_queue_is_full() -> None:
    """If the kernel does not answer for long, memory stays bounded."""
    backlog = GateJobQueue()
    for number in range(QUEUED_TICKETS_MAX + 2):
        backlog.put(ticket(number))
    assert [job for job, _ in backlog.refused] == [ticket(0), ticket(1)]
    assert drained(backlog)[0] == ticket(2)


def test_deleting_the_tables_precedes_and_refuses_all_other_jobs() -> None:
    backlog = GateJobQueue()
    for job in (ticket(1), act.CloseGate(), DeleteTables()):
        backlog.put(job)
    assert backlog.take() == DeleteTables()
    assert backlog.take() == DeleteTables()
    assert [job for job, _ in backlog.refused] == [ticket(1)]


TICKET_MS = 200
LEAD_MS = 150


def gated(**changes: bool | int) -> Rig:
    """A guardian with a gate and no hooks."""
    return Rig(policy(**VIP_ONLY, has_gate=True, ticket_ns=TICKET_MS * MS, **changes)).start()


def test_a_round_is_open_when_the_kernel_holds_its_ticket() -> None:
    """If it were sent earlier, the ticket could arm the gate too late (I6)."""
    rig = gated()
    rig.silent = {act.OpenTicket}
    opening = rig.say(OpenRound(1, 1))
    assert only(act.OpenTicket, opening) == [act.OpenTicket(1, 1, TICKET_MS * MS)]
    assert sent(opening) == []
    assert sent(rig.feed(act.TicketOpened(1, 1, True, ""))) == [RoundOpened(1, 1)]


def test_a_round_without_a_ticket_is_sent_but_renews_nothing() -> None:
    """If the kernel refuses a ticket, beacons must still be sent."""
    rig = gated()
    rig.silent = {act.OpenTicket}
    rig.say(OpenRound(1, 1))
    refused = rig.feed(act.TicketOpened(1, 1, False, "no memory"))
    assert sent(refused) == [RoundOpened(1, 1)]
    assert only(act.WriteLog, refused) == [act.WriteLog("ticket_refused", "no memory")]
    rig.round = 1
    assert sent(rig.escalate()) == [Off(1)]


def test_a_ticket_requested_before_teardown_opens_no_round() -> None:
    """Its reply may arrive during the next tenure."""
    rig = gated().on()
    rig.silent = {act.OpenTicket}
    rig.round += 1
    rig.say(OpenRound(1, rig.round))
    rig.deescalate()
    rig.feed(act.TicketOpened(1, rig.round, True, ""))
    assert Off(3) in sent(rig.escalate(epoch=6, no=1))


def test_tickets_without_answer_are_bounded() -> None:
    """If the kernel does not answer, it gets no more requests."""
    gating = GateState(policy(has_gate=True, ticket_ns=TICKET_MS * MS))
    for number in range(TICKETS_MAX):
        assert gating.open_round(1, number, at(0))
    assert gating.open_round(1, TICKETS_MAX, at(0)) == []


def test_the_gate_is_armed_before_the_vips_are_added() -> None:
    """Otherwise nothing would guarantee that the VIP's traffic stops (G9)."""
    rig = gated()
    rig.open()
    acts = names(rig.escalate())
    assert acts == ["SaveLedger", "ArmGate", "AddVips", "Announce"]


def test_a_ticket_that_expired_during_the_write_is_replaced_for_the_rest_of_the_lease() -> None:
    rig = gated()
    rig.silent = {act.SaveLedger, act.ArmGate}
    rig.open()
    rig.escalate()
    rig.wait(TICKET_MS + 50)
    rig.feed(act.LedgerSaved(True, ""))
    (again,) = only(act.ArmGate, rig.feed(act.GateArmed(1, rig.round, False, "expired")))
    assert again.timeout_ns <= (SOFT_MS - TICKET_MS - 50) * MS
    assert Escalated(1) in sent(rig.feed(act.GateArmed(1, rig.round, True, "")))


def test_a_refused_gate_refuses_the_claim() -> None:
    """The second ticket is refused too. The node asks again with the next grant."""
    rig = gated()
    rig.gate_fault = "the ticket has expired"
    rig.open()
    refused = rig.escalate()
    assert sent(refused) == [Off(1)]
    assert "AddVips" not in names(refused)
    assert names(refused)[-1] == "CloseGate"
    assert rig.deadline.phase is ClaimPhase.OFF
    rig.gate_fault = ""
    rig.open()
    assert Escalated(2) in sent(rig.escalate())


@pytest.mark.parametrize("command", ["deescalate", "escalate"])
def test_a_claim_that_waits_for_the_gate_can_be_cancelled(command: str) -> None:
    """Nothing is active yet, so Off is sent immediately. A late reply of the gate is ignored."""
    rig = gated()
    rig.silent = {act.ArmGate}
    rig.open()
    rig.escalate()
    assert rig.deadline.phase is ClaimPhase.ARMING
    assert not rig.deadline.is_on
    ended = rig.deescalate() if command == "deescalate" else rig.escalate(epoch=6, no=2)
    assert Off(2) in sent(ended)
    assert "CloseGate" in names(ended)
    late = rig.feed(act.GateArmed(1, rig.round, True, ""))
    assert names(late) == []
    assert rig.deadline.phase is ClaimPhase.OFF


def test_a_claim_that_waits_for_its_gate_ignores_answers_for_other_rounds() -> None:
    """An arming may be refused because a newer one replaced it, or belong to an earlier tenure."""
    rig = gated()
    rig.silent = {act.ArmGate}
    rig.open()
    rig.escalate()
    for ok in (False, True):
        rig.feed(act.GateArmed(1, rig.round + 5, ok, "" if ok else "another was armed instead"))
        assert rig.deadline.phase is ClaimPhase.ARMING
    assert Escalated(1) in sent(rig.feed(act.GateArmed(1, rig.round, True, "")))


def test_a_refused_claim_does_not_block_the_next() -> None:
    """If another round had armed the gate, the gate is closed together with the claim."""
    rig = gated()
    rig.silent = {act.ArmGate}
    rig.open()
    rig.escalate()
    rig.feed(act.GateArmed(1, rig.round + 5, True, ""))
    assert sent(rig.feed(act.GateArmed(1, rig.round, False, "expired"))) == []
    assert sent(rig.feed(act.GateArmed(1, rig.round, False, "expired"))) == [Off(1)]
    rig.silent = set()
    rig.wait(2 * SOFT_MS)
    rig.open(no=2)
    assert Escalated(2) in sent(rig.escalate(epoch=6, no=2))


def test_a_claim_expires_while_it_waits_for_the_gate() -> None:
    """Another program that loads rules may block the kernel for long."""
    rig = gated()
    rig.silent = {act.ArmGate}
    rig.open()
    rig.escalate()
    waited = rig.wait(SOFT_MS + 1)
    assert sent(waited) == [Off(1)]


@pytest.mark.parametrize(
    ("asked", "answer"),
    [
        (act.SaveLedger, act.LedgerSaved(True, "")),
        (act.ArmGate, act.GateArmed(1, 1, True, "")),
        (act.AddVips, act.VipsAdded(True, "")),
    ],
    ids=["disk", "gate", "addresses"],
)
def test_a_gate_reply_after_the_lease_expired_activates_nothing(
    asked: type, answer: act.Input
) -> None:
    """This process was stopped while it waited, so no timer has fired in between."""
    rig = gated()
    rig.silent = {asked}
    rig.open()
    rig.escalate()
    rig.pass_to(rig.ms + SOFT_MS)
    late = rig.feed(answer)
    assert sent(late)[-1:] in ([Off(1)], [Off(1, "lease_ended")])
    assert not {"ArmGate", "AddVips", "Announce"} & set(names(late))
    assert rig.deadline.phase is ClaimPhase.OFF


def test_every_extension_arms_the_gate_with_its_own_round() -> None:
    """It uses the ticket of the round from which the lease counts now."""
    rig = gated().on()
    rig.wait(200)
    rig.open()
    assert only(act.ArmGate, rig.extend()) == [act.ArmGate(1, rig.round, SOFT_MS * MS)]


def test_an_extension_by_an_older_round_arms_nothing() -> None:
    """It does not move the lease either."""
    rig = gated().on()
    first = rig.round
    rig.wait(200)
    rig.open()
    rig.extend()
    assert only(act.ArmGate, rig.extend(age_ms=202, round=first)) == []


def test_a_gate_that_times_out_causes_teardown() -> None:
    """A coordinator without traffic is useless. Another node may be able to open its gate."""
    rig = gated().on()
    rig.gate_fault = "the ticket has expired"
    for _ in range(4):
        rig.wait(200)
        rig.open()
        rig.extend()
    ended = rig.wait(200)
    assert act.WriteLog("going_off", "gate_shut") in ended
    assert "CloseGate" in names(ended)


def test_refused_renewals_are_logged_only_when_the_gate_is_about_to_expire() -> None:
    """Under load a single ticket may expire. An operator need not know."""
    rig = gated().on()
    rig.gate_fault = "the ticket has expired"
    seen = []
    for _ in range(4):
        rig.wait(200)
        rig.open()
        seen.append(len([a for a in rig.extend() if isinstance(a, act.WriteLog)]))
    assert seen[0] == 0
    assert seen[-1] == 1


def test_a_gate_that_was_gone_is_an_alarm() -> None:
    """Another program has deleted the rules of this machine."""
    rig = gated().on()
    made = rig.feed(act.GateChecked(True, "flushed; recreated"))
    assert only(act.RaiseAlarm, made) == [act.RaiseAlarm("gate_was_gone", "flushed; recreated")]
    assert rig.deadline.phase is ClaimPhase.ON


def test_a_gate_that_cannot_be_recreated_makes_the_guardian_exit() -> None:
    """Otherwise a preferred node could win every election and never take the VIPs."""
    rig = gated().on()
    failed = rig.feed(act.GateChecked(False, "not permitted"))
    assert only(act.RaiseAlarm, failed) == [act.RaiseAlarm("gate_failed", "not permitted")]
    assert "RemoveVips" in names(failed)
    assert only(act.TerminateNode, failed)
    ended = rig.feed(act.NodeExited(0)) + rig.wait(100)
    assert only(act.ExitGuardian, ended)[0] == act.ExitGuardian(1, "the gate is gone")


def test_teardown_closes_the_gate_after_removing_the_vips() -> None:
    """If the call to the gate is delayed, the gate still closes by itself (G3)."""
    rig = gated().on()
    assert names(rig.deescalate())[:2] == ["RemoveVips", "CloseGate"]


# --- tickets that are added ahead


def renewed() -> Rig:
    """Return an escalated guardian whose gate was just armed, with the next round's ticket."""
    rig = gated(lead_ns=LEAD_MS * MS).on()
    (armed,) = only(act.ArmGate, rig.seen)
    assert armed == act.ArmGate(1, 1, SOFT_MS * MS, 2, (LEAD_MS + TICKET_MS) * MS)
    return rig


def asked_for(actions: list[act.Action]) -> list[type]:
    """The transactions of the gate among these actions."""
    return [type(a) for a in actions if isinstance(a, act.OpenTicket | act.ArmGate)]


def test_a_renewal_is_one_transaction() -> None:
    """It also adds the ticket of the next round, which can then open without the kernel."""
    rig = renewed()
    for _ in range(5):
        start = len(rig.seen)
        rig.wait(200)
        assert sent(rig.say(OpenRound(1, rig.round + 1))) == [RoundOpened(1, rig.round + 1)]
        rig.round += 1
        rig.pass_to(rig.ms + 1)
        rig.extend()
        assert asked_for(rig.seen[start:]) == [act.ArmGate]


@pytest.mark.parametrize("age_ms", [LEAD_MS - 2, LEAD_MS + TICKET_MS // 2 + 1])
def test_a_ticket_that_is_too_young_or_too_old_is_replaced(age_ms: int) -> None:
    """A younger one could arm the gate too late (I6). An older one may expire before the grants."""
    rig = renewed()
    rig.pass_to(rig.ms + age_ms)
    opening = rig.say(OpenRound(1, 2))
    assert only(act.OpenTicket, opening) == [act.OpenTicket(1, 2, TICKET_MS * MS)]


def test_the_minimum_age_of_a_ticket_is_measured_by_the_slower_clock() -> None:
    """The kernel's timers follow a clock that may be slewed."""
    rig = renewed()
    rig.ms += LEAD_MS + 10
    rig.raw_ms += LEAD_MS - 1
    assert asked_for(rig.say(OpenRound(1, 2))) == [act.OpenTicket]


def test_a_round_is_not_opened_by_the_ticket_of_another() -> None:
    """The node process may skip numbers."""
    rig = renewed()
    rig.wait(200)
    assert asked_for(rig.say(OpenRound(1, 3))) == [act.OpenTicket]


def test_an_unacknowledged_advance_ticket_opens_no_round() -> None:
    """Its arming may still fail, or be replaced by a newer one."""
    rig = renewed()
    rig.wait(200)
    rig.open()
    rig.silent = {act.ArmGate}
    rig.extend()
    rig.wait(200)
    assert asked_for(rig.say(OpenRound(1, 3))) == [act.OpenTicket]
    rig.feed(act.GateArmed(1, 2, True, ""))
    rig.wait(200)
    assert asked_for(rig.say(OpenRound(1, 4))) == [act.OpenTicket]


def test_teardown_deletes_a_ticket_that_was_added_ahead() -> None:
    """The kernel has deleted it, and no lease may count from an earlier round."""
    rig = renewed()
    rig.deescalate()
    rig.wait(200)
    assert asked_for(rig.say(OpenRound(1, 2))) == [act.OpenTicket]


# --- leases that are requested again


def test_a_refused_lease_is_requested_once_more_for_the_remaining_time() -> None:
    """It gets a new ticket, and still ends `ticket` after the claim at the latest."""
    rig = gated().on()
    rig.wait(200)
    rig.open()
    rig.silent = {act.ArmGate}
    rig.extend()
    rig.wait(300)
    refused = rig.feed(act.GateArmed(1, 2, False, "the ticket has expired"))
    assert only(act.OpenTicket, refused) == [act.OpenTicket(1, 2, TICKET_MS * MS)]
    assert only(act.ArmGate, refused) == [act.ArmGate(1, 2, (SOFT_MS - 300) * MS)]
    assert sent(refused) == [], "the round was opened long ago"
    assert asked_for(rig.feed(act.GateArmed(1, 2, False, "the ticket has expired"))) == []


def test_a_gate_that_was_created_again_is_armed_at_once() -> None:
    """After a reload of the firewall, clients must not wait for the next round."""
    rig = renewed()
    rig.wait(100)
    made = rig.feed(act.GateChecked(True, "flushed; recreated"))
    assert asked_for(made) == [act.OpenTicket, act.ArmGate]
    (armed,) = only(act.ArmGate, made)
    assert armed.timeout_ns == (SOFT_MS - 100) * MS


def test_a_lease_is_not_asked_for_again_once_a_newer_round_has_moved_the_claim() -> None:
    """The newer round has armed the gate with its own ticket, and for longer."""
    rig = gated().on()
    rig.silent = {act.OpenTicket}
    rig.feed(act.GateChecked(True, "flushed; recreated"))
    rig.silent = set()
    rig.wait(200)
    rig.open()
    assert asked_for(rig.extend()) == [act.ArmGate]
    assert asked_for(rig.feed(act.TicketOpened(1, 1, True, ""))) == []


def test_a_standby_whose_gate_was_created_again_arms_nothing() -> None:
    """There is no claim."""
    rig = gated()
    assert asked_for(rig.feed(act.GateChecked(True, "flushed; recreated"))) == []


# --- which rounds were opened


def test_a_lease_counts_only_from_a_round_that_was_opened_before() -> None:
    """G1: the guardian's own clock limits how late the lease can begin."""
    rounds = Rounds()
    rounds.open(1, 1, at(100))
    assert rounds.problem(1, 1, at(100)) == ""
    assert rounds.problem(1, 1, at(101)) == ""
    assert rounds.problem(1, 1, at(99)) == "round was opened after it was sent"
    assert rounds.problem(1, 1, at(101, 99)) == "round was opened after it was sent"
    assert rounds.problem(1, 2, at(101)) == "round was not opened"
    assert rounds.problem(2, 1, at(101)) == "round was not opened"


def test_only_the_newest_rounds_are_kept() -> None:
    """So a node process that opens rounds without end costs no memory."""
    rounds = Rounds()
    for number in range(ROUNDS_MAX + 10):
        rounds.open(1, number, at(number))
    assert len(rounds) == ROUNDS_MAX
    assert rounds.problem(1, 9, at(1000))
    assert rounds.problem(1, 10, at(1000)) == ""


def test_a_round_opened_again_counts_from_the_later_opening() -> None:
    """This is the stricter choice."""
    rounds = Rounds()
    rounds.open(1, 1, at(100))
    rounds.open(1, 1, at(200))
    assert rounds.problem(1, 1, at(150))


def test_a_round_is_invalid_after_the_rounds_are_cleared() -> None:
    """After teardown, a grant for an earlier round must not count."""
    rounds = Rounds()
    rounds.open(1, 1, at(100))
    rounds.forget()
    assert rounds.problem(1, 1, at(150))


TIMINGS = {
    **{name: timing_for(name, hook=False, gate=True) for name in PROFILES},
    **{f"{name} with a hook": timing_for(name, hook=True, gate=True) for name in PROFILES},
    "long lease": timing_for("default", hook=False, overrides_ms={"soft": 60_000}),
    "long ticket": timing_for("default", hook=False, overrides_ms={"ticket": 30_000}),
}


@pytest.mark.parametrize("name", TIMINGS)
def test_the_gate_is_open_for_the_whole_lease_and_closed_by_hard_on_a_slewed_clock(name) -> None:
    timing = TIMINGS[name]
    fields = ("soft_ns", "hard_ns", "ticket_ns", "slack_ns", "drop_ns")
    times = {field: getattr(timing, field) for field in fields}
    rig = Rig(policy(**VIP_ONLY, **times, has_gate=True)).start().on()
    start_ms, open_until_ns, actions = rig.ms, 0, list(rig.seen)
    while rig.deadline.is_on:
        now_ns = round((rig.ms - start_ms) * MS)
        for action in actions:
            if isinstance(action, act.OpenTicket):
                ticket_ns = action.timeout_ns
            elif isinstance(action, act.ArmGate):
                assert now_ns + (ticket_ns + action.timeout_ns) * 12 // 11 <= timing.hard_ns
                open_until_ns = now_ns + action.timeout_ns
        assert now_ns < open_until_ns
        rig.pass_to(rig.ms + 10)
        actions = rig.feed(act.TimerFired())
    assert open_until_ns == timing.soft_ns


def test_an_unreadable_server_keeps_its_gate_and_is_named_in_the_alarm() -> None:
    rig = Rig(policy(**VIP_ONLY, has_gate=True, has_server=True)).start()
    rig.feed(act.ServerRegistered("primary"))
    rig.on().silent.add(act.KillServer)
    rig.deescalate()
    rig.feed(act.WorkloadUnreadable("cannot read /proc/7/stat"))
    text = "database server: it may still run; cannot read /proc/7/stat"
    assert act.RaiseAlarm("off_failed", text) in rig.wait(2000)
    assert rig.deadline.is_port_gated


def test_a_ticket_that_vanished_with_the_tables_is_not_used() -> None:
    rig = renewed()
    rig.wait(200)
    rig.silent.add(act.OpenTicket)
    rig.feed(act.GateChecked(True, "flushed"))
    assert rig.say(OpenRound(1, 2)) == [act.OpenTicket(1, 2, TICKET_MS * MS)]


def test_a_heartbeat_needs_no_ticket_without_a_gate() -> None:
    actions = GateState(policy(has_gate=False)).open_round(1, 2, at(0))
    assert actions == [act.SendToNode(RoundOpened(1, 2))]


def test_a_lease_that_the_gate_got_in_full_is_not_topped_up() -> None:
    assert asked_for(gated().on().wait(SOFT_MS - 1)) == []


def test_every_waiting_request_gets_a_reply_when_the_tables_are_deleted() -> None:
    backlog = GateJobQueue()
    for job in (ticket(2), arm(1), DeleteTables()):
        backlog.put(job)
    assert [job for job, _ in backlog.refused] == [ticket(2), arm(1)]
