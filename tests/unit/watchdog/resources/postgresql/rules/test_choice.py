"""Whom the keeper promotes, alone and in a world of servers that fail."""

import pytest

from tests.unit.watchdog.resources.postgresql.rules.machine.situations import cases
from tests.unit.watchdog.resources.postgresql.rules.world import NAMES, Chooser, play
from watchdog.resources.postgresql.rules.choice import (
    TORN_RECORD_MAX,
    Candidate,
    CandidateChoice,
    CandidateProfile,
    Drawback,
    LastPrimary,
    choose,
)
from watchdog.resources.postgresql.rules.server import PrimaryRecord
from watchdog.resources.postgresql.rules.synchronous import (
    CommitPolicy,
    SynchronousStandbys,
    managed,
)

A_WROTE = PrimaryRecord(9, 7, 2, "a")
ASYNCHRONOUS = SynchronousStandbys()
ONE_OF_ALL = SynchronousStandbys(1, ("a", "b", "c"))
SEEDS = 400


def answer(node: str, position: int, timeline: int = 2, **more: bool) -> Candidate:
    """A server of the right database cluster."""
    return Candidate(node, 7, timeline, position, **more)


def test_the_standby_with_more_wal_is_promoted() -> None:
    """Its node need not be the one that won the election."""
    found = choose([answer("b", 10), answer("c", 12)], LastPrimary(A_WROTE), NAMES)
    assert found == CandidateChoice("c", "it is ahead on timeline 2")


def test_of_two_equal_standbys_the_preferred_one_is_promoted() -> None:
    """The answers are in the order of preference."""
    assert choose([answer("c", 10), answer("b", 10)], LastPrimary(A_WROTE), NAMES).node == "c"


def test_more_wal_on_an_older_timeline_does_not_count() -> None:
    """It was written by an old primary, and no client has seen it since."""
    assert choose([answer("b", 99, 1), answer("c", 3)], LastPrimary(A_WROTE), NAMES).node == "c"


def test_the_last_primary_is_chosen_again_after_an_outage_of_all_nodes() -> None:
    """It has every commit that it has acknowledged."""
    found = choose([answer("b", 10), answer("a", 10)], LastPrimary(A_WROTE, ONE_OF_ALL), NAMES)
    assert found == CandidateChoice("a", "it was the last primary", 0, assumes_policy=True)


@pytest.mark.parametrize(
    ("other", "lost"),
    [([answer("c", 10)], 0), ([], None), ([answer("c", 11, 3, is_fork=True)], None)],
)
def test_the_last_primary_may_lack_the_commits_of_an_unconfirmed_successor(other, lost) -> None:
    """With asynchronous replication, clients that connect directly need no VIP to commit."""
    found = choose([answer("a", 10), answer("b", 10), *other], LastPrimary(A_WROTE), [*"abc"])
    assert (found.node, found.lost) == ("a", lost)


def test_nobody_is_promoted_if_only_old_servers_answer() -> None:
    """The reason names the node that is awaited."""
    found = choose([answer("b", 99, 1), answer("c", 98, 1)], LastPrimary(A_WROTE), NAMES)
    assert found == CandidateChoice(None, "waits for a: no other server has timeline 2")


@pytest.mark.parametrize("odd", [answer("b", 99, is_fork=True), Candidate("b", 8, 2, 99)])
def test_a_fork_and_another_database_cluster_are_no_candidates(odd: Candidate) -> None:
    """Their numbers mean something else."""
    assert choose([odd, answer("c", 3)], LastPrimary(A_WROTE), NAMES).node == "c"


def test_every_standby_that_may_have_an_acknowledged_commit_is_awaited() -> None:
    """Either of them could be the one that confirmed the last commit."""
    last = LastPrimary(A_WROTE, SynchronousStandbys(1, ("b", "c")))
    found = choose([answer("b", 10)], last, NAMES)
    assert found == CandidateChoice(None, "waits for c or a: they may have confirmed commits")
    assert choose([answer("b", 10), answer("c", 9)], last, NAMES).node == "b"
    both = last._replace(synchronous=SynchronousStandbys(2, ("b", "c")))
    assert choose([answer("b", 10)], both, NAMES).node == "b", "every commit waited for it"


def test_an_absent_standby_is_awaited_by_its_application_name() -> None:
    """A copied `primary_conninfo` has given c the name of the primary, and d is not listed."""
    names = {"b": "two", "c": "one", "d": "reports"}
    policy = CommitPolicy("ANY 1 (one, two)", application_name="one").with_members(names, [])
    last, members = LastPrimary(A_WROTE, policies=[policy]), ["a", *names]
    assert choose([answer("b", 10)], last, members).why.startswith("waits for c or a")
    assert choose([answer("b", 10), answer("c", 9)], last, members)[::2] == ("b", 0, True)


@pytest.mark.parametrize(("senders", "lost"), [("bc", 0), ("bx", None), ("bcc", None)])
def test_the_loss_is_unknown_if_a_non_member_could_confirm_commits(senders, lost) -> None:
    policy = CommitPolicy("*").with_members({"b": "b", "c": "c"}, list(senders))
    found = choose(
        [answer("b", 10), answer("c", 9)], LastPrimary(A_WROTE, policies=[policy]), [*"abc"]
    )
    assert (found.node, found.lost) == ("b", lost)


def test_asynchronous_replication_reports_the_possible_loss() -> None:
    """And a limit can forbid it."""
    last = LastPrimary(A_WROTE, position=110)
    assert choose([answer("b", 10)], last, NAMES).lost == 100
    assert choose([answer("b", 10)], last, NAMES, lag_max=100).node == "b"
    found = choose([answer("b", 10)], last, NAMES, lag_max=99)
    assert found.node is None
    assert "waits for a: b lacks 100 bytes, and 99 are allowed" in found.why
    assert "`quorumdog takeover --accept-loss` on b" in found.why


# --- stories


@pytest.mark.parametrize("synchronous", [ASYNCHRONOUS, ONE_OF_ALL], ids=["async", "sync"])
def test_no_promise_is_broken_while_servers_fail(synchronous: SynchronousStandbys) -> None:
    """Each seed is a different sequence of crashes, partitions and failovers."""
    stories = [play(seed, synchronous) for seed in range(SEEDS)]
    assert [story.broken for story in stories if story.broken] == []
    assert sum(story.takeovers for story in stories) > SEEDS / 2, "too few takeovers to prove much"


def without_asking(winner: str, _: list[Candidate], __: LastPrimary) -> CandidateChoice:
    """The winner of the election promotes its own server."""
    return CandidateChoice(winner, "planted")


def old_primary_is_fit(_: str, answers: list[Candidate], last: LastPrimary) -> CandidateChoice:
    """Any former primary may be chosen again, whatever was written since."""
    return (
        CandidateChoice(min(answer.node for answer in answers), "planted")
        if last
        else CandidateChoice(None, "")
    )


def timeline_is_ignored(_: str, answers: list[Candidate], __: LastPrimary) -> CandidateChoice:
    """The longest WAL wins."""
    return CandidateChoice(max(answers, key=lambda answer: answer.position).node, "planted")


def nobody_is_awaited(_: str, answers: list[Candidate], last: LastPrimary) -> CandidateChoice:
    """The best one that answers is promoted, although another one may have confirmed more."""
    return choose(answers, LastPrimary(last.record), NAMES)


@pytest.mark.parametrize(
    "planted", [without_asking, old_primary_is_fit, timeline_is_ignored, nobody_is_awaited]
)
def test_random_scenarios_find_a_planted_bug(planted: Chooser) -> None:
    """Otherwise they would prove nothing."""
    assert any(play(seed, ONE_OF_ALL, planted).broken for seed in range(SEEDS))


@pytest.mark.parametrize("planted", [without_asking, old_primary_is_fit, timeline_is_ignored])
def test_random_scenarios_find_a_planted_bug_with_asynchronous_replication(
    planted: Chooser,
) -> None:
    """Losing recent commits is then allowed, but promoting stale data is not."""
    assert any(play(seed, ASYNCHRONOUS, planted).broken for seed in range(SEEDS))


# --- one case for each rule

WAITS = CommitPolicy("ANY 1 (b, c)")
LAST = LastPrimary(A_WROTE)
LAST_SYNCHRONOUS = LastPrimary(A_WROTE, policies=[WAITS])
DRAINED = Drawback.INELIGIBLE


def ranked(node, position=10, drawbacks=Drawback.NONE, timeline=2, **profile):
    """An answer with a profile, as all versions after 0.2.0 send it."""
    return Candidate(node, 7, timeline, position, profile=CandidateProfile(drawbacks, **profile))


def promoted(node, epoch, at=10, drawbacks=Drawback.NONE):
    """A server whose promotion no quorum has confirmed."""
    found = ranked(node, 99, drawbacks, 3, promoted_in=epoch, promoted_at=at)
    return found._replace(is_fork=True)


@cases(
    ("answers", "node"),
    wal_outranks_a_pause=([ranked("b"), ranked("c", 11, Drawback.PAUSED)], "c"),
    fewer_drawbacks=([ranked("b", 10, Drawback.SLOW), ranked("c")], "c"),
    version_0_2_0_ignores_drawbacks=([ranked("b", 10, Drawback.SLOW), answer("c", 10)], "b"),
    all_are_delayed=([ranked("b", 9, Drawback.DELAYED), ranked("c", 10, Drawback.DELAYED)], "c"),
    transfer_from_a_delayed_one_failed=(
        [ranked("b", 9, has_fetched=True), ranked("c", 10, Drawback.DELAYED)],
        "c",
    ),
    transfer_from_a_drained_one_failed=(
        [ranked("b", 9, has_fetched=True), ranked("c", 10, DRAINED), ranked("d", 8)],
        "b",
    ),
    primary_still_runs=([ranked("a", 0), ranked("b", 2 * TORN_RECORD_MAX)], "a"),
    primary_is_drained=([ranked("a", 10, DRAINED), ranked("b")], "b"),
    primary_lost_a_torn_record=([ranked("a"), answer("b", 10 + TORN_RECORD_MAX)], "a"),
    primary_was_restored=([ranked("a"), answer("b", 11 + TORN_RECORD_MAX)], "b"),
    interrupted_promotion=([ranked("b"), promoted("c", 9)], "c"),
    later_of_two_promotions=([promoted("b", 10), promoted("c", 11)], "c"),
    promotion_before_the_last_primary=([ranked("b"), promoted("c", 8)], "b"),
    promotion_never_began=([ranked("b"), ranked("c", 9, promoted_in=10)], "b"),
    promoted_but_drained=([ranked("b"), promoted("c", 10, 10, DRAINED)], "b"),
    drained_but_had_more_wal=([ranked("b"), promoted("c", 10, 11, DRAINED)], "c"),
    drained_but_may_have_had_more=([ranked("b"), promoted("c", 10, 0, DRAINED)], "c"),
    drained_but_was_the_last_primary=([ranked("b"), promoted("a", 10, 10, DRAINED)], "a"),
    one_saw_the_primary=([answer("b", 10, was_there=False), answer("c", 9)], "b"),
)
def test_the_best_server_is_chosen(answers, node):
    assert choose(answers, LAST, NAMES).node == node


@cases(
    ("last", "drawback", "has_fetched"),
    drained=(LAST, DRAINED, False),
    delayed=(LAST, Drawback.DELAYED, False),
    failed=(LAST, Drawback.FAILED, False),
    synchronous_commits_are_never_given_up=(LAST_SYNCHRONOUS, DRAINED, True),
)
def test_the_next_best_standby_first_fetches_the_missing_wal(last, drawback, has_fetched):
    best = ranked("c", 11, drawback)
    found = choose([ranked("d", 9), ranked("b", has_fetched=has_fetched), best], last, NAMES)
    assert (found.node, found.transfer) == (None, (best, "b"))


@cases(
    ("other", "node"),
    older_timeline=(ranked("c", timeline=1), "b"),
    abandoned_promotion=(promoted("c", 8), "b"),
    not_if_it_had_more_wal=(promoted("c", 8, 11), None),
    not_if_promoted_by_hand=(promoted("c", 0, 0), None),
    not_on_a_later_timeline=(ranked("c", timeline=3), None),
    not_if_it_has_diverged=(ranked("c", timeline=1)._replace(is_fork=True), None),
    not_from_version_0_2_0=(answer("c", 10, 1), None),
)
def test_an_unusable_standby_can_show_that_it_holds_no_other_commit(other, node):
    assert choose([ranked("b"), other], LAST_SYNCHRONOUS, [*"abc"]).node == node


@cases(
    ("last", "name", "awaited"),
    own_node_name=(LastPrimary(A_WROTE, SynchronousStandbys(1, ("b",))), "b", None),
    name_may_be_shared=(LastPrimary(A_WROTE, SynchronousStandbys(1, ("two",))), "two", "c"),
    name_is_known_to_be_unique=(LastPrimary(A_WROTE, policies=[CommitPolicy("Two")]), "two", None),
    name_of_another_member=(LastPrimary(A_WROTE, policies=[CommitPolicy("c")]), "c", "c"),
    removed_member_matched_the_wildcard=(
        LastPrimary(A_WROTE, policies=[CommitPolicy("*", aliases=(("x", "x"),))]),
        "b",
        "c, x",
    ),
    name_is_shared_with_a_removed_member=(
        LastPrimary(A_WROTE, policies=[CommitPolicy("s", aliases=(("b", "s"), ("x", "s")))]),
        "s",
        "x",
    ),
    shortened_policy=(
        LastPrimary(
            A_WROTE, policies=[CommitPolicy("s", aliases=(("c", ""),), earlier=managed(2, "*"))]
        ),
        "s",
        "c",
    ),
    name_of_a_removed_member=(
        LastPrimary(A_WROTE, policies=[CommitPolicy("old", aliases=(("x", "old"),))]),
        "b",
        "x",
    ),
)
def test_every_server_that_may_use_a_listed_name_is_awaited(last, name, awaited):
    found = choose([ranked("b", application_name=name)], last, [*"abc"])
    assert found.why.startswith(f"waits for {awaited} or a" if awaited else "it is ahead")


def test_an_abbreviated_name_is_awaited_only_if_it_is_not_that_of_a_member():
    member, removed = "database-server-1", "database-server-2"
    policy = CommitPolicy("*", aliases=((member, member), (removed, removed)))
    last = LastPrimary(A_WROTE, policies=[next(policy.shortened())])
    assert choose([ranked(member)], last, ["a", member]).why.startswith("waits for databas~")
    assert choose([ranked(member), ranked(removed)], last, ["a", member, removed]).node


@cases(
    ("last", "why"),
    synchronous=(LAST_SYNCHRONOUS, "it is ahead"),
    asynchronous=(LAST, "commits may be missing"),
    policies_differ=(LastPrimary(A_WROTE, policies=[WAITS, CommitPolicy()]), "may be missing"),
    planned_stop=(LAST_SYNCHRONOUS._replace(is_stopped=True), "stopped on purpose"),
)
def test_after_an_outage_of_all_nodes_only_synchronous_standbys_replace_the_primary(last, why):
    assert why in choose([answer(node, 10, was_there=False) for node in "bc"], last, NAMES).why


@cases(
    ("last", "lag_max", "why"),
    limited=(LAST, 99, "c may lack any amount"),
    unlimited=(LAST, None, "it is ahead"),
    synchronous=(LAST_SYNCHRONOUS, 99, "it is ahead"),
)
def test_an_unmeasured_primary_is_awaited_if_the_loss_could_exceed_the_limit(last, lag_max, why):
    last = last._replace(is_position_outdated=True)
    assert why in choose([ranked("b", 9), ranked("c")], last, NAMES, lag_max).why


@cases(
    ("answers", "last", "lost"),
    primary_still_runs=([ranked("a", 0)], LAST_SYNCHRONOUS._replace(position=10), 0),
    primary_has_all_its_wal=([ranked("a")], LAST_SYNCHRONOUS._replace(position=10), 0),
    primary_has_lost_wal=([ranked("a")], LAST_SYNCHRONOUS._replace(position=11), None),
    peer_may_have_been_promoted=(
        [ranked("a"), ranked("b"), ranked("c", promoted_in=10)],
        LAST,
        None,
    ),
    commit_level_is_unknown=([ranked("b"), ranked("c")], LastPrimary(A_WROTE, ONE_OF_ALL), None),
    transfer_failed=([ranked("b", has_fetched=True), ranked("c", 13, DRAINED)], LAST, 3),
)
def test_no_loss_is_reported_only_with_a_proof(answers, last, lost):
    found = choose(answers, last, [*"abc"])
    assert (found.node, found.lost) == (answers[0].node, lost)


STALE = ranked("b", may_be_stale=True)


@cases(
    ("answers", "reported", "awaited"),
    primary_lacks_reported_wal=([ranked("a")], 11, "b, c"),
    primary_lacks_a_standbys_wal=([ranked("a"), ranked("b", 11)], 0, "c"),
    primary_lacks_nothing=([ranked("a")], 10, ""),
    standby_lacks_reported_wal=([STALE, ranked("c")], 11, "a"),
    standby_lacks_only_unconfirmed_wal=([STALE, ranked("c")], 10, ""),
    another_standby_has_it=([STALE, ranked("c", 11)], 11, ""),
    no_standby_has_restarted=([ranked("b"), ranked("c")], 11, ""),
    primary_still_runs=([ranked("a", 0)], 11, ""),
)
def test_a_server_that_may_run_on_a_snapshot_vouches_for_no_commit(answers, reported, awaited):
    found = choose(answers, LAST_SYNCHRONOUS._replace(position=12, replicated=reported), [*"abc"])
    assert (found.node is None) == bool(awaited) == (f"waits for {awaited}:" in found.why)


def test_a_restarted_primary_awaits_no_standby_if_its_commits_did_not():
    last = LastPrimary(A_WROTE, position=11, replicated=11, policies=[WAITS._replace(waits=False)])
    assert choose([ranked("a")], last, [*"abc"]).node == "a"


def test_standbys_on_an_older_timeline_are_not_reported_as_restored_snapshots():
    answers = [one._replace(timeline=A_WROTE.timeline - 1) for one in (STALE, ranked("c"))]
    found = choose(answers, LAST_SYNCHRONOUS._replace(replicated=11), [*"abc"])
    assert found.node is None
    assert "no other server has timeline" in found.why


def test_a_doubt_about_the_policy_does_not_let_a_snapshot_vouch_for_earlier_commits():
    doubted = [policy._replace(waits=False) for policy in LAST_SYNCHRONOUS.policies]
    last = LAST_SYNCHRONOUS._replace(replicated=11, policies=doubted, is_position_outdated=True)
    assert choose([STALE, ranked("c")], last, [*"abc"]).node is None
    assert choose([STALE, ranked("c", 11)], last, [*"abc"]).node == "c"


@cases(
    ("source", "receiver", "changes", "is_fetched"),
    escalation_failed=({}, {}, {}, True),
    drained=({"drawbacks": Drawback.INELIGIBLE}, {}, {}, True),
    healthy=({"drawbacks": Drawback.NONE}, {}, {}, False),
    unconfirmed=({"promoted_in": 9}, {}, {}, False),
    old_source=({"can_fetch_timeline": False}, {}, {}, False),
    old_receiver=({}, {"can_fetch_timeline": False}, {}, False),
    has_tried=({"drawbacks": Drawback.INELIGIBLE}, {"has_fetched": True}, {}, False),
    delayed=({}, {"drawbacks": Drawback.DELAYED}, {}, False),
    forked=({}, {}, {"is_fork": True}, False),
    diverged=({}, {}, {"position": 20}, False),
    old_primary=({}, {}, {"position": 0}, False),
    later_timeline=({}, {}, {"timeline": 3}, False),
)
def test_a_standby_fetches_the_timeline_of_a_failed_primary(source, receiver, changes, is_fetched):
    able = CandidateProfile(can_fetch_timeline=True)
    own = answer("a", 20, profile=able._replace(drawbacks=Drawback.FAILED)._replace(**source))
    behind = answer("b", 10, 1, profile=able._replace(**receiver))._replace(**changes)
    found = choose([own, behind], LastPrimary(A_WROTE), NAMES)
    assert (found.node, found.transfer) == ((None, (own, "b")) if is_fetched else ("a", None))


FAILED_PRIMARY = ranked("a", 20, Drawback.FAILED, can_fetch_timeline=True)


def able(node, position, timeline, **profile):
    return ranked(node, position, timeline=timeline, can_fetch_timeline=True, **profile)


@cases(
    ("standbys", "node", "transfer"),
    one_has_all_wal=([able("b", 20, 2), able("c", 10, 1)], "b", None),
    best_has_tried_in_vain=([able("b", 15, 2, has_fetched=True), able("c", 10, 2)], "a", None),
    one_has_diverged=([able("b", 20, 1), able("c", 10, 1)], None, (FAILED_PRIMARY, "c")),
)
def test_only_a_standby_that_needs_the_timeline_delays_the_promotion(standbys, node, transfer):
    found = choose([FAILED_PRIMARY, *standbys], LAST, NAMES)
    assert (found.node, found.transfer) == (node, transfer)


@cases(
    ("nodes", "last", "lost", "assumes_policy"),
    all_servers_answer=("abc", LAST_SYNCHRONOUS, 0, False),
    one_is_absent=("ab", LAST_SYNCHRONOUS, 0, True),
    asynchronous=("ab", LAST, None, False),
)
def test_the_last_primary_cites_the_policy_only_as_its_sole_proof(
    nodes, last, lost, assumes_policy
):
    found = choose([ranked(node) for node in nodes], last, [*"abc"])
    assert (found.node, found.lost, found.assumes_policy) == ("a", lost, assumes_policy)


def test_an_unmeasured_primary_awaits_no_standby_if_none_is_known_to_have_confirmed_a_commit():
    last = LastPrimary(A_WROTE, policies=[WAITS._replace(waits=False)], is_position_outdated=True)
    assert choose([ranked("a"), ranked("b", 11)], last, [*"abc"]).node == "b"


@cases(
    "answers",
    last_primary=[promoted("a", 10), STALE, ranked("c")],
    restarted_standby=[
        ranked("b", 99, timeline=3, promoted_in=10, may_be_stale=True)._replace(is_fork=True),
        ranked("c"),
    ],
)
def test_a_possible_snapshot_does_not_hold_up_an_interrupted_promotion(answers):
    found = choose(answers, LAST_SYNCHRONOUS._replace(replicated=11), [*"abc"])
    assert found.node == answers[0].node


def test_a_possible_snapshot_does_not_hide_that_an_absent_standby_would_suffice():
    found = choose([STALE], LAST_SYNCHRONOUS._replace(replicated=11), [*"abc"])
    assert found.why.startswith("waits for c or a")
