"""Each condition and deadline of `gateway` mode.

The lease lasts 900 ms and the silence 1250 ms. Probes are 500 ms apart, and retries 80 ms.
"""

from dataclasses import replace

import pytest

from tests.unit.watchdog.core.parts import acknowledge, follow, hear, lead, ns, taken
from tests.unit.watchdog.core.support import (
    OTHER_DIGEST,
    READY,
    members,
    ready,
    release,
)
from tests.unit.watchdog.core.two_node.pair import pair_parts
from watchdog.child.packets import (
    ASK_ECHO,
    ASK_NEIGHBOUR,
    ASK_NONE,
    ContenderSeen,
    GatewayAnswered,
    OpenRound,
    ProbeGateway,
    RivalSeen,
    VipAnswered,
)
from watchdog.conditions.alarms import AlarmName
from watchdog.core.election.leadership import LeadershipPhase
from watchdog.core.members.membership import Membership
from watchdog.core.messages import (
    GONE_NO,
)
from watchdog.core.states import State
from watchdog.core.two_node.deciding_vote import VoteSource
from watchdog.core.two_node.gateway import (
    ATTEMPTS,
    HAS_PASSED,
    GatewayMode,
    GatewayProbes,
    GatewayReadiness,
    GatewayTakeover,
)
from watchdog.status.reasons import ReasonCode
from watchdog.timing.instant import MS, SECOND

RANK = 3


def build(kind, **changes):
    parts = pair_parts("gateway", **{"has_vip": True, **changes})
    probes = GatewayProbes(parts.ctx, parts.vip_conflicts)
    return parts, probes, kind(parts, probes)


def silence_gateway(probes):
    for _ in range(ATTEMPTS + 1):
        probes.ask(0, READY)


# --- probes and readiness


def test_a_silent_gateway_gets_a_few_quick_retries_of_alternating_kinds():
    parts, probes, _ = build(GatewayReadiness)
    seen, ms = [], 0
    for _ in range(6):
        probes.ask(0, ready(ms))
        ms = (probes.due_ns(3 * SECOND) - ns(0)) // MS
        seen.append((ms, probes.has_failed))
    assert seen == [*((ms, False) for ms in (80, 160, 240, 320, 820)), (3820, True)]
    assert [probe.method for probe in taken(parts, ProbeGateway)] == [ASK_NEIGHBOUR, ASK_ECHO] * 3
    assert probes.take_answer(ns(0)) is None
    assert probes.take_answer(ns(80)).at == ready(80)
    assert probes.take_answer(ns(80)) is None
    assert not (probes.is_waiting)
    assert not (probes.is_retrying)
    assert [probes.is_answering(ready(ms)) for ms in (979, 980)] == [True, False]


def test_probes_of_one_instant_have_different_ids():
    parts, probes, _ = build(GatewayReadiness)
    silence_gateway(probes)
    assert len({probe.rid for probe in taken(parts, ProbeGateway)}) == ATTEMPTS + 1


def alarm_after_each_probe(parts, probes, rule, alarm, count=4, *, is_answered=True):
    raised = []
    for _ in range(count):
        rule.probe_if_due(ready(max(0, -((ns(0) - rule.next_ns()) // MS))))
        if is_answered:
            probes.take_answer(probes.asked_ns)
        raised.append(alarm in parts.out.alarms)
    return raised


def test_the_fourth_missing_answer_of_the_coordinator_in_a_row_raises_an_alarm():
    parts, probes, rule = build(GatewayReadiness)
    follow(parts)
    for _ in range(2):
        assert alarm_after_each_probe(parts, probes, rule, AlarmName.VIP_UNSEEN).index(True) == 3
        rule.vip_answered(VipAnswered("02:00", has_vips=False))


@pytest.mark.parametrize("excuse", ["no coordinator", "hook", "no status", "no gateway"])
def test_a_vip_that_cannot_be_expected_to_answer_raises_no_alarm(excuse):
    parts, probes, rule = build(GatewayReadiness)
    follow(parts, peer="a" if excuse == "no coordinator" else "b")
    hear(parts, hook_runs=excuse == "hook")
    if excuse == "no status":
        parts.roster.forget_hellos()
    assert not any(
        alarm_after_each_probe(
            parts, probes, rule, AlarmName.VIP_UNSEEN, 9, is_answered=excuse != "no gateway"
        )
    )


def test_the_alarm_about_another_holder_ends_after_four_probes_without_it():
    parts, probes, rule = build(GatewayReadiness)
    rule.vip_answered(VipAnswered("02:00", has_vips=True))
    assert alarm_after_each_probe(parts, probes, rule, AlarmName.TAKEOVER_BLOCKED).index(False) == 3
    assert not parts.out.alarms


@pytest.mark.parametrize("is_in_effect", [True, False])
@pytest.mark.parametrize("own", [AlarmName.TAKEOVER_BLOCKED, AlarmName.VIP_UNSEEN])
def test_an_alarm_ends_with_the_mode_or_the_role_that_it_concerns(own, is_in_effect):
    parts, _, rule = build(GatewayReadiness)
    parts.guardian.is_on = own is AlarmName.TAKEOVER_BLOCKED
    follow(parts, peer="a" if parts.guardian.is_on else "b")
    for alarm in (AlarmName.TAKEOVER_BLOCKED, AlarmName.VIP_UNSEEN):
        parts.out.alarm(alarm, "raised")
    rule.update_alarms(is_in_effect=is_in_effect)
    assert list(parts.out.alarms) == ([own] if is_in_effect else [])


@pytest.mark.parametrize("theirs", [(), (AlarmName.GATEWAY_SILENT,)])
def test_a_node_is_vetoed_after_a_second_in_which_only_its_peer_reaches_a_gateway(theirs):
    parts, _, rule = build(GatewayReadiness)
    parts.out.alarm(AlarmName.GATEWAY_SILENT, "raised")
    for ms, is_vetoed in ((0, False), (999, False), (1000, not theirs), (2000, False)):
        hear(parts, min(ms, 1000), alarms=theirs)
        rule.update_veto(ready(ms))
        assert parts.eligibility.is_vetoed is is_vetoed


# --- the takeover test


def contending():
    parts, probes, rule = build(GatewayTakeover)
    rule.update(READY)
    rule.update(ready(300))
    assert rule.is_running
    return parts, probes, rule


def passes_at(rule, *times_ms):
    return next((ms for ms in times_ms if rule.gateway_answered(ready(ms), ready(ms))), None)


@pytest.mark.parametrize(
    ("me", "priority", "rank"), [("a", 0, 3), ("b", 0, 2), ("b", 1, 4), ("b", 2**40, 2**29 + 2)]
)
def test_the_rank_orders_by_priority_and_then_by_name(me, priority, rank):
    _, _, rule = build(
        GatewayTakeover, me=me, members=members("ab", **{me: {"priority": priority}})
    )
    assert rule.rank == rank


@pytest.mark.parametrize(("hard_ms", "start_ms"), [(600, 300), (2400, 600)])
def test_the_test_starts_when_a_message_is_overdue_by_the_slower_timing(hard_ms, start_ms):
    parts, _, rule = build(GatewayTakeover)
    assert not rule.is_running
    hear(parts, hard_ms=hard_ms)
    rule.update(READY)
    assert [rule.next_ns(ready(ms)) for ms in (0, start_ms)] == [ns(start_ms), None]
    assert not rule.waits_for(READY).text


@pytest.mark.parametrize("obstacle", ["unhealthy", "not off", "no VIP", "reconfigured", "loading"])
def test_a_node_that_could_not_serve_does_not_pass(obstacle):
    parts, _, rule = contending()
    match obstacle:
        case "unhealthy":
            parts.eligibility.is_healthy = False
        case "not off":
            parts.guardian.is_off = False
        case "no VIP":
            parts.ctx.use(replace(parts.ctx.settings, has_vip=False))
        case "reconfigured":
            parts.ctx.use(replace(parts.ctx.settings, two_node="manual"))
        case "loading":
            parts.state.now = State.LOADING
    assert passes_at(rule, 400, 1000, 1650) is None


@pytest.mark.parametrize("is_linked", [True, False])
def test_a_connected_peer_with_other_members_is_not_silent(is_linked):
    parts, _, rule = build(GatewayTakeover)
    hear(parts, digest=OTHER_DIGEST)
    parts.roster.peers["b"].is_linked = is_linked
    rule.update(READY)
    assert rule.is_running is not is_linked


@pytest.mark.parametrize(("second_ms", "passed_ms"), [(1299, 1650), (1300, 2551)])
def test_a_whole_lease_without_an_answer_restarts_the_silence(second_ms, passed_ms):
    _, _, rule = contending()
    assert passes_at(rule, 400, second_ms, 1301, 1649, 1650, 2000, 2550, 2551) == passed_ms


@pytest.mark.parametrize(
    ("sign", "passed_ms"),
    [("VIP", 2150), ("message", 2150), (RANK - 1, 2150), (RANK, 2150), (RANK + 1, 2900)],
)
def test_a_sign_of_the_peer_restarts_the_silence_and_a_higher_rank_delays_it(sign, passed_ms):
    parts, _, rule = contending()
    passes_at(rule, 400)
    match sign:
        case "VIP":
            rule.vip_answered("02:00", ready(500))
        case "message":
            hear(parts, 500)
        case rank:
            rule.contender_seen(rank, ready(500))
    assert passes_at(rule, 500, 900, 1400, 1650, 1750, 2150, 2650, 2900) == passed_ms


@pytest.mark.parametrize(
    ("answered_ms", "ms", "rank"), [(600, 1199, 0), (600, 1200, RANK), (300, 1200, 0)]
)
def test_a_node_contends_only_with_a_gateway_and_without_a_better_rival(answered_ms, ms, rank):
    parts, probes, rule = contending()
    rule.contender_seen(RANK + 1, ready(300))
    probes.answered = ready(answered_ms)
    rule.probe_if_due(ready(ms))
    assert [probe.rank for probe in taken(parts, ProbeGateway)] == [rank]


def test_the_vips_are_probed_throughout_the_silence_and_the_gateway_at_its_end():
    parts, probes, rule = contending()
    asked, ms = {}, 300
    for _ in range(9):
        rule.probe_if_due(ready(ms))
        (probe,) = taken(parts, ProbeGateway)
        asked[ms] = probe.method != ASK_NONE
        if probes.take_answer(probe.rid):
            passes_at(rule, ms)
        ms = (rule.next_ns(ready(ms)) - ns(0)) // MS
        rule.probe_if_due(ready(ms - 1))
        assert not parts.out.drain()
    assert list(asked) == [300, 500, 700, 800, 1000, 1200, 1300, 1500, 1551]
    assert [ms for ms in asked if asked[ms]] == [300, 800, 1300, 1551]


def test_an_unanswered_probe_at_the_end_of_the_silence_is_retried_at_the_usual_rate():
    _, probes, rule = contending()
    passes_at(rule, 400, 1200)
    probes.ask(RANK, ready(1651))
    assert rule.next_ns(ready(1651)) == ns(1731)


def test_the_test_runs_at_once_if_the_mode_takes_effect_after_the_peer_was_lost():
    parts, _, rule = build(GatewayTakeover)
    parts.roster.forget_hellos()
    rule.update(READY)
    assert rule.waits_for(READY).text == "b and the VIP must stay silent for 10.0 s"
    assert passes_at(rule, *range(0, 11_000, 500)) == 10_000


def test_the_status_names_what_the_test_waits_for():
    _, probes, rule = contending()
    assert rule.waits_for(ready(300)).text == "b and the VIP must stay silent for 1.2 s"
    rule.vip_answered("02:00", ready(300))
    assert [rule.waits_for(ready(ms)).vip_answers for ms in (1199, 1200)] == [True, False]
    silence_gateway(probes)
    assert rule.waits_for(ready(300)).text == "no gateway answers"


# --- keeping the vote


class Gateway:
    """Node a, which has heard b and the gateway at 0 ms."""

    def __init__(self, me="a", **changes):
        self.parts = pair_parts("gateway", me, has_vip=True, **changes)
        self.rule = GatewayMode(self.parts)
        self.tick(0, is_answered=True)

    def tick(self, ms, *, is_answered=False):
        self.rule.tick(ready(ms))
        probes = taken(self.parts, ProbeGateway)
        for probe in probes if is_answered else ():
            self.rule.receive(GatewayAnswered(probe.rid), ready(ms))
        return probes

    def take(self, ms=0, source=VoteSource.OPERATOR):
        self.parts.deciding_vote.take_over(source, ready(ms))
        self.tick(ms)
        return self

    def pass_test(self):
        for ms in (700, 1200, 1700, 2000):
            self.tick(ms, is_answered=True)
        assert self.parts.deciding_vote.source is VoteSource.GATEWAY
        return self

    def has_vote(self, ms):
        self.rule.expire(ready(ms))
        return self.parts.deciding_vote.is_held

    def loses_vote_at(self, ms):
        return self.has_vote(ms - 1) and not self.has_vote(ms)


@pytest.mark.parametrize(
    ("source", "ms"),
    [(VoteSource.HANDOVER, 900), (VoteSource.PEER_EXIT, 900), (VoteSource.OPERATOR, 1100)],
)
def test_a_vote_from_the_peer_counts_from_its_previous_message(source, ms):
    assert Gateway().take(200, source).loses_vote_at(ms)


def test_a_vote_whose_support_has_already_expired_is_given_up_at_once():
    assert not Gateway().take(900, VoteSource.HANDOVER).parts.deciding_vote.is_held


@pytest.mark.parametrize("end", ["expired", "passed on", "mode off"])
def test_a_new_vote_does_not_inherit_the_support_of_an_earlier_one(end):
    node = Gateway().take()
    deciding = node.parts.deciding_vote
    if end != "expired":
        deciding.give_up(end)
    deciding.mode = "" if end == "mode off" else "gateway"
    node.tick(900 if end == "expired" else 100)
    deciding.mode = "gateway"
    assert node.take(1000).loses_vote_at(1900)


def test_a_candidate_keeps_the_vote_by_probes_that_carry_its_rank():
    node = Gateway().take()
    assert (node.tick(199), node.rule.next_ns(ready(199))) == ([], ns(200))
    assert node.tick(200) == node.tick(499) == [ProbeGateway(0, ASK_NONE, RANK)]
    assert node.rule.next_ns(ready(499)) == ns(500)
    assert [probe.rid for probe in node.tick(500)] == [ns(500)]
    assert node.rule.next_ns(ready(500)) == ns(580)
    node.tick(580, is_answered=True)
    assert node.loses_vote_at(1480)


def test_a_node_that_gets_the_vote_before_its_first_probe_contends_at_once():
    parts = pair_parts("gateway", has_vip=True)
    parts.deciding_vote.take_over(VoteSource.PEER_EXIT, READY)
    GatewayMode(parts).tick(READY)
    assert taken(parts, ProbeGateway) == [ProbeGateway(0, ASK_NONE, RANK)]


def test_an_ineligible_node_lets_the_vote_expire_although_the_gateway_answers():
    node = Gateway()
    node.parts.eligibility.is_healthy = False
    node.take(2900)
    assert node.rule.next_ns(ready(2900)) == ns(3000)
    assert [probe.rank for probe in node.tick(3000, is_answered=True)] == [0]
    assert node.rule.next_ns(ready(3000)) == ns(3800)
    assert node.loses_vote_at(3800)


def test_a_leader_resigns_with_the_loss_of_the_vote():
    node = Gateway().take()
    lead(node.parts)
    assert node.loses_vote_at(900)
    assert node.parts.last_end[1].code is ReasonCode.LEASE_LOST


def test_a_leader_gives_up_the_vote_when_it_has_stepped_down():
    node = Gateway().take()
    lead(node.parts)
    node.tick(0)
    node.parts.end_without_release(READY)
    assert not node.has_vote(1)


@pytest.mark.parametrize("has_services", [True, False])
def test_a_holder_keeps_contending_only_if_services_may_delay_the_vips(has_services):
    node = Gateway(has_services=has_services).take()
    leadership = lead(node.parts, 10)
    node.tick(10, is_answered=True)
    assert leadership.lease.start.s == ready(10)
    node.parts.guardian.is_on = True
    assert bool(node.tick(300)) is has_services
    assert node.rule.next_ns(ready(300)) == ns(500 if has_services else 510)


def test_a_leader_whose_peer_falls_silent_opens_one_round_for_the_gateway():
    node = Gateway().take()
    leadership = lead(node.parts, 100)
    acknowledge(leadership)
    assert (node.tick(599), node.rule.next_ns(ready(599))) == ([], ns(600))
    for count in (1, 0):
        node.rule.tick(ready(600))
        assert [type(effect) for effect in node.parts.out.drain()] == [OpenRound] * count
    leadership.round_opened(1, 2, ready(601))
    node.tick(601, is_answered=True)
    assert node.loses_vote_at(1501)


def test_nothing_is_probed_without_the_guardian():
    node = Gateway().take()
    node.parts.guardian.lost()
    assert (node.rule.next_ns(READY), node.tick(3000)) == (None, [])


@pytest.mark.parametrize("role", ["candidate", "leader"])
def test_an_answer_for_a_vip_ends_the_election_after_a_takeover(role):
    node = Gateway().pass_test()
    assert [probe.rank for probe in node.tick(2200)] == [RANK | HAS_PASSED]
    if role == "leader":
        lead(node.parts, 2200)
    else:
        node.parts.candidacy.stand(ready(2200))
    node.rule.receive(VipAnswered("02:00", has_vips=True), ready(2200))
    assert node.has_vote(2200)
    node.rule.receive(VipAnswered("02:00", has_vips=False), ready(2200))
    assert not (node.has_vote(2200))
    assert not (node.parts.active)
    assert not (node.parts.candidacy.ballot)


def test_the_frame_of_a_holder_raises_no_split_brain_alarm_on_a_candidate():
    node = Gateway().pass_test()
    node.rule.receive(RivalSeen(7, RANK - 1), ready(2000))
    assert AlarmName.SPLIT_BRAIN not in node.parts.out.alarms


@pytest.mark.parametrize(
    ("me", "rival_rank", "epochs_ahead", "stays"),
    [("a", RANK - 1, 0, True), ("b", RANK, 0, False), ("b", RANK, 1, True)],
)
def test_of_two_holders_the_later_epoch_stays_and_then_the_first_name(
    me, rival_rank, epochs_ahead, stays
):
    node = Gateway(me).take()
    leadership = lead(node.parts)
    node.rule.receive(RivalSeen(leadership.epoch - epochs_ahead, rival_rank), READY)
    assert (bool(node.parts.active), node.has_vote(0)) == (stays, stays)


def test_a_takeover_is_complete_once_the_returned_peer_grants_the_lease():
    node = Gateway().pass_test()
    leadership = lead(node.parts, 2000)
    hear(node.parts, 2100)
    node.tick(2100)
    acknowledge(leadership)
    node.tick(2100)
    node.rule.receive(VipAnswered("02:00", has_vips=False), ready(2100))
    assert node.has_vote(2100)


@pytest.mark.parametrize(
    ("rank", "ms", "is_trusted"), [(2, 999, True), (2, 1000, False), (2 | HAS_PASSED, 999, False)]
)
def test_a_release_is_distrusted_if_its_sender_may_have_taken_over_since(rank, ms, is_trusted):
    node = Gateway()
    hear(node.parts, 100)
    node.tick(100)
    node.rule.receive(ContenderSeen(rank), ready(100))
    node.rule.expire(ready(ms))
    node.parts.deciding_vote.release_received(release(no=GONE_NO), ready(ms))
    assert node.parts.deciding_vote.is_held is is_trusted


def test_another_mode_sets_no_timer():
    node = Gateway()
    node.parts.deciding_vote.mode = "manual"
    assert node.rule.next_ns(READY) is None


def test_a_probe_from_before_the_election_keeps_the_vote_but_starts_no_lease():
    node = Gateway().take()
    (probe,) = node.tick(500)
    leadership = lead(node.parts, 510)
    node.rule.receive(GatewayAnswered(probe.rid), ready(520))
    assert leadership.lease.start is None
    assert node.loses_vote_at(1400)


def test_a_resigning_leader_neither_renews_its_lease_nor_contends():
    node = Gateway().take()
    leadership = lead(node.parts, 10)
    (probe,) = node.tick(10)
    leadership.phase = LeadershipPhase.RESIGNING
    node.rule.receive(GatewayAnswered(probe.rid), ready(20))
    assert (leadership.lease.start, node.tick(600)) == (None, [])


def test_a_resigning_leader_keeps_the_vote_from_its_last_answered_probe():
    node = Gateway().take()
    leadership = lead(node.parts, 10)
    node.tick(10, is_answered=True)
    node.tick(510)
    leadership.round_opened(1, 2, ready(510))
    (probe,) = node.tick(510)
    leadership.phase = LeadershipPhase.RESIGNING
    node.rule.receive(GatewayAnswered(probe.rid), ready(520))
    node.tick(520)
    assert node.loses_vote_at(1410)


def test_a_leader_sends_no_probe_for_the_vote_before_its_first_heartbeat():
    node = Gateway().take()
    node.parts.candidacy.stand(READY)
    node.parts.win(READY)
    assert (node.tick(10), node.rule.next_ns(ready(300))) == ([], ns(900))


def test_a_test_that_starts_long_after_the_last_probe_asks_only_the_gateway_at_first():
    parts, probes, rule = contending()
    for _ in range(ATTEMPTS):
        probes.ask(0, ready(300))
    parts.out.drain()
    rule.probe_if_due(ready(600))
    assert not parts.out.drain()


def test_a_pair_that_has_gained_a_third_member_keeps_no_veto():
    parts, _, rule = build(GatewayReadiness)
    parts.out.alarm(AlarmName.GATEWAY_SILENT, "raised")
    for ms in (0, 1000):
        hear(parts, ms)
        rule.update_veto(ready(ms))
    assert parts.eligibility.is_vetoed

    parts.roster.use(Membership(0, 7, 1, tuple(member.entry for member in members("abc"))))
    hear(parts, 1000)
    rule.update_veto(ready(1000))
    assert not parts.eligibility.is_vetoed
