"""Each condition in the comparison of the instances, one at a time."""

from dataclasses import replace

import pytest

from tests.unit.watchdog.resources.services.rules.guards.support import (
    EARLIER,
    LATER,
    MYSQL,
    PLAIN,
    REDIS,
    UNREAD,
    G,
    at,
    cause,
    choice,
    decided,
    live,
    local,
    primary,
    restarted,
)
from watchdog.resources.services.rules import candidates, decision, phases
from watchdog.resources.services.rules.absence import ABSENT_MS
from watchdog.resources.services.rules.admission import is_emptied
from watchdog.resources.services.rules.blockers import quoted
from watchdog.resources.services.rules.candidates import SETTLE_MS
from watchdog.resources.services.rules.choice import Doubt, Occupied, Vacant
from watchdog.resources.services.rules.former_primary import must_stay_stopped
from watchdog.resources.services.rules.payload import (
    ServiceRecord,
)
from watchdog.resources.services.rules.record import Certainty
from watchdog.resources.services.rules.scores import SCORE_WAIT_MS
from watchdog.resources.services.rules.state import AgentVerdict

EMPTY = at(0, is_empty=True)
ON_B = Occupied("b", {})
COMPARING = local(agent=AgentVerdict(score_wait=quoted("comparing")))


def objection(*instances, plan=MYSQL, **changes):
    return cause(candidates.objection(choice(*instances, plan=plan, **changes), "a"))


def awaited(*instances, **changes):
    """Why the VIPs wait. Every running instance has a score."""
    scored = (x._replace(row=x.row._replace(score=0)) for x in instances)
    found = decided(choice(*scored, **changes))
    return None if found.allows_vips else cause(found.why)


def test_beside_a_primary_only_a_complete_replica_is_a_successor():
    assert not objection(live(), primary(), seat=ON_B)
    assert objection(live(state="stopped"), primary(), seat=ON_B) == "NOT_RUNNING"
    for own in (live(EARLIER), restarted(), live(is_syncing=True)):
        assert objection(own, primary(), seat=ON_B) == "SYNCING"
    assert not objection(restarted(), live(state="promoting"), seat=ON_B)
    assert not candidates.objection(choice(live()), "c")


def test_a_negative_score_forbids_a_promotion_unless_it_is_forced():
    assert objection(live(score=-1)) == "NEGATIVE_SCORE"
    assert not objection(live(score=0))
    assert not objection(live(score=-1, is_forced=True))


def test_a_score_is_needed_only_in_a_failover():
    own, demoted = live(has_scores=True), Vacant(was_demoted=True)
    assert objection(own) == objection(restarted(has_scores=True), seat=demoted) == "NO_SCORE"
    assert not objection(own, seat=demoted)
    assert not objection(own, primary(), seat=ON_B)
    assert not objection(own, unranked="a")
    assert not objection(live(has_scores=True, is_forced=True))
    assert not objection(live(has_scores=True, state="starting"))


def test_better_data_counts_only_if_it_can_be_promoted():
    own = live(score=1, has_scores=True)
    assert objection(own, live(G + 1), age_ms=SCORE_WAIT_MS - 1) == "OLDER_DATA"
    assert not objection(own, live(G + 1), age_ms=SCORE_WAIT_MS)
    assert objection(own, live(G + 1, score=1), age_ms=SCORE_WAIT_MS)
    assert not objection(own, live(G + 1, score=-1))
    assert objection(own, live(G + 1, score=-1, is_forced=True))
    assert objection(own, live(G + 1, score=-1, state="starting"))
    assert not objection(own, live(G + 1), admitted="a")
    assert objection(own, live(G + 1), admitted="")
    assert not objection(live(G, at(9)), live(G + 1, at(8)))


def test_memory_beats_a_disk_unless_it_is_older_than_the_saved_generation():
    assert objection(restarted(G + 1), live())
    assert not objection(restarted(G + 1), live(G - 1))
    assert objection(live(is_syncing=True), live())
    assert not objection(restarted(is_syncing=True), restarted())


def test_positions_are_compared_among_the_live_replicas_of_one_primary():
    own = live(G, at(8))
    assert objection(own, live(G, at(9))) == "OLDER_DATA"
    assert not objection(own, live(EARLIER, at(9)))
    for change in ({"score": -1}, {"state": "stopping"}, {"is_live": False}):
        assert not objection(own, live(G, at(9), **change))
    assert decision._is_compared(choice(own, own), "b")
    for other in (live(), live(G, UNREAD)):
        assert not decision._is_compared(choice(own, other), "b")


def test_a_restarted_mariadb_yields_to_a_replica_with_all_it_has_and_more():
    own, ahead = restarted(G, at(8)), restarted(G, at(9))
    assert objection(own, ahead)
    assert objection(own, live(G - 1, at(9), is_source=True))
    assert not objection(own, ahead, plan=REDIS)
    for change in ({"score": -1}, {"state": "stopping"}, {"is_source": True}, {"generation": 0}):
        assert not objection(own, restarted(sample=at(9), **change))
    for sample in (None, at(8), at(0, received={"0-2": 9})):
        assert not objection(own, restarted(G, sample))
    for other in (restarted(), restarted(G, at(0)), restarted(G, at(8), is_forced=True)):
        assert not objection(other, ahead)


def test_final_scores_that_stand_for_positions_show_which_replica_is_ahead():
    def yields(*instances, **changes):
        return objection(*instances, compares_positions=True, **changes)

    own, ahead = live(score=1), live(score=2)
    assert yields(own, ahead)
    assert yields(live(), ahead)
    assert not objection(own, ahead)
    assert not yields(own, ahead, service=COMPARING)
    assert not yields(own, ahead, admitted="a")
    assert not yields(live(is_forced=True), ahead)
    assert not yields(live(state="starting"), ahead)
    for change in ({"state": "stopping"}, {"is_source": True}, {"generation": EARLIER}):
        assert not yields(own, live(score=2, **change))


def test_an_empty_server_yields_unless_its_clients_or_an_operator_wanted_that():
    filled = restarted(G, at(9))
    assert objection(restarted(G, EMPTY), filled)
    for change in ("is_live", "is_forced", "was_empty"):
        assert not objection(live(G, EMPTY, **{"is_live": False, change: True}), filled)
    assert is_emptied(choice(restarted(0, EMPTY, was_empty=True), filled), "a")
    assert is_emptied(choice(restarted(0, UNREAD, newest=0), filled), "a")
    assert not is_emptied(choice(restarted(G, UNREAD), filled), "a")
    assert not objection(restarted(G, EMPTY), restarted(G, UNREAD))


def test_a_lone_server_counts_as_emptied_if_no_stamp_supports_it():
    assert is_emptied(choice(restarted(G, EMPTY, stamp=0)), "a")
    assert is_emptied(choice(restarted(0), plan=MYSQL), "a")
    assert not is_emptied(choice(restarted(0)), "a")
    for own in (restarted(G, EMPTY), restarted(stamp=0), restarted(0, EMPTY, stamp=0, newest=0)):
        assert not is_emptied(choice(own, plan=MYSQL), "a")


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"admitted": "b"}, "OLDER_DATA"),
        ({"admitted": "b", "doubt": Doubt.GAP}, "POSSIBLY_OLDER_DATA"),
        ({"absent": {"b": 0, "c": 0}}, "HOLDER_ABSENT"),
        ({"absent": {"b": 0, "c": 0}, "record": ServiceRecord(G)}, "NODES_ABSENT"),
        ({"doubt": Doubt.GAP}, "NOT_COMPARABLE"),
        ({}, "DATA_LOST"),
    ],
)
def test_the_operator_learns_why_the_data_is_not_admitted(changes, expected):
    assert awaited(live(G, at(1)), live(G, at(2)), **{"admitted": ""} | changes) == expected


def test_before_the_first_promotion_the_operator_learns_of_other_data():
    own = restarted(0, at(1), newest=0)
    assert awaited(own, restarted(0, at(2)), restarted(0), admitted="") == "EXISTING_DATA"
    assert awaited(own, restarted(0, at(2, tables=1)), admitted="") == "ROWS_NOT_COMPARED"
    assert candidates.objection(choice(own, own, own, admitted="bc"), "a")[2:4] == ("a", "b")


def test_no_timeout_ends_the_wait_for_a_node_that_may_have_a_newer_record():
    def waits(own, certainty, **changes):
        return awaited(own, certainty=certainty, absent={"b": ABSENT_MS}, **changes)

    assert waits(live(), Certainty.UNKNOWN) == "NODES_ABSENT"
    assert waits(live(), Certainty.CERTAIN, unseen="b")
    assert waits(restarted(), Certainty.UNRECORDED, plan=MYSQL)
    assert not waits(restarted(), Certainty.CERTAIN, plan=MYSQL)
    assert not waits(restarted(), Certainty.UNRECORDED)
    assert not waits(live(), Certainty.UNRECORDED, plan=MYSQL)
    assert not waits(live(newest=0), Certainty.UNKNOWN)
    assert not waits(live(is_forced=True), Certainty.UNKNOWN)
    assert not awaited(live(), primary(), certainty=Certainty.UNKNOWN, absent={"c": 0}, seat=ON_B)


def test_a_restarted_instance_waits_a_while_for_nodes_that_may_have_its_last_writes():
    assert awaited(restarted(), absent={"b": 0}) == "NODES_EXPECTED"
    assert not awaited(live(), absent={"b": 0})
    assert not awaited(restarted(newest=0), absent={"b": 0})
    assert not awaited(restarted(), absent={"c": 0})
    assert awaited(restarted(G + 1), absent={"c": 0})
    assert awaited(restarted(), absent={"c": 0}, certainty=Certainty.UNRECORDED)


def test_unproven_data_waits_until_every_server_has_answered():
    for own in (restarted(stamp=0), restarted(G, EMPTY)):
        assert awaited(own, plan=MYSQL, unread="b") == "NO_ANSWER"
        assert not awaited(own, plan=MYSQL)
    for own in (restarted(), live(stamp=0)):
        assert not awaited(own, plan=MYSQL, unread="b")
    assert not awaited(restarted(stamp=0), unread="b")


def test_a_restarted_replica_lets_the_former_primary_start():
    former, starting = restarted(is_source=True), restarted(is_source=True, state="starting")
    assert awaited(restarted(), former) == "PRIMARY_STARTING"
    assert awaited(restarted(), starting, age_ms=SETTLE_MS)
    assert not awaited(restarted(), former, age_ms=SETTLE_MS)
    assert not awaited(former, former)
    assert not awaited(restarted(G + 1), former)
    assert not awaited(live(), live(is_source=True))


def test_a_restarted_replica_waits_a_while_for_the_score_of_one_that_starts():
    own, starting = restarted(has_scores=True), restarted(has_scores=True, state="starting")
    assert awaited(own, starting) == "SCORE_PENDING"
    assert not awaited(own, starting, age_ms=SCORE_WAIT_MS)
    assert not awaited(starting, own)
    assert not awaited(restarted(), starting)
    assert not awaited(restarted(has_scores=True, is_source=True), starting)


def test_a_promotion_needs_final_positions_and_no_backlog():
    assert not decided(choice(live(G, at(1)), live(G, at(1)))).why
    assert decided(choice(restarted(G, at(1, is_final=False)))).why.note == "not read yet"
    assert decided(choice(live(), live(G, at(1, is_known=False, why="down")))).why.note == "down"
    assert not decided(choice(live(G, UNREAD, is_forced=True))).why
    backlog = at(2, applied={})
    assert cause(decided(choice(live(G, backlog), live(G + 1))).why.remedy) == "AWAIT_OR_FORCE"
    assert cause(decided(choice(live(G, backlog))).why) == "BACKLOG"
    assert (
        cause(decided(choice(live(), service=local(MYSQL, phases.Promoting(), backlog))).why)
        != "BACKLOG"
    )
    assert cause(decided(choice(live())).why) != "BACKLOG"


def test_only_a_score_that_is_final_and_recent_attracts_the_service():
    def score_of_b(own, **changes):
        return candidates.preference(choice(own, live(score=7), **changes), "b")[2]

    outdated = Vacant({"b": 7}, was_demoted=True)
    assert score_of_b(restarted(), seat=outdated) == 7
    for seat in (Vacant({"b": 7}), Vacant(was_demoted=True)):
        assert score_of_b(live(), seat=seat) == 7
    for change in ({"seat": outdated}, {"unranked": "b"}, {"service": COMPARING}):
        assert score_of_b(live(), **change) == 0
    assert score_of_b(live(state="starting")) == 0


def test_a_restarted_primary_is_preferred_and_a_lasting_backlog_is_avoided():
    found = choice(
        restarted(is_source=True), live(G, at(2), is_source=True), restarted(G, at(2, applied={}))
    )
    assert [candidates.preference(found, x)[:2] for x in "abc"] == [
        (True, True),
        (False, True),
        (False, True),
    ]
    assert [candidates.preference(found._replace(age_ms=SETTLE_MS), x)[1] for x in "abc"] == [
        True,
        True,
        False,
    ]


def test_a_former_primary_stays_stopped_while_replicas_could_copy_its_old_data():
    def stays(*others, **changes):
        return must_stay_stopped(choice(restarted(is_source=True), *others, **changes))

    assert not stays(restarted(G + 1))
    assert not stays()
    assert stays(has_quorum=False)
    assert stays(unseen="b")
    assert stays(absent={"b": 0})
    assert stays(live(), age_ms=SCORE_WAIT_MS)
    assert stays(live(), compares_positions=True)
    assert not stays(live(), compares_positions=True, age_ms=SCORE_WAIT_MS)
    assert stays(live(state="promoting"), seat=ON_B)
    assert stays(primary(LATER), live(), seat=ON_B)
    assert not stays(primary(LATER), live(LATER), seat=ON_B)
    limit_ms, plan = PLAIN.promote_timeout_ms + 9, replace(PLAIN, notify_timeout_ms=9)
    assert stays(primary(LATER), live(), seat=ON_B, plan=plan, age_ms=limit_ms - 1)
    assert not stays(primary(LATER), live(), seat=ON_B, plan=plan, age_ms=limit_ms)
    for own in (restarted(), restarted(is_source=True, is_forced=True)):
        assert not must_stay_stopped(choice(own, has_quorum=False))


def test_a_record_is_relayed_only_if_no_absent_node_can_have_a_newer_one():
    found = choice(live(), absent={"b": 0})
    assert found.knows_newest_record
    assert not found._replace(unseen="b").knows_newest_record
    assert not found._replace(certainty=Certainty.UNKNOWN).knows_newest_record
    assert choice(live(), certainty=Certainty.UNKNOWN).knows_newest_record
    assert choice(live(newest=0), absent={"b": 0}, unseen="b").knows_newest_record


@pytest.mark.parametrize("state", ["unknown", "stopped", "starting"])
def test_a_record_that_may_be_shortened_waits_for_the_gtid_of_a_starting_server(state):
    record = ServiceRecord(G, 1, G, "a")
    found = choice(restarted(), restarted(state=state), record=record, age_ms=ABSENT_MS - 1)
    assert not found.is_sole_holder
    assert not found._replace(age_ms=ABSENT_MS).is_sole_holder
    assert found._replace(record=record._replace(is_alone=True)).is_sole_holder


def test_only_a_certain_record_without_replicas_spares_the_comparison_of_gtids():
    alone = ServiceRecord(G, 1, G, "a", is_alone=True)
    assert choice(live(), record=alone).is_sole_holder
    assert not choice(live(), record=alone._replace(is_alone=False)).is_sole_holder
    for change in ({"primary": "b"}, {"replicas": ("b",)}, {"serial": 0}):
        assert not choice(live(), record=alone._replace(**change)).is_sole_holder
    for change in ({"certainty": Certainty.UNRECORDED}, {"admitted": ""}):
        assert not choice(live(), record=alone, **change).is_sole_holder


def test_the_primary_and_the_best_data_that_is_left_keep_the_lead():
    assert not objection(primary(), seat=Occupied("a", {}))
    assert not objection(live(), admitted="")


@pytest.mark.parametrize(
    ("has_match", "admitted", "expected"),
    [(True, "", "POSSIBLY_OLDER_DATA"), (False, "", "OLDER_DATA"), (True, "ab", "OLDER_DATA")],
)
def test_data_that_cannot_be_compared_is_not_called_older(has_match, admitted, expected):
    found = choice(
        restarted(), live(), doubt=Doubt.GAP if has_match else Doubt.NO_MATCH, admitted={*admitted}
    )
    assert cause(candidates.objection(found, "a")) == expected


def test_an_operator_is_asked_only_if_waiting_cannot_help():
    def hold(*instances, admitted="", **changes):
        return decision.hold(choice(*instances, admitted=admitted, doubt=Doubt.GAP, **changes))

    why = hold(restarted(), live())
    assert (cause(why), why.remedy.node) == ("NOT_COMPARABLE", "b")
    assert not hold(restarted(state="starting"), live())
    assert not hold(restarted(), live(), admitted="b")
    assert not hold(restarted(), primary(), seat=ON_B)
    assert not hold(restarted(), absent={"b": ABSENT_MS})
    unread_rows = restarted(0, at(2, tables=1), newest=0)
    assert not hold(unread_rows, unread_rows)
