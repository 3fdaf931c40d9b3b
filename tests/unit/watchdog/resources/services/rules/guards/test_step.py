"""What one step of the promotion rules concludes from the peers' reports."""

from dataclasses import replace

import pytest

from tests.unit.watchdog.resources.services.rules.guards.support import (
    MYSQL,
    NOW,
    PLAIN,
    RECORD,
    REDIS,
    UNREAD,
    G,
    at,
    cause,
    choice,
    election,
    live,
    local,
    peer,
    primary,
    restarted,
)
from tests.unit.watchdog.resources.services.rules.guards.test_takeover_deadline import (
    DEADLINE_MS,
    FENCING,
    PAIR,
)
from watchdog.child.resource_api import PeerFence
from watchdog.resources.services.rules import phases, promotion
from watchdog.resources.services.rules.blockers import Cause
from watchdog.resources.services.rules.candidates import SETTLE_MS
from watchdog.resources.services.rules.choice import Doubt
from watchdog.resources.services.rules.evidence import LAG_MAX_MS
from watchdog.resources.services.rules.payload import (
    RecordCopy,
    RunnerPeer,
    ServiceRow,
    ServicesPayload,
)
from watchdog.resources.services.rules.rank import STALL_MS
from watchdog.resources.services.rules.record import Certainty
from watchdog.resources.services.rules.recorder import (
    Claiming,
    Following,
    Relaying,
)
from watchdog.resources.services.rules.state import AgentVerdict

DRBD = replace(MYSQL, name="disk", target="/drbd")
STOPPED = local(phase=phases.Stopped())


def stepped(state, *peers, service=None, now=NOW, wanted=("db",), **changes):
    view = election(*peers, **changes)
    return promotion.step(state, promotion.Observed({"db": service or local()}, wanted, view, now))


def first(own, *peers, last=RECORD, **changes):
    stored = ServicesPayload(ranks={"db": own.rank}, records={"db": RecordCopy(last)})
    return stepped(promotion.restored("a", stored), *peers, **changes)


def seen(*arguments, **changes):
    return first(*arguments, **changes).choices["db"]


def sending(other, **changes):
    return other._replace(payload=other.payload._replace(**changes))


@pytest.mark.parametrize(("plan", "admitted"), [(PLAIN, ""), (REDIS, "ab")])
def test_only_a_known_server_may_replace_a_primary_that_has_just_lost_it(plan, admitted):
    last = RECORD._replace(replicas=())
    crashed = peer("b", restarted(state="stopped", saved=G - 1, is_source=True), last)
    found = seen(live(G - 1, saved=G - 1), crashed, last=last, service=local(plan))
    assert (found.doubt is not Doubt.NO_MATCH, found.admitted) == (True, {*admitted})


def test_waiting_time_counts_only_with_a_quorum_and_while_nothing_changes():
    def waited(*peers, **changes):
        found = stepped(first(live()), *peers, now=NOW + 7, **changes)
        return found.choices["db"].age_ms, found.absent

    assert seen(live(), peer("c")).age_ms == 0
    assert waited(RunnerPeer("b", None), RunnerPeer("c", None, is_witness=True)) == (7, {"b": 7})
    assert waited() == (0, {"b": 0, "c": 0})
    assert waited(peer("c"), wanted=()) == (0, {"b": 7})
    assert waited(peer("b", primary()), coordinator="b") == (0, {"c": 7})


def test_a_pair_node_that_may_have_missed_writes_does_not_take_over():
    def objects(own, last=RECORD, **changes):
        state = first(own, peer("b", live(), last), last=last, pair_peer="b")
        assert not state.takeover_objection
        return stepped(state, pair_peer="b", **changes).takeover_objection

    assert not objects(live())
    assert objects(live(G - 1))
    assert objects(live(), was_away=True)
    assert objects(live(), has_stalled=True)
    assert not objects(live(), RECORD._replace(primary="a"), has_stalled=True)
    assert not objects(live(is_forced=True), was_away=True)


def test_without_a_quorum_of_copies_only_a_pair_or_the_primary_of_this_epoch_is_certain():
    for change in ({"pair_peer": "b"}, {"epoch": 2}):
        assert seen(live(), **change).certainty is Certainty.CERTAIN
    for epoch in (0, 3):
        assert seen(live(), epoch=epoch).certainty is Certainty.UNKNOWN
    assert seen(live(), peer("b", live(), None)).certainty is Certainty.CERTAIN


def test_a_primary_with_a_gap_narrows_the_choice_with_any_agent():
    def admitted(plan, last=RECORD):
        former = peer("b", restarted(state="stopped"), last, has_gap=True)
        return "".join(sorted(seen(live(), former, service=local(plan), last=last).admitted))

    assert [admitted(x) for x in (MYSQL, REDIS, PLAIN)] == ["b", "", ""]
    assert admitted(PLAIN, RECORD._replace(replicas=("a", "c"))) == ""
    assert admitted(REDIS, RECORD._replace(serial=0)) == "ab"
    assert admitted(MYSQL, RECORD._replace(generation=G + 1, replicas=())) == ""
    assert seen(live(), peer("b", live()), service=local(MYSQL)).admitted == {"a", "b"}


def test_outdated_data_is_not_admitted_even_after_a_released_version():
    own, witness, inferred = restarted(G - 1), peer("c", record=None), RECORD._replace(serial=0)
    other = peer("b", own, None)
    assert not seen(own, other, witness).admitted
    assert not seen(own, other, witness, last=inferred).admitted
    assert not seen(own, sending(other, ranks={}), witness).admitted
    assert not seen(own, other, last=inferred).admitted
    assert not seen(own, other, witness, last=inferred, service=local(MYSQL)).admitted


def test_a_server_is_unread_if_it_is_absent_or_reports_that_it_does_not_answer():
    assert seen(live(), peer("b", live(G, UNREAD))).unread == ["b", "c"]
    for sample in (None, at(1)):
        assert not seen(live(), peer("b", live(G, sample)), peer("c")).unread


def test_only_an_instance_under_a_lease_counts_as_the_primary():
    stray = local(phase=phases.Promoted())
    assert not seen(live(), service=stray, coordinator="a").promoted
    assert seen(live(), service=stray._replace(epoch=3)).promoted == "a"
    assert not seen(live(), service=local(phase=phases.Demoting(), epoch=3)).promoted


def test_a_planned_demotion_is_remembered_after_that_node_has_left():
    assert stepped(first(live(), peer("b", live(is_source=True)))).choices["db"].was_demoted
    for other in (live(), restarted(is_source=True), live(is_source=True, state="unknown")):
        assert not seen(live(), peer("b", other)).was_demoted


def test_a_replica_remembers_the_last_position_of_its_primary_until_it_stops():
    state = first(live(), peer("b", primary(G, at(9))), coordinator="b")
    state = stepped(stepped(state, peer("b", primary(G, UNREAD)), coordinator="b"))
    assert state.choices["db"].source_position == at(9).received
    assert not stepped(state, service=STOPPED).choices["db"].source_position


def test_a_node_with_older_data_gives_way_but_not_for_long_to_one_that_is_ineligible():
    better = peer("b", live(G + 1))
    drained = better._replace(is_eligible=False)
    state = first(live(), drained)
    assert cause(state.ineligible) == "OLDER_DATA"
    assert stepped(state, better, epoch=3).ineligible
    assert not stepped(state, drained, epoch=3).ineligible
    assert not stepped(state, drained, now=NOW + SETTLE_MS).ineligible
    assert not stepped(state, peer("b", live(G + 1, state="starting")), epoch=3).ineligible
    assert not first(live(), service=local(agent=AgentVerdict(-1))).ineligible
    assert first(restarted(), peer("b", primary()), coordinator="b").ineligible


def test_a_higher_score_attracts_the_service_only_to_a_healthy_node():
    def defers(other, **changes):
        service = local(MYSQL, sample=at(9), agent=AgentVerdict(1))
        return cause(first(live(**changes), other, service=service).ineligible)

    best = peer("b", live(G, at(9), score=2))
    assert defers(best) == "PEER_SCORES_HIGHER"
    assert not defers(best, is_forced=True)
    assert not defers(sending(best, is_barred=True))
    assert not defers(sending(best, failed={"db": ""}))
    assert not defers(best._replace(is_called_dead=True))
    assert defers(sending(best, replication={})._replace(is_called_dead=True))


def test_a_successor_is_named_only_if_it_is_ready_and_has_the_single_highest_score():
    def successor(other, eligible="bc", **changes):
        return first(live(), peer("b", live(score=1)), peer("c", other), **changes).successor(
            eligible
        )

    assert [successor(live(score=x)) for x in (0, 1, 2)] == ["b", "", "c"]
    assert successor(live(G - 1, score=2)) == successor(None) == "b"
    assert not successor(None, "b", wanted=())


def test_a_forced_promotion_of_redis_names_the_local_write_that_it_waits_for():
    view = election(epoch=3)
    state = first(live(), peer("b", live()), epoch=3, service=local(REDIS))
    for event in (promotion.Claimed("db", view), promotion.Forced("db", 3)):
        state = promotion.step(state, event)
    assert state.awaited_write("db", view, ()) is Cause.MARK_NOT_STORED


def test_a_claim_lasts_while_its_epoch_and_its_instance_do():
    other, view = peer("b", live()), election(epoch=3)
    state = promotion.step(first(live(), other, epoch=3), promotion.Claimed("db", view))
    assert state.awaited_write("db", view, ()) is Cause.CLAIM_NOT_STORED
    assert promotion.step(state, promotion.Forced("db", 3)).awaited_write("db", view, ()) is None

    def phase(*peers, epoch=3, **changes):
        return stepped(state, *peers, epoch=epoch, **changes).recorders["db"].phase

    assert phase(other) == Claiming(3)
    assert phase(other, epoch=4) == phase(other, service=STOPPED) == Relaying()
    assert phase(other, epoch=0) == phase(epoch=4) == Following()


@pytest.mark.parametrize(("generation", "epoch", "error"), [(G, 0, "lease"), (G - 1, 3, "record")])
def test_a_claim_needs_the_lease_and_admitted_data(generation, epoch, error):
    with pytest.raises(AssertionError, match=error):
        promotion.step(first(live(generation)), promotion.Claimed("db", election(epoch=epoch)))


def test_only_the_primary_of_an_epoch_has_promoted_in_it():
    assert [first(primary()).has_promoted(epoch) for epoch in (2, 3)] == [True, False]
    assert not first(live()).has_promoted(2)


def test_a_new_service_inherits_a_rank_only_from_one_that_it_replaces():
    def generation(*others, **changes):
        services = {x.name: local(x) for x in (replace(PLAIN, name="new", **changes), *others)}
        event = promotion.Observed(services, services, election(), NOW)
        return promotion.step(first(live()), event).ranks["new"].generation

    assert generation() == generation(MYSQL) == G
    assert generation(PLAIN) == generation(target="/other") == 0


def test_one_of_several_services_is_enough_to_hold_back_a_node():
    ready, late = choice(live(), live()), choice(live(), live(state="starting"), service=STOPPED)
    state = first(live())._replace(choices={"db": ready, "cache": late})
    assert state.is_starting
    assert not state.is_ready("b")
    assert state._replace(choices={"db": ready, "cache": choice(live(score=-1))}).objection("a")


def test_the_step_refuses_a_claim_beside_the_local_primary():
    state = first(primary(), peer("c"), service=local(phase=phases.Promoted(), epoch=2), epoch=2)
    with pytest.raises(AssertionError, match="illegal transition"):
        promotion.step(state, promotion.Claimed("db", election(epoch=2)))


def test_a_primary_sends_pulses_and_does_not_believe_a_replica_that_lags():
    service, replica = local(MYSQL, phases.Promoted(), at(9), epoch=2), peer("b", live(G, at(1)))
    state = first(primary(), replica, service=service)
    for now in range(NOW, NOW + LAG_MAX_MS + 1, STALL_MS):
        state = stepped(state, replica, service=service, now=now)
    assert state.choices["db"].instances["b"].rank.is_syncing
    assert state.recorders["db"].copy.pulse
    assert not first(live()).recorders["db"].copy.pulse


def with_cache(state, service, **changes):
    """Adds a second service. The node `b` has the higher score of `db`."""
    other = peer("b", live(G, at(9), score=2))._replace(**changes)
    other = sending(other, rows={**other.payload.rows, "cache": ServiceRow("running")})
    other = sending(other, ranks={**other.payload.ranks, "cache": live().rank})
    services = {
        "db": local(MYSQL, sample=at(9), agent=AgentVerdict(1)),
        "cache": service._replace(plan=replace(PLAIN, name="cache")),
    }
    return promotion.step(
        state, promotion.Observed(services, services, election(other, was_away=True), NOW)
    )


def test_one_promoted_service_keeps_the_others_on_its_node():
    state = promotion.restored(
        "a", ServicesPayload(ranks={"db": live().rank, "cache": primary().rank})
    )
    assert with_cache(state, local(), is_called_dead=True).ineligible
    for _ in range(2):
        state = with_cache(state, local(phase=phases.Promoting(), epoch=2))
    assert not state.ineligible
    assert state.contact.is_current
    assert state.has_promoted(2)


def test_a_successor_with_a_score_is_preferred_to_one_without():
    found = choice(primary(), live(), live(score=1))
    assert first(live())._replace(choices={"db": found}).successor("bc") == "c"


def test_a_peer_of_version_0_2_0_is_complete_only_if_it_has_run_beside_a_primary():
    old = sending(peer("c", live(), None), ranks={})
    for other, is_live in ((primary(), True), (live(), False)):
        state = stepped(first(live(), peer("b", other), old, coordinator="b"), old)
        assert state.choices["db"].instances["c"].rank.is_live == is_live


@pytest.mark.parametrize(
    ("sample", "is_saved"), [(at(1), False), (UNREAD, True)], ids=["it logs", "the mark is stored"]
)
def test_a_forced_promotion_of_redis_proceeds_once_a_crash_would_be_noticed(sample, is_saved):
    view = election(epoch=3)
    state = first(live(), peer("b", live()), epoch=3, service=local(REDIS, sample=sample))
    for event in (promotion.Claimed("db", view), promotion.Forced("db", 3)):
        state = promotion.step(state, event)
    if is_saved:
        claim = RecordCopy(state.recorders["db"].wanted)
        state = promotion.step(state, promotion.Saved({"db": claim}))
    assert state.awaited_write("db", view, ()) is None


@pytest.mark.parametrize(
    ("plans", "attempt", "after_ms", "expected"),
    [
        pytest.param([DRBD], 2, DEADLINE_MS, True, id="a retry with DRBD"),
        pytest.param([DRBD, PLAIN], 2, DEADLINE_MS, False, id="a retry with another service too"),
        pytest.param([], 2, DEADLINE_MS, False, id="a retry before a reload adds a service"),
        pytest.param([PLAIN], 1, DEADLINE_MS + 1, True, id="slow, without DRBD"),
        pytest.param([DRBD, PLAIN], 1, DEADLINE_MS + 1, False, id="slow, with DRBD"),
    ],
)
def test_a_late_power_off_permits_a_takeover_only_if_it_does_for_every_service(
    plans, attempt, after_ms, expected
):
    services = {x.name: local(x) for x in plans}
    view = PAIR._replace(peer_fence=PeerFence(attempt, "off"))
    state = promotion.restored("a", ServicesPayload())._replace(contact=FENCING)
    state = promotion.step(state, promotion.Observed(services, services, view, NOW + after_ms))
    assert state.contact.is_current == expected
