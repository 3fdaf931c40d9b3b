"""What `quorumdog takeover` and `quorumdog rejoin` refuse, and which loss they announce."""

import pytest

from tests.unit.watchdog.resources.postgresql.rules.machine.situations import (
    CRASHED,
    POSITION,
    PRIMARY,
    RECORD,
    STANDBY,
    cases,
    leader,
    standby,
    vary,
)
from watchdog.resources.postgresql.rules.machine import (
    commands,
)
from watchdog.resources.postgresql.rules.machine.events import Consent
from watchdog.resources.postgresql.rules.machine.pair_proof import PeerRecord
from watchdog.resources.postgresql.rules.machine.view import (
    Blocker,
)
from watchdog.resources.postgresql.rules.payload import (
    KeeperPayload,
)
from watchdog.resources.postgresql.rules.server import (
    HUNG_MS,
    WalExtent,
)

EXTENT = WalExtent(7, 2, 100)
FORM = "also needs `quorumdog form --without"
HELD = standby(
    server=PRIMARY,
    hold={"provenance": {"restored_in": 5}},
    a={"extent": EXTENT},
    c={"extent": EXTENT},
)
HELD_ALONE = vary(HELD, a=None, c=None, coordinator=None)
HELD_IN_PAIR = vary(HELD_ALONE, two_node="manual", pair_peer="a")
CONTESTED = standby(server=PRIMARY, is_automatic=False)
STRANDED = standby(
    a=None,
    c=None,
    coordinator=None,
    two_node="manual",
    pair_peer="a",
    reached=POSITION + 50,
    peer_record=PeerRecord.UNKNOWN,
)
"""The standby of a pair, which has no promise from its unreachable primary."""
DEMOTED = vary(STRANDED, record={"node": "b"})


@cases(
    ("state", "why"),
    failover_off=(vary(STRANDED, is_automatic=False), 'only with failover = "auto"'),
    the_primary=(leader(), "already a primary"),
    a_stopped_server=(vary(STRANDED, server=CRASHED), "not a standby"),
    a_new_cluster=(vary(STRANDED, record=None), "no primary yet"),
    a_failover_is_under_way=(standby(a=None, coordinator="c"), "c leads"),
    the_primary_still_runs=(standby(coordinator=None), "a leads"),
    a_failover_will_follow=(standby(a=None, coordinator=None), "already eligible"),
    restored_in_recovery=(vary(HELD, server=STANDBY), "has not finished"),
    restored_paused=(vary(HELD, paused=True), "paused"),
    restored_no_quorum=(HELD_ALONE, "too few nodes"),
    restored_drained=(vary(HELD, eligible=False), "another reason"),
    restored_an_old_peer=(vary(HELD, c={"extent": None}), "c has not reported its data"),
    a_primary_with_failover_off=(vary(HELD, a={"is_manual": True}), "stop it first"),
    a_primary_of_an_old_version=(CONTESTED, "stop it first"),
)
def test_a_takeover_is_refused_with_its_reason(state, why):
    reply = commands.take_over(state)
    assert isinstance(reply, Blocker)
    assert why in reply.text


@cases(
    ("state", "ending"),
    a_known_lag=(vary(STRANDED, vote_source="operator"), "at least 50 bytes of WAL"),
    an_unknown_lag=(
        vary(STRANDED, vote_source="operator", reached=0),
        "an unknown number of commits",
    ),
    no_deciding_vote=(STRANDED, f"{FORM} a`"),
    the_primary_was_restored=(
        vary(STRANDED, restored=RECORD),
        "on a; this standby may lack at least 50 bytes of WAL",
    ),
    this_was_the_primary=(
        vary(
            DEMOTED, is_stopped=True, a=KeeperPayload(DEMOTED.view.stored.record, is_restored=True)
        ),
        "`quorumdog rejoin` on a",
    ),
)
def test_a_standby_is_offered_with_what_it_lacks(state, ending):
    offer = commands.take_over(state)
    assert offer.consent is Consent.PROMOTE_STANDBY
    assert offer.text.endswith(ending)


@cases(
    ("state", "writer"),
    the_last_primary=(STRANDED, "a"),
    the_peer_may_have_been_promoted=(DEMOTED, "a"),
    a_removed_member=(vary(STRANDED, record={"node": "c"}), "c"),
    no_pair=(vary(DEMOTED, two_node="", pair_peer="", disk={"stalled_ms": HUNG_MS}), "b"),
)
def test_the_offer_names_the_node_whose_commits_are_at_risk(state, writer):
    assert commands.take_over(state).text.startswith(f"what {writer} has written")


def test_the_primary_of_a_pair_can_lead_without_news_of_its_peer():
    offer = commands.take_over(vary(DEMOTED, server=PRIMARY))
    assert offer.consent is Consent.LEAD_WITHOUT_PEER
    assert "every commit, if it was promoted" in offer.text


@cases(
    ("state", "losers"),
    all_other_servers=(vary(HELD, server=CRASHED, c=None), ["a", "c"]),
    failover_off_no_witness=(vary(CONTESTED, a={"answered": None}, c={"is_manual": True}), ["c"]),
)
def test_a_declaration_lists_the_servers_that_lose_data(state, losers):
    offer = commands.take_over(state)
    assert offer.consent is Consent.KEEP_RESTORED
    assert [line.split()[0] for line in offer.text.splitlines() if " loses " in line] == losers


def test_a_declaration_warns_if_it_stops_the_coordinators_primary():
    assert "the primary on a is stopped first" in commands.take_over(HELD).text
    assert "stopped" not in commands.take_over(vary(HELD, a={"answered": None})).text
    assert "stopped" not in commands.take_over(vary(HELD, coordinator=None)).text


@cases(
    ("state", "needs_vote"),
    alone=(HELD_IN_PAIR, True),
    it_has_the_vote=(vary(HELD_IN_PAIR, vote_source="operator"), False),
    the_peer_is_reachable=(vary(HELD_IN_PAIR, a=""), False),
    a_quorum_by_weight=(vary(HELD_ALONE, need=1), False),
)
def test_a_lone_node_of_a_pair_is_told_to_get_the_deciding_vote(state, needs_vote):
    offer = commands.take_over(state)
    assert (offer.consent, FORM in offer.text) == (Consent.KEEP_RESTORED, needs_vote)


@cases("server", running=PRIMARY, without_pg_control=CRASHED)
def test_restored_data_can_be_discarded(server):
    assert commands.rejoin(vary(HELD, server=server)).consent is Consent.DISCARD_RESTORED


@cases(
    ("state", "why"),
    ordinary_data=(standby(), "no restored or diverged server"),
    paused=(vary(HELD, paused=True), "paused"),
    no_coordinator=(vary(HELD, coordinator=None), "no primary runs"),
    the_primary_is_down=(vary(HELD, a={"answered": None}), "no primary runs"),
    an_unrelated_database=(vary(HELD, system=8), "another database cluster"),
)
def test_a_rejoin_is_refused_with_its_reason(state, why):
    reply = commands.rejoin(state)
    assert isinstance(reply, Blocker)
    assert why in reply.text


@pytest.mark.parametrize(
    ("lost", "text"),
    [
        (WalExtent(7, 1, 116), "after 0/10: at least 100 bytes"),
        (WalExtent(7, 2, 116, ((2, 80),)), "after 0/10: at least 100 bytes"),
        (WalExtent(7, 2, 116, ((2, 16),)), "its copy of timeline 2"),
        (WalExtent(7, 1, 8), "none is known"),
        (WalExtent(7, 1, 16), "none is known"),
        (WalExtent(8, 1, 8), "another database cluster"),
    ],
)
def test_the_loss_is_counted_from_where_the_timelines_diverge(lost, text):
    assert text in commands.describe_loss("b", lost, WalExtent(7, 2, 30, ((2, 16),)))


def test_shared_timelines_do_not_count_as_lost():
    shared = (2, 4), (3, 8)
    lost, kept = WalExtent(7, 3, 116, shared), WalExtent(7, 4, 30, (*shared, (4, 16)))
    assert "after 0/10: at least 100 bytes" in commands.describe_loss("b", lost, kept)


@cases("unknown", not_reported=None, not_readable=WalExtent())
def test_the_loss_is_unknown_if_either_side_is(unknown):
    assert "unknown" in commands.describe_loss("b", unknown, EXTENT)
    assert "unknown" in commands.describe_loss("b", EXTENT, unknown)
