"""A built-in agent sets no score, and no node waits for one beside it."""

from dataclasses import replace

import pytest

from tests.unit.watchdog.resources.services.rules.guards.support import (
    EARLIER,
    MYSQL,
    REDIS,
    UNREAD,
    G,
    at,
    cause,
    choice,
    decided,
    live,
    local,
    peer,
    restarted,
)
from tests.unit.watchdog.resources.services.rules.guards.test_step import first, sending
from watchdog.resources.services.rules.blockers import quoted
from watchdog.resources.services.rules.confirmed_commits import loss, must_skip_gtids, wait
from watchdog.resources.services.rules.decision import Verdict
from watchdog.resources.services.rules.former_primary import must_stay_stopped
from watchdog.resources.services.rules.payload import ServiceRecord, ServicesPayload, read
from watchdog.resources.services.rules.record import Certainty
from watchdog.resources.services.rules.state import AgentVerdict


@pytest.mark.parametrize("engine", ["redis", "mariadb"])
def test_a_builtin_instance_is_promoted_beside_an_equal_one_with_a_score(engine):
    service = local(replace(REDIS, kind="builtin", target=engine), sample=at(9))
    state = first(live(has_scores=True), peer("b", live(G, at(9), score=100)), service=service)
    assert state.decisions["db"].verdict is Verdict.PROMOTE


@pytest.mark.parametrize(("position", "verdict"), [(9, Verdict.PROMOTE), (10, Verdict.YIELD)])
def test_an_ocf_instance_judges_a_builtin_peer_by_its_position(position, verdict):
    service = local(MYSQL, sample=at(9), agent=AgentVerdict(1, quoted("waiting for GTIDs")))
    other = peer("b", live(G, at(position)))
    assert first(live(), other, service=service, epoch=3).decisions["db"].verdict is Verdict.WAIT
    other = sending(other, builtin=read(ServicesPayload(builtin=("db",)).text).builtin)
    assert first(live(), other, service=service, epoch=3).decisions["db"].verdict is verdict


def test_one_builtin_peer_is_enough_to_ignore_all_scores():
    builtin = sending(peer("b", live()), builtin=("db",))
    state = first(live(), builtin, peer("c", live(score=100)), service=local(MYSQL))
    assert state.choices["db"].ignores_scores


def test_mariadb_keeps_a_commit_that_only_a_restarted_replica_has_confirmed():
    def why(other, plan=MYSQL):
        return cause(decided(choice(live(G, at(8)), other, plan=plan, ignores_scores=True)).why)

    assert why(restarted(G, UNREAD, "starting")) == why(restarted(G, UNREAD)) == "POSITION_PENDING"
    assert why(restarted(G, at(9))) == "OLDER_DATA"
    assert not why(restarted(G, at(8)))
    assert not why(restarted(EARLIER, at(9)))
    assert not why(restarted(G, UNREAD, "stopped"))
    assert not why(restarted(G, UNREAD, "starting", is_source=True))
    assert not why(restarted(G, UNREAD, "starting"), REDIS)


def mariadb(*instances, primary="b", replicas=None, absent=""):
    if replicas is None:
        replicas = "ac" if len(instances) > 2 or "c" in absent else "a"
    plan = replace(MYSQL, kind="builtin", target="mariadb")
    record = ServiceRecord(G, 1, G, primary, tuple(replicas))
    found = choice(*instances, plan=plan, ignores_scores=True, record=record)
    return found._replace(age_ms=60_000, absent=dict.fromkeys(absent, 60_000))


def test_a_replica_that_has_lost_its_relay_log_does_not_replace_the_restarted_primary():
    def why(own, position, generation=G):
        return cause(decided(mariadb(own, restarted(generation, position, is_source=True))).why)

    assert why(restarted(G, at(5)), at(9)) == "OLDER_DATA"
    assert why(restarted(G, at(5)), UNREAD) == "POSITION_PENDING"
    assert not why(restarted(G, at(9)), at(9))
    assert why(restarted(G, at(5)), at(9), EARLIER) == "RELAY_LOG_LOST"
    assert not why(restarted(G, at(5), ended=G, end=5), at(9), EARLIER)
    assert not why(live(G, at(5)), at(9))


def test_a_restarted_replica_does_not_wait_for_a_primary_of_an_earlier_promotion():
    def why(generation):
        found = mariadb(restarted(G, at(5)), restarted(generation, at(9), is_source=True))
        return cause(wait(found._replace(record=ServiceRecord(generation, 1, 0, "b", ("a",)))))

    assert why(G) == "OLDER_DATA"
    assert not why(EARLIER)


@pytest.mark.parametrize(
    ("facts", "removed", "awaited"),
    [
        ({"primary": "x", "replicas": "a", "absent": "c"}, "", "c"),
        ({"replicas": "ax", "absent": "b"}, "", "x"),
        ({"replicas": "a", "absent": "b"}, "x", "x"),
        ({"replicas": "a*", "absent": "b"}, "", None),
        ({"primary": "", "replicas": "", "absent": "c"}, "", None),
    ],
    ids=["primary", "listed replica", "unlisted replica", "shortened record", "no primary yet"],
)
def test_removing_a_server_does_not_end_the_wait_for_its_commits(facts, removed, awaited):
    why = wait(mariadb(live(G, at(8)), **facts)._replace(removed=dict.fromkeys(removed, 0)))
    assert (why and why.node) == awaited


def test_a_primary_that_has_returned_empty_does_not_stand_in_for_an_absent_replica():
    def why(sample):
        former = restarted(G, sample, is_source=True)
        return cause(wait(mariadb(live(G, at(8)), former, absent="c")))

    assert why(at(0, is_empty=True)) == "NODES_ABSENT"
    assert not why(at(8))


def test_mariadb_needs_the_position_of_the_primary_or_of_all_other_servers():
    def why(*others, **facts):
        return cause(decided(mariadb(live(G, at(8)), *others, **facts)).why)

    crashed = restarted(G, UNREAD, "stopped", is_source=True)
    assert why(crashed, absent="c") == why(absent="bc") == "NODES_ABSENT"
    assert why(crashed, restarted(G, UNREAD, "stopped")) == "NODES_ABSENT"
    assert not why(crashed, live(G, at(8)))
    assert why(crashed, absent="c", replicas="a") == "NODES_ABSENT"
    assert why(crashed, restarted(G - 1, at(5)), replicas="a") == "RELAY_LOG_LOST"
    assert why(crashed, live(EARLIER, at(9), is_syncing=True), replicas="a") == "OLDER_DATA"
    assert why(restarted(0, at(3)), absent="c") == "NODES_ABSENT"
    assert not why(restarted(0, at(3)), live(G, at(8)))
    assert not why(live(G, at(8), is_source=True), absent="c")


def test_the_position_of_a_demoted_primary_counts_until_the_next_claim():
    def why(generation, last, **changes):
        found = mariadb(live(G, at(8)), absent="bc")
        data = found.data._replace(demotion=(generation, at(last).received))
        return cause(wait(found._replace(data=data, record=found.record._replace(**changes))))

    assert not why(G, 8)
    assert why(G, 9) == why(G - 1, 8) == why(G, 8, serial=0) == "NODES_ABSENT"


def test_an_errant_replica_may_be_the_only_one_that_has_confirmed_a_commit():
    def why(confirmed):
        errant = restarted(0, at(confirmed, applied={"0-1": confirmed, "7-2": 1}), ended=G)
        return cause(decided(mariadb(live(G, at(8)), errant, primary="c", absent="c")).why)

    assert why(9) == "NODES_ABSENT"
    assert not why(8)


def test_a_crashed_primary_starts_if_the_replicas_need_its_position():
    instances = restarted(G, UNREAD, "stopped", is_source=True), live(G, at(8))
    assert must_stay_stopped(mariadb(*instances, primary="a", replicas="b"))
    assert not must_stay_stopped(mariadb(*instances, primary="a", replicas="bc", absent="c"))


def test_a_restarted_primary_skips_the_gtids_that_another_server_may_have():
    own = restarted(G, at(8), is_source=True, stamp=5)
    assert must_skip_gtids(mariadb(own, absent="b"))
    assert must_skip_gtids(mariadb(own, restarted(G, UNREAD, "stopped")))
    assert must_skip_gtids(mariadb(own, live(G, at(9))))
    assert must_skip_gtids(mariadb(live(G, at(8)), own, absent="c"))
    assert not must_skip_gtids(mariadb(live(G, at(8)), own))
    assert not must_skip_gtids(mariadb(own, live(G, at(8))))
    assert not must_skip_gtids(mariadb(restarted(G, at(8), stamp=5), absent="b"))
    assert not must_skip_gtids(mariadb(live(G, at(8), is_source=True, stamp=5), absent="b"))


def test_the_gtids_are_also_skipped_with_the_semi_synchronous_ocf_agent():
    instances = restarted(G, at(8), is_source=True), live(G, at(9))
    assert must_skip_gtids(choice(*instances, plan=replace(MYSQL, target="/mariadb")))
    assert not must_skip_gtids(choice(*instances, plan=MYSQL))


def test_a_restarted_replica_replaces_a_lost_primary_only_if_it_had_applied_everything():
    def why(ended, end=8):
        return cause(decided(mariadb(restarted(G, at(8), ended=ended, end=end), absent="b")).why)

    assert why(0) == why(G - 1) == why(G, end=9) == "RELAY_LOG_LOST"
    assert not why(G)


def test_skipped_gtids_and_unconfirmed_commits_are_not_reported_as_a_certain_loss():
    def text(written, received=8):
        own = live(G, at(8, received={"0-1": received}))
        return loss(mariadb(own)._replace(source_position={"0-1": written}))

    assert text(8) == text(100_009) == text(200_010) == ""
    assert text(9).endswith("but may not have acknowledged")
    assert text(9, received=9).endswith("1 transaction that the old primary wrote")
    assert text(100_010).endswith("100,002 GTIDs that the old primary wrote or skipped")


@pytest.mark.parametrize("claimant", ["a", "c"])
def test_the_first_promotion_goes_ahead_even_if_another_claimant_has_failed(claimant):
    new = restarted(0, at(0, is_empty=True), newest=0, saved=0, stamp=0)
    claim = ServiceRecord(G, 1, 0, claimant, ("a", "b"), is_claim=True)
    assert not decided(mariadb(new, new, absent="c")._replace(record=claim)).why


def test_the_noted_domains_reach_the_peers():
    sent = ServicesPayload(ranks={"db": live(recovered=G, domains={"7": 3}).rank})
    assert read(sent.text).ranks == sent.ranks
    assert read(sent.text.replace('"7":3', '"7":"3"')) is None


@pytest.mark.parametrize(
    ("certainty", "why"), [(Certainty.UNKNOWN, "NODES_ABSENT"), (Certainty.CERTAIN, None)]
)
def test_a_removed_primary_is_awaited_if_it_may_have_served_unnoticed(certainty, why):
    found = choice(live(G, at(8)), plan=REDIS, ignores_scores=True, certainty=certainty)
    assert cause(decided(found._replace(age_ms=60_000)).why) == why
    assert found.knows_newest_record, "or the primary could not be added again"
