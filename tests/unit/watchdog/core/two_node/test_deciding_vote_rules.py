"""Each condition under which a node agrees on the mode, and takes or drops the deciding vote."""

from dataclasses import replace

import pytest

from tests.unit.watchdog.core.parts import follow, hear, ns
from tests.unit.watchdog.core.support import (
    OTHER_DIGEST,
    READY,
    WALL_MS,
    beacon,
    grant_to,
    inc_of,
    parts_of,
    ready,
    record,
    release,
    settings,
)
from tests.unit.watchdog.core.two_node.pair import pair_parts
from watchdog.core.messages import (
    GONE_NO,
)
from watchdog.core.two_node.deciding_vote import VoteSource

HANDOVER = replace(release(successor="a"), term=20, prepared=8)
EXIT = release(no=GONE_NO)


def following(mode="manual"):
    parts = pair_parts(mode)
    follow(parts)
    return parts, parts.deciding_vote


def test_a_new_process_has_no_vote_and_no_history():
    deciding = parts_of().deciding_vote
    assert not (deciding.is_held)
    assert not (deciding.is_peer_declared_off)
    assert not (deciding.was_away)


def test_a_handover_passes_on_the_vote_the_term_and_the_clean_stop():
    parts, deciding = following()
    deciding.is_peer_declared_off = True
    deciding.expire(ready(10), has_uplink=True)
    deciding.release_received(HANDOVER, ready(10))
    assert (deciding.source, deciding.since_ns, deciding.inherited) == (
        VoteSource.HANDOVER,
        ns(10),
        8,
    )
    assert (parts.candidacy.next_term(), deciding.is_peer_declared_off) == (21, False)


@pytest.mark.parametrize("message", [release(), release(no=2, successor="a")])
def test_a_release_must_name_this_node_and_the_lease_that_it_supported(message):
    _, deciding = following()
    deciding.release_received(message, READY)
    assert not deciding.is_held


@pytest.mark.parametrize("message", [HANDOVER, EXIT])
@pytest.mark.parametrize("doubt", ["repeated", "restarted", "frozen", "unstored", "other mode"])
def test_a_release_that_may_be_outdated_or_from_another_mode_passes_on_nothing(message, doubt):
    parts, deciding = following()
    match doubt:
        case "repeated":
            parts.voter.release(message, READY)
        case "restarted":
            hear(parts, life=1)
        case "frozen":
            deciding.expire(ready(5000), has_uplink=True)
        case "unstored":
            hear(parts, two_node="manual")
            deciding.update(ready(5000))
        case "other mode":
            hear(parts, two_node="fence", two_node_stored=True)
            deciding.update(ready(5000))
    deciding.release_received(message, ready(5000))
    assert (deciding.mode, deciding.is_held) == ("manual", False)


def test_the_exit_of_the_standby_is_not_a_takeover():
    _, deciding = following()
    deciding.release_received(HANDOVER, READY)
    deciding.release_received(EXIT, READY)
    assert not deciding.is_peer_declared_off


@pytest.mark.parametrize(("ms", "is_held"), [(899, False), (900, True)])
def test_the_longest_distrust_of_releases_applies(ms, is_held):
    _, deciding = following()
    deciding.distrust_releases(ns(900))
    deciding.distrust_releases(ns(100))
    deciding.release_received(EXIT, ready(ms))
    assert deciding.is_held is is_held


@pytest.mark.parametrize(("mode", "peer"), [("", "b"), ("manual", "c")])
def test_a_grant_passes_on_nothing_without_a_mode_or_from_a_third_node(mode, peer):
    _, deciding = following(mode)
    deciding.granted(peer, replace(grant_to(beacon("a"), peer), two_node=mode))
    assert not deciding.is_held


def test_a_served_epoch_counts_only_while_the_vote_is_kept():
    _, deciding = following()
    deciding.note_serving(8)
    assert deciding.served_epoch == 0
    deciding.release_received(EXIT, READY)
    deciding.note_serving(9)
    assert deciding.served_epoch == 9
    deciding.give_up("handed over")
    assert deciding.served_epoch == 0


def test_a_takeover_exceeds_the_last_epoch_even_if_the_clock_is_behind():
    parts, deciding = following()
    parts.guardian.last_epoch = 2 * WALL_MS
    deciding.release_received(EXIT, READY)
    assert parts.candidacy.next_term() > 2 * WALL_MS + 1


@pytest.mark.parametrize(
    ("source", "configured", "is_needed"),
    [
        (VoteSource.OPERATOR, "manual", False),
        (VoteSource.OPERATOR, "gateway", True),
        (VoteSource.PEER_EXIT, "manual", True),
    ],
)
def test_only_an_operator_who_has_removed_the_gateway_waives_it(source, configured, is_needed):
    parts, deciding = following("gateway")
    parts.ctx.use(replace(parts.ctx.settings, two_node=configured))
    deciding.take_over(source, READY)
    assert parts.roster.needs_gateway is is_needed


@pytest.mark.parametrize("cause", ["lost state", "new members", "other mode", "erased"])
def test_the_vote_ends_with_the_agreement(cause):
    parts, deciding = following()
    deciding.release_received(HANDOVER, READY)
    match cause:
        case "lost state":
            parts.voter.is_amnesiac = True
        case "new members":
            parts.store.old_members = (("c", 1),)
        case "other mode":
            hear(parts, two_node="fence")
        case "erased":
            parts.ctx.use(settings(names="ab"))
            parts.store.agree_on("")
    deciding.update(READY)
    assert (deciding.mode, deciding.is_held, parts.store.two_node) == ("", False, "")


def test_a_stored_agreement_applies_after_a_restart_without_the_option():
    parts = parts_of(loaded=replace(record(), two_node="fence"), given=settings(names="ab"))
    assert parts.deciding_vote.mode == "fence"


@pytest.mark.parametrize(("gap_ms", "until_ms"), [(499, 6000), (500, 6500)])
def test_after_a_freeze_only_a_message_that_cannot_have_been_queued_counts(gap_ms, until_ms):
    parts, deciding = following()
    deciding.expire(ready(5000), has_uplink=True)
    deciding.expire(ready(5000 + gap_ms), has_uplink=True)
    parts.roster.link_closed("b", inc_of("b"))
    deciding.update(ready(5500))
    for ms, was_away, sleep_ms in ((until_ms - 1, True, 200), (until_ms, False, 2500)):
        hear(parts, ms, two_node="manual")
        deciding.update(ready(ms))
        assert (deciding.was_away, deciding.next_ns(ready(ms))) == (was_away, ns(ms + sleep_ms))


def test_a_closed_connection_is_not_an_absence_of_this_node():
    parts, deciding = following()
    deciding.expire(ready(5000), has_uplink=True)
    hear(parts, 6000, two_node="manual")
    deciding.update(ready(6000))
    parts.roster.link_closed("b", inc_of("b"))
    deciding.update(ready(6000))
    assert not deciding.was_away


def test_the_time_before_the_agreement_is_not_an_absence():
    _, deciding = following("")
    deciding.expire(ready(9000), has_uplink=True)
    deciding.mode = "manual"
    deciding.expire(ready(9001), has_uplink=True)
    assert not deciding.was_away


def test_a_peer_cannot_agree_on_an_empty_mode():
    parts, deciding = following()
    hear(parts, two_node="", two_node_stored=True)
    deciding.update(READY)
    deciding.release_received(EXIT, READY)
    assert not deciding.is_held


@pytest.mark.parametrize("message", [HANDOVER, EXIT])
def test_a_third_voter_ends_the_agreement_and_the_passing_of_the_vote(message):
    parts, deciding = following()
    parts.roster.use(settings().first_list()[0])
    deciding.release_received(message, READY)
    assert not deciding.is_held
    deciding.expire(ready(5000), has_uplink=True)
    deciding.update(ready(5000))
    assert deciding.mode == ""


@pytest.mark.parametrize("stored", ["", "manual"])
def test_a_peer_that_lags_behind_the_member_list_neither_makes_nor_ends_an_agreement(stored):
    parts, deciding = following()
    parts.store.agree_on(stored)
    parts.roster.digest = OTHER_DIGEST
    deciding.update(READY)
    assert parts.store.two_node == stored
