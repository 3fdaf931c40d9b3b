"""Single conditions and deadlines of advance votes, clean stops, offers and failback."""

import pytest

from tests.unit.watchdog.core.parts import acknowledge, follow, hear, lead, ns, taken
from tests.unit.watchdog.core.support import (
    READY,
    fit_parts,
    inc_of,
    ready,
    save_all,
    sent,
    settings,
    tenure,
)
from watchdog.child.packets import (
    STORE_EPOCH,
    ReadyChecked,
)
from watchdog.child.resource_api import KEEPER, RUNNER
from watchdog.conditions import alarm_texts, cluster
from watchdog.conditions.alarms import AlarmName
from watchdog.core.effects import CommandReply, LogEvent
from watchdog.core.election.handover import FAILBACK, TransferOffer
from watchdog.core.election.leadership import LeadershipPhase
from watchdog.core.events import PreparationReported
from watchdog.core.messages import (
    Ready,
)
from watchdog.status import external, findings
from watchdog.status.reasons import Reason, ReasonCode, ReasonForm
from watchdog.timing.instant import SECOND

SWITCHOVER = Reason.of(ReasonCode.SWITCHOVER)
UNHEALTHY = Reason.of(ReasonCode.UNHEALTHY)
VERDICT = Reason(ReasonCode.CALLED_DEAD, "called dead")


def serving(**changes):
    parts = fit_parts(given=settings(**changes))
    acknowledge(lead(parts), "bc")
    parts.leadership.escalated(READY)
    parts.guardian.answered()
    for peer in "bc":
        hear(parts, peer=peer, term=8, stored_for="")
    return parts


def offering(*, is_accepted=True, **fields):
    parts = serving()
    parts.handover.ask_ready(TransferOffer("b", SWITCHOVER, **fields), parts.leadership, READY)
    if is_accepted:
        assert accept(parts) is None
    parts.out.drain()
    return parts


def accept(parts, peer="b"):
    return parts.handover.ready_received(
        peer, Ready(tenure("a"), ok=True, reason=""), parts.leadership, READY
    )


# --- advance votes


def named(**fields):
    parts = fit_parts()
    follow(parts)
    hear(parts, **{"leader": "b", "successor": "a", **fields})
    return parts, parts.handover.votes


@pytest.mark.parametrize("fields", [{"leader": None}, {"term": 6}])
def test_only_the_leader_of_this_term_names_a_successor(fields):
    parts, votes = named(**fields)
    votes.follow()
    assert parts.store.next_vote is None


def test_the_epoch_is_not_sent_to_a_guardian_that_is_gone():
    parts, votes = named()
    parts.guardian.lost()
    votes.follow()
    votes.guardian_replied(ReadyChecked(STORE_EPOCH, ok=False, reason=""), READY)
    assert not parts.out.drain()


def test_a_successor_is_prepared_only_with_the_epoch_of_the_next_term_on_disk():
    parts, votes = named()
    votes.follow()
    save_all(parts, READY)
    for epoch, stored_for in ((7, ""), (8, "a")):
        votes.guardian_replied(ReadyChecked(STORE_EPOCH | epoch, ok=True, reason=""), READY)
        assert votes.stored_for == stored_for
    parts.store.adopt(8)
    parts.store.store_next_vote("a")
    save_all(parts, READY)
    assert votes.stored_for == ""


def test_a_voter_reports_its_advance_vote_only_once_it_is_on_disk():
    parts, votes = named(successor="c")
    votes.follow()
    assert votes.stored_for == ""
    save_all(parts, READY)
    assert votes.stored_for == "c"


@pytest.mark.parametrize(
    ("others", "ms", "is_complete"), [("", 0, False), (None, 0, True), ("", 700, True)]
)
def test_a_leader_waits_only_for_voters_that_can_store_a_vote(others, ms, is_complete):
    parts = serving(names="abcde")
    votes = parts.handover.votes
    votes.named = "b"
    votes.follow()
    save_all(parts, READY)
    hear(parts, ms, term=8, stored_for="b")
    hear(parts, peer="c", stored_for=others)
    for peer in "de":
        parts.roster.link_closed(peer, inc_of(peer))
    assert (votes.is_supported_by("d"), votes.has_stored("d")) == (False, False)
    assert votes.is_complete(ready(ms)) is is_complete


# --- stopping the workloads


class Stopping:
    def __init__(self, *managers, **changes):
        self.parts = fit_parts(given=settings(**changes))
        self.rule = self.parts.preparation
        for manager in managers or [KEEPER]:
            self.report(manager)

    def report(self, manager=KEEPER, **fields):
        self.rule.reported(PreparationReported(manager=manager, **{"is_needed": True, **fields}))

    def begin(self, ms=0, reason=FAILBACK, successor="b", **flags):
        flags = {"is_asked": False, "must": False, "is_pausable": False, **flags}
        assert self.rule.prepare(reason, successor, ready(ms), **flags)
        return self.rule.plan

    def finish(self, ms=0, **fields):
        self.report(done=self.rule.plan.no, **fields)
        return self.rule.finished(ready(ms))

    @property
    def alarm(self):
        return self.parts.out.alarms.get(AlarmName.HANDOVER_FAILED, "")


@pytest.mark.parametrize(("reason", "pause_ms"), [(FAILBACK, 60_000), (VERDICT, 5000)])
def test_the_pause_after_a_failed_stop_doubles_until_one_succeeds(reason, pause_ms):
    stop, ms = Stopping(), 0
    stop.begin(ms, reason)
    for _ in range(2):
        for factor in (1, 2):
            stop.finish(ms, failure="busy")
            ms += factor * pause_ms
            assert not stop.begin(ms - 1, reason)
            assert stop.begin(ms, reason)
            assert not stop.alarm
        assert stop.finish(ms).is_done
        assert stop.rule.finished(ready(ms)) is None, "the node would resign twice"
        stop.begin(ms, reason)


@pytest.mark.parametrize(("reason", "tries_another"), [(UNHEALTHY, True), (FAILBACK, False)])
def test_only_an_unhealthy_leader_tries_another_successor_during_the_pause(reason, tries_another):
    stop = Stopping()
    stop.begin(reason=reason)
    stop.finish(failure="b lags")
    assert not stop.begin(1000, reason, "b")
    assert bool(stop.begin(1000, reason, "c")) is tries_another


@pytest.mark.parametrize(("reason", "is_tried_last"), [(UNHEALTHY, True), (FAILBACK, False)])
def test_a_refused_failback_does_not_put_the_preferred_node_last_in_a_failover(
    reason, is_tried_last
):
    stop = Stopping()
    stop.begin(reason=reason)
    stop.finish(failure="b lags")
    assert stop.rule.was_refused("b", ready(1000)) is is_tried_last


def test_the_refusal_of_a_second_successor_is_reported_but_does_not_extend_the_pause():
    stop = Stopping()
    for ms, successor in ((0, "b"), (1000, "c")):
        stop.begin(ms, UNHEALTHY, successor)
        stop.finish(ms, failure=f"{successor} lags")
        assert stop.alarm.endswith(f"{successor} lags")
    for successor in "bc":
        assert not stop.begin(59_999, UNHEALTHY, successor)
    assert stop.begin(60_000, UNHEALTHY, "c")


@pytest.mark.parametrize(
    ("refused", "reason", "successor"),
    [("b", UNHEALTHY, None), ("b", FAILBACK, "c"), (None, UNHEALTHY, "c")],
    ids=["any successor", "failback", "none was refused"],
)
def test_only_a_failover_to_an_alternative_successor_skips_the_pause(refused, reason, successor):
    stop = Stopping()
    stop.begin(0, UNHEALTHY, refused)
    stop.finish(failure="busy")
    assert not stop.begin(1000, reason, successor)


@pytest.mark.parametrize(
    ("reason", "failed_ms"), [(SWITCHOVER, 2000), (UNHEALTHY, 61_000)], ids=["asked", "late"]
)
def test_a_failed_switchover_or_a_late_refusal_begins_a_new_pause(reason, failed_ms):
    stop = Stopping()
    stop.begin(0, UNHEALTHY, "b")
    stop.finish(failure="b lags")
    stop.begin(2000, reason, "c", is_asked=reason is SWITCHOVER)
    stop.finish(failed_ms, failure="c lags")
    assert stop.rule.is_backing_off(UNHEALTHY, ready(failed_ms + 119_999))
    assert not stop.rule.was_refused("b", ready(failed_ms))


def test_a_failed_retry_by_an_operator_extends_the_pause():
    stop = Stopping()
    for ms in (0, 1000):
        stop.begin(ms, SWITCHOVER, is_asked=True)
        stop.finish(ms, failure="busy")
    assert not stop.begin(120_999)
    assert stop.begin(121_000)


def test_a_refused_successor_regains_its_rank_when_the_pause_ends():
    stop = Stopping()
    stop.begin(reason=UNHEALTHY)
    stop.finish(failure="b lags")
    assert [stop.rule.was_refused("b", ready(ms)) for ms in (59_999, 60_000)] == [True, False]


@pytest.mark.parametrize(
    ("manager", "has_failed", "reason", "retries"),
    [
        (RUNNER, True, UNHEALTHY, True),
        (KEEPER, True, UNHEALTHY, False),
        (RUNNER, False, Reason.of(ReasonCode.PRIORITY_LOWERED), False),
        (RUNNER, True, FAILBACK, False),
    ],
)
def test_only_a_failover_is_retried_as_soon_as_the_runner_is_back(
    manager, has_failed, reason, retries
):
    stop = Stopping(RUNNER, KEEPER)
    stop.rule.is_urgent = has_failed
    stop.rule.lost(manager)
    assert not stop.begin(0, reason)
    stop.report(manager)
    assert bool(stop.begin(1000, reason)) is retries


def test_a_failed_service_ends_the_pause_that_a_lost_runner_has_caused():
    stop = Stopping(RUNNER, KEEPER, has_services=True, has_two_managers=True)
    stop.rule.lost(RUNNER)
    assert not stop.begin()
    stop.report(RUNNER, instance_failures=1)
    assert stop.begin()


@pytest.mark.parametrize("is_replaced", [False, True])
def test_a_recovery_clears_the_alarm_of_the_failover_but_not_that_of_a_switchover(is_replaced):
    stop = Stopping()
    stop.begin(reason=UNHEALTHY)
    stop.finish(failure="b lags")
    if is_replaced:
        stop.parts.out.raise_alarm(alarm_texts.SUCCESSOR_FAILED.report(peer="c", detail="is gone"))
    stop.rule.recovered()
    assert bool(stop.alarm) is is_replaced


def test_each_failure_of_the_primary_ends_the_pause_once():
    stop = Stopping(has_services=True)
    stop.report(instance_failures=3)
    for count in (3, 4):
        assert stop.begin()
        stop.finish(failure="it does not answer", instance_failures=count)
        assert not stop.begin()
        stop.report(instance_failures=count + 1)


def test_a_reset_of_the_failure_count_keeps_the_pause():
    stop = Stopping(has_services=True)
    stop.report(instance_failures=3)
    stop.begin()
    stop.finish(failure="the replica lags", instance_failures=3)
    stop.report(instance_failures=0)
    assert not stop.begin()


def test_the_failure_of_a_service_keeps_the_pause_after_the_keepers_refusal():
    stop = Stopping(RUNNER, KEEPER, has_services=True, has_two_managers=True)
    stop.report(RUNNER, done=stop.begin().no)
    stop.finish(failure="the standby lags")
    stop.report(RUNNER, instance_failures=1)
    assert not stop.begin()


@pytest.mark.parametrize("flag", ["is_asked", "must"])
def test_an_operator_or_a_shutdown_overrides_the_pause(flag):
    stop = Stopping()
    stop.begin(reason=VERDICT)
    stop.finish(failure="busy")
    assert not stop.rule.is_backing_off(SWITCHOVER, READY)
    assert stop.begin(**{flag: True})
    stop.finish()
    assert not stop.rule.is_backing_off(VERDICT, READY)


def test_a_shutdown_limits_a_stop_that_a_slow_disk_or_a_reload_has_extended():
    stop = Stopping()
    stop.parts.store.workload_sync_ns = SECOND
    stop.rule.extend(SECOND)
    stop.begin()
    stop.rule.extend(SECOND)
    stop.rule.extend(-SECOND)
    assert stop.rule.next_ns() == ns(101_000)
    stop.begin(1000, must=True)
    stop.rule.extend(SECOND)
    assert stop.finish(60_999, successor="b") is None  # b has fallen silent
    plan = stop.rule.finished(ready(61_000))
    assert (plan.successor, plan.is_done) == (None, False)


@pytest.mark.parametrize("successor", ["b", "z"])
def test_a_stopped_leader_waits_until_the_successor_itself_is_eligible(successor):
    stop = Stopping()
    stop.parts.roster.counts_successors = True
    hear(stop.parts, eligible=False, can_succeed=True)
    stop.begin()
    assert stop.finish(successor=successor) is None
    stop.finish(60_000, failure="disk full")
    assert "disk full" in stop.alarm


def shown(parts):
    name, out = AlarmName.HANDOVER_FAILED, parts.out
    found = out.all_alarms.occurrences[name]
    problem = findings.problem("a", cluster.HANDOVER_FAILED, out.alarms[name], found)
    return str(problem.text), str(problem.remedy)


def test_the_keepers_refusal_is_logged_as_it_is_and_shown_from_its_fields():
    stop, reason = Stopping(), Reason(ReasonCode.ELSEWHERE, "not here: x", ReasonForm.ELSEWHERE)
    stop.begin(reason=reason)
    stop.finish(failure="hung: kill it", cause="a is hung", remedy="kill it")
    start = "remains coordinator, but should hand over"
    assert stop.alarm == f"this node {start} (not here: x): hung: kill it"
    assert shown(stop.parts) == (f"a {start} (x): a is hung", "kill it")


def test_the_refusal_of_an_older_keeper_keeps_its_remedy():
    stop = Stopping()
    stop.begin()
    stop.finish(failure="this node is hung: run `x`")
    text, remedy = shown(stop.parts)
    assert (text.endswith("): a is hung"), remedy) == (True, "run `x`")


@pytest.mark.parametrize(
    ("failure", "cause", "remedy"),
    [
        ("db on b is behind (error 1; see X)", "db on b is behind (error 1)", "on b, see X"),
        (
            "db on b is behind (locked); db on c is behind (errant; rebuild it)",
            "db on b is behind (locked); db on c is behind (errant)",
            "on c, rebuild it",
        ),
        ("db on b is behind (errant; save th", "db on b is behind (errant)", ""),
        ("cannot block the writes of db: no login; check X", "db: no login", "check X"),
        ("cannot block the writes of db: timeout; try restarting transaction", "transaction", ""),
        ("cannot block the writes of db: uid 1; move the file", "db: uid 1", "move the file"),
        ("b can no longer take over db; db on b is behind", "db; db on b is behind", ""),
    ],
)
def test_the_runners_refusal_is_shown_with_one_remedy(failure, cause, remedy):
    stop = Stopping(RUNNER, KEEPER, has_services=True, has_two_managers=True)
    stop.begin()
    stop.finish(manager=RUNNER, failure=failure)
    text, advice = shown(stop.parts)
    assert text.endswith(cause)
    assert advice == (remedy or cluster.HANDOVER_FAILED.remedy)
    assert stop.alarm.endswith(failure)


def test_the_words_of_a_successor_are_not_attributed_to_the_coordinator():
    parts, refusal = offering(asker="a"), Ready(tenure("a"), ok=False, reason="no eth0 here")
    parts.handover.ready_received("b", refusal, parts.leadership, READY)
    assert shown(parts)[0] == "a remains coordinator: b is not ready: no eth0 here"


def test_postgresql_stops_after_the_services_and_its_turn_is_not_taken_back():
    stop = Stopping(RUNNER, KEEPER)
    plan = stop.begin()
    assert (stop.rule.plan_for(RUNNER), stop.rule.plan_for(KEEPER)) == (plan, None)
    for done in (plan.no, 0):
        stop.report(RUNNER, done=done)
        stop.rule.finished(READY)
        assert stop.rule.plan_for(KEEPER) is plan


def test_a_shutdown_skips_a_manager_that_has_exited():
    stop = Stopping(RUNNER, KEEPER)
    stop.rule.lost(RUNNER)
    assert not stop.begin()
    assert "does not answer" in stop.alarm
    assert stop.begin(must=True) is stop.rule.plan_for(KEEPER)
    assert stop.finish().is_done


def test_a_manager_that_exits_after_its_clean_stop_has_still_stopped_cleanly():
    stop = Stopping()
    stop.report(done=stop.begin(must=True).no)
    stop.rule.lost(KEEPER)
    assert stop.rule.finished(READY).is_done


def test_the_services_are_not_awaited_once_the_primary_is_gone():
    stop = Stopping(RUNNER)
    stop.begin()
    stop.report()
    stop.rule.is_keeper_ineligible = True
    assert stop.rule.finished(READY) is None
    stop.report(is_needed=False)
    assert stop.rule.finished(READY).successor is None


@pytest.mark.parametrize("must", [True, False])
def test_a_pause_cancels_a_stop_whose_reason_is_withdrawn_unless_the_daemon_exits(must):
    stop = Stopping()
    stop.rule.withdraw(VERDICT.code)
    plan = stop.begin(reason=VERDICT, must=must)
    stop.rule.obey_pause()
    stop.rule.withdraw(FAILBACK.code)
    assert stop.rule.plan.reason == VERDICT
    stop.rule.withdraw(VERDICT.code)
    assert (stop.rule.plan is plan) is (plan.reason.code is ReasonCode.STOP) is must


# --- offers


@pytest.mark.parametrize("cause", ["another offer", "resigned", "lost", "timeout"])
def test_an_operator_is_told_when_an_offer_is_dropped(cause):
    parts = offering(is_accepted=False, asker="a")
    match cause:
        case "another offer":
            parts.handover.ask_ready(TransferOffer("c", VERDICT), parts.leadership, READY)
        case "resigned":
            parts.resign(VERDICT, READY)
        case "lost":
            parts.end_without_release(READY)
        case "timeout":
            parts.handover.expire(ready(400))
    assert [reply.ok for reply in taken(parts, CommandReply)] == [False]


def test_an_unhealthy_leader_offers_once_and_again_after_a_pause():
    parts = serving()
    handover = parts.handover
    for _ in range(2):
        assert handover.ask_best(parts.leadership, VERDICT, READY)
        offer = accept(parts)
        assert (offer.is_named, offer.is_pausable) == (False, True)
        assert not handover.ask_best(parts.leadership, VERDICT, READY)
        handover.obey_pause()
    assert not handover.ask_best(parts.leadership, VERDICT, ready(400))


@pytest.mark.parametrize("is_pausable", [True, False])
def test_a_pause_withdraws_only_an_automatic_offer(is_pausable):
    handover = offering(is_pausable=is_pausable).handover
    handover.obey_pause()
    assert (handover.offer is None) is is_pausable


def test_only_the_target_can_accept_and_only_while_this_node_leads():
    parts = offering(is_accepted=False)
    accept(parts, "c")
    parts.leadership = None
    accept(parts)
    assert not parts.handover.offer.is_accepted


def test_a_successor_that_cannot_store_advance_votes_takes_over_at_once():
    parts = offering(is_accepted=False)
    hear(parts, term=8, stored_for=None)
    assert accept(parts).target == "b"
    assert parts.handover.votes.named is None


def test_an_accepted_offer_does_not_expire_silently():
    parts = offering(asker="a")
    hear(parts, 8000, term=8, stored_for="")
    parts.handover.expire(ready(8000))
    assert parts.handover.take_due_offer(parts.leadership, ready(8000)) is None
    assert "could not write to its disk" in parts.out.alarms[AlarmName.HANDOVER_FAILED]


@pytest.mark.parametrize("cause", ["unhealthy", "newer term", "no VIPs", "old version", "late"])
def test_a_leader_stops_waiting_for_the_advance_votes(cause):
    parts, ms = offering(), 0
    assert parts.handover.take_due_offer(parts.leadership, READY) is None
    match cause:
        case "unhealthy":
            assert parts.handover.ask_best(parts.leadership, VERDICT, READY)
        case "newer term":
            parts.store.adopt(9)
        case "no VIPs":
            parts.leadership.phase = LeadershipPhase.ESCALATING
        case "old version":
            hear(parts, stored_for=None)
        case "late":
            hear(parts, ms := 8000, term=8, stored_for="b")
    assert parts.handover.take_due_offer(parts.leadership, ready(ms)).target == "b"
    assert parts.handover.offer is None


@pytest.mark.parametrize(
    ("called_dead", "logged"),
    [
        ({}, {"reason": "is not eligible: no eth0", "ineligible": "no eth0"}),
        ({"b": ["a", "c"]}, {"reason": "is called dead by a, c"}),
    ],
)
def test_a_verdict_on_the_successor_is_logged_instead_of_its_own_reason(called_dead, logged):
    parts = offering()
    hear(parts, eligible=False, unfit="no eth0")
    parts.roster.called_dead.update(called_dead)
    assert parts.handover.take_due_offer(parts.leadership, READY) is None
    (event,) = taken(parts, LogEvent)
    assert (event.name, dict(event.fields)) == ("transfer_refused", {"to": "b", **logged})


@pytest.mark.parametrize("is_removed", [True, False])
def test_the_loss_of_the_successor_is_reported_until_the_next_attempt(is_removed):
    parts = offering(asker="a")
    handover = parts.handover
    if is_removed:
        del parts.roster.peers["b"]
    assert handover.take_due_offer(parts.leadership, ready(8000)) is None
    assert "is not reachable" in parts.out.alarms[AlarmName.HANDOVER_FAILED]
    handover.ask_ready(TransferOffer("c", SWITCHOVER, "a"), parts.leadership, READY)
    accept(parts, "c")
    assert (parts.out.alarms, handover.failures) == ({}, {"b": 1})
    parts.resign(SWITCHOVER, READY, releases=False)
    assert (handover.resignation, handover.failures) == (None, {})


@pytest.mark.parametrize(
    ("hard_ms", "promise_ms", "target"), [(600, 700, "b"), (600, 500, None), (1200, 5000, None)]
)
def test_a_refused_leader_picks_a_shorter_lease_that_all_objectors_accept(
    hard_ms, promise_ms, target
):
    parts = serving()
    parts.leadership.lease.refusals = {"b": "promise", "c": "promise"}
    hear(parts, hard_ms=hard_ms)
    hear(parts, peer="c", promise_ms=promise_ms)
    assert parts.handover.target_covering_me(parts.leadership, READY) == target


def test_a_refused_leader_hands_over_even_to_a_degraded_peer():
    parts = serving()
    parts.leadership.lease.refusals = {"c": "promise"}
    hear(parts, hard_ms=600, vetoed=True)
    assert parts.handover.target_covering_me(parts.leadership, READY) == "b"


def test_a_node_that_a_quorum_calls_dead_refuses_an_offer():
    parts = fit_parts()
    parts.roster.called_dead["a"] = ["b", "c"]
    parts.handover.transfer_asked("b", tenure(), READY)
    assert [reply.ok for _, reply in sent(parts.out.drain(), Ready)] == [False]


@pytest.mark.parametrize(("ms", "next_ms"), [(0, 20), (390, 400)])
def test_the_timer_serves_both_an_offer_and_the_copies_of_a_release(ms, next_ms):
    parts = offering(is_accepted=False)
    parts.guardian.went_off(9)
    assert not parts.handover.release(parts.leadership, ready(ms)).gone
    assert parts.handover.next_ns() == ns(next_ms)


# --- failback


def failbacks(parts, *times_s):
    """Return the times at which the leader chooses b, which has the higher priority."""
    leadership, chosen = parts.leadership, []
    for seconds in times_s:
        now = ready(1000 * seconds)
        hear(parts, 1000 * seconds, priority=5)
        leadership.round_opened(*leadership.lease.open_round(now), now)
        acknowledge(leadership)
        if parts.handover.choose_failback(leadership, now):
            chosen.append(seconds)
    return chosen


def test_the_failback_delay_doubles_and_a_reload_restarts_it():
    parts = serving(failback=True)
    assert failbacks(parts, 0, 59, 60, 179, 180) == [60, 180]
    parts.handover.restart_failback()
    assert failbacks(parts, 200, 259, 260) == [260]


def test_a_provider_that_does_not_answer_restarts_the_failback_delay():
    parts = serving(failback=True)
    failbacks(parts, 0)
    parts.handover.providers_verified(READY, is_ok=False)
    assert failbacks(parts, 30, 60, 90) == [90]


@pytest.mark.parametrize(("answered_ms", "chosen"), [(59_001, [60]), (59_000, [])])
def test_a_providers_answer_permits_a_failback_for_less_than_a_second(answered_ms, chosen):
    parts = serving(failback=True)
    rows = {"web": external.AddressRow(failure="timeout")}  # no risk: the address does not work
    parts.roster.own_facts = {external.TOPIC: external.encode(rows)}
    parts.handover.providers_verified(ready(answered_ms), is_ok=True)
    assert failbacks(parts, 0, 60) == chosen


def test_the_failback_delay_restarts_after_a_pause():
    parts = serving(failback=True)
    failbacks(parts, 0)
    parts.maintenance.is_paused = True
    failbacks(parts, 30)
    parts.maintenance.is_paused = False
    assert failbacks(parts, 60, 119, 120) == [120]


def test_no_failback_competes_with_a_pending_offer():
    parts = serving(failback=True)
    parts.handover.ask_ready(TransferOffer("c", SWITCHOVER), parts.leadership, READY)
    assert failbacks(parts, 0, 60) == []


@pytest.mark.parametrize(("back_s", "chosen"), [(129, [180]), (130, [130])])
def test_the_delay_is_reset_only_if_the_preferred_node_led_for_long_enough(back_s, chosen):
    parts = serving(failback=True)
    failbacks(parts, 0, 60)
    parts.resign(FAILBACK, ready(60_000))
    parts.guardian.went_off(99)
    parts.end_tenure(ready(60_000))
    lead(parts, 1000 * back_s)
    assert failbacks(parts, back_s, 179, 180) == chosen
