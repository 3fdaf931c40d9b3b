"""A primary's policy covers the commits from before a change of its settings."""

import pytest

from tests.unit.watchdog.resources.postgresql.rules.machine.situations import (
    CRASHED,
    NOW,
    OLDER,
    POSITION,
    PRIMARY,
    STANDBY,
    cases,
    leader,
    standby,
    vary,
)
from watchdog.resources.postgresql.rules import payload, task_update
from watchdog.resources.postgresql.rules.machine import commit_policy, events, report, storage
from watchdog.resources.postgresql.rules.machine.commit_policy import STREAMING_MS
from watchdog.resources.postgresql.rules.machine.step import step
from watchdog.resources.postgresql.rules.server import DiskState, ServerRole
from watchdog.resources.postgresql.rules.synchronous import (
    CommitPolicy,
    encoded_policy,
    managed,
    policy_of,
)
from watchdog.resources.postgresql.rules.task_view import TaskView
from watchdog.status.postgresql import Unattended

OLD, NEW = CommitPolicy("b"), CommitPolicy("c")
BOTH = NEW._replace(earlier=managed(1, "b"))
ANY = CommitPolicy("*", aliases=(("b", "b"), ("c", "c")))
LATER = POSITION + 9
LOWERED = CRASHED._replace(is_commit_lowered_in_files=True)
LACKS_A_VOLUME = STANDBY._replace(disk=DiskState(is_complete=False))


def poll(names="c", position=POSITION, **flushed):
    return PRIMARY._replace(
        policy=CommitPolicy(names), position=position, flushed_by=tuple(flushed.items())
    )._replace(senders=(*map(str.lower, flushed),))


def stored_after(state, polls, later_ms=None):
    """The last of the `polls` is repeated after `later_ms`."""
    repeated = [] if later_ms is None else [(polls[-1], NOW + later_ms)]
    for server, now_ms in [*((x, NOW) for x in polls), *repeated]:
        state = step(state, events.Polled(server, now_ms))
        state = step(state, events.Saved(storage.wanted_record(state)))
    return policy_of(encoded_policy(state.view.stored.policy))


@cases(
    ("stored", "polls", "expected"),
    unchanged=(NEW, [poll()], NEW),
    new_standby_is_behind=(OLD, [poll(c=POSITION - 1)] * 2, BOTH),
    only_the_old_one_has_it=(OLD, [poll(b=POSITION)], BOTH),
    caught_up=(OLD, [poll(C=POSITION)], NEW),
    later_wal_is_not_awaited=(OLD, [poll(), poll(position=LATER, c=POSITION)], NEW),
    new_barrier_for_each_change=(OLD, [poll("b", b=POSITION), poll("c", LATER, c=POSITION)], BOTH),
    new_barrier_after_a_crash=(OLD, [poll(), CRASHED, poll("c", LATER, c=POSITION)], BOTH),
    restarted_keeper=(BOTH, [poll()], BOTH),
    restarted_during_an_announcement=(
        CommitPolicy(managed(1, "bc")),
        [poll()],
        NEW._replace(earlier=managed(1, "bc")),
    ),
    two_changes=(BOTH, [poll("d")], CommitPolicy("d", earlier=managed(1, "bc"))),
    was_asynchronous=(CommitPolicy(), [poll()] * 2, NEW._replace(waits=False)),
    has_become_synchronous=(CommitPolicy(), [poll("*"), poll("*", c=POSITION)], ANY),
    commit_was_lowered=(NEW, [poll(), LOWERED], NEW._replace(waits=False)),
    lowered_without_a_list=(CommitPolicy(), [poll(""), LOWERED], CommitPolicy()),
    list_was_cleared=(BOTH, [poll("")], CommitPolicy()),
    new_barrier_after_a_promotion=(
        OLD,
        [poll(), poll()._replace(role=ServerRole.STANDBY), poll("c", LATER, c=POSITION)],
        BOTH,
    ),
    files_are_unchanged=(NEW, [poll(), CRASHED._replace(names_in_files="c")], NEW),
    a_standbys_list_confirms_no_commit=(NEW, [poll(), LACKS_A_VOLUME], NEW),
)
def test_the_old_list_counts_until_the_new_standbys_have_its_commits(stored, polls, expected):
    assert stored_after(leader(policy=stored), polls) == expected


def test_a_new_primary_inherits_no_list_from_the_record_of_the_old_one():
    state = leader(policy=OLD, record=OLDER._replace(timeline=1, node="c"))
    assert stored_after(state, [poll()]) == NEW


def test_a_standby_that_has_caught_up_need_not_stay_connected():
    state = step(leader(policy=OLD), events.Polled(poll(c=POSITION), NOW))
    assert stored_after(state, [poll()]) == NEW


@cases(
    ("flushed", "standbys"),
    none_has_them=({"b": POSITION - 1}, "bc"),
    only_the_removed_one_has_them=({"c": POSITION}, "bc"),
    it_can_still_confirm_more=({"b": POSITION, "c": POSITION}, "bc"),
    caught_up=({"b": POSITION}, "b"),
)
def test_a_removed_standby_counts_for_a_wildcard_until_another_has_its_commits(flushed, standbys):
    state = leader(policy=ANY, members=("a", "b"), c=None)
    stored = stored_after(state, [poll("*", **flushed)] * 2)
    assert [node for node, _ in stored.aliases] == [*standbys]


def test_with_failover_off_a_witness_is_not_taken_for_a_standby():
    assert not stored_after(leader(is_automatic=False, w={}), [poll("*")]).aliases


def long_names(count, start=0):
    return tuple(f"node-{number:044}" for number in range(start, start + count))


def test_a_wildcard_policy_remembers_removed_standbys_in_the_largest_cluster():
    old, new = ("a", *long_names(30)), ("a", *long_names(30, start=15))
    before = stored_after(leader(members=old), [poll("*", x=POSITION)])
    assert not before.removed(old)
    state = leader(policy=before, members=new)
    assert len(stored_after(state, [poll("*", x=POSITION)] * 2).removed(new)) == 15


def test_a_shortened_policy_forgets_a_removed_standby_once_only_members_stream():
    members = ("a", "b", *long_names(20))
    state = leader(policy=next(ANY.shortened()), members=members, c=None)
    state = vary(state, b=state.view.payloads["b"]._replace(is_streaming=True))
    assert stored_after(state, [poll("*", b=POSITION, x=0)], STREAMING_MS).removed(members)
    assert not stored_after(state, [poll("*", b=POSITION)], STREAMING_MS).removed(members)


NAMESAKE = poll("s", s=POSITION)


@cases(
    ("is_streaming", "polls", "later_ms", "standbys"),
    the_member_streams=(True, [NAMESAKE], STREAMING_MS, "b"),
    its_report_may_be_outdated=(True, [NAMESAKE], STREAMING_MS - 1, "bc"),
    the_member_is_down=(False, [NAMESAKE], STREAMING_MS, "bc"),
    both_are_connected=(True, [NAMESAKE._replace(senders=("s", "S"))], STREAMING_MS, "bc"),
    one_is_catching_up=(True, [NAMESAKE._replace(starting_senders=("s",))], STREAMING_MS, "bc"),
    the_other_has_just_left=(
        True,
        [NAMESAKE._replace(starting_senders=("s",)), NAMESAKE],
        STREAMING_MS - 1,
        "bc",
    ),
)
def test_a_sender_with_the_name_of_a_removed_standby_must_be_a_streaming_member(
    is_streaming, polls, later_ms, standbys
):
    shared = CommitPolicy("s", aliases=(("b", "s"), ("c", "s")))
    state = leader(policy=shared, members=("a", "b"), c=None)
    state = vary(state, b=state.view.payloads["b"]._replace(is_streaming=is_streaming))
    assert [node for node, _ in stored_after(state, polls, later_ms).aliases] == [*standbys]


def with_namesake(names="*", **sent):
    """Member b shares the name s with c, which was removed. Member w has its own name."""
    policy = CommitPolicy(names, aliases=(("b", "s"), ("c", "s"), ("w", "w")))
    return leader(policy=policy, members=(*"abw",), c=None, b=sent or None, w={})


@pytest.mark.parametrize("sent", [{}, {"is_streaming": True}])
@pytest.mark.parametrize(("flushed", "removed"), [(LATER - 1, {"c": "s"}), (LATER, {})])
def test_the_others_need_what_a_standby_has_confirmed_since_its_removal(sent, flushed, removed):
    polls = [poll("*", s=POSITION, w=POSITION), *[poll("*", LATER, w=flushed)] * 2]
    assert stored_after(with_namesake(**sent), polls).removed("abw") == removed


def test_a_removed_standby_is_remembered_even_if_it_cannot_confirm_a_commit_alone():
    polls = [poll("2 (*)", s=POSITION, w=POSITION)]
    assert stored_after(with_namesake("2 (*)"), polls, STREAMING_MS).removed("abw")


def test_the_repeated_report_of_a_silent_keeper_accounts_for_no_sender():
    state = with_namesake(is_streaming=True, unattended=next(iter(Unattended)))
    assert stored_after(state, [poll("*", s=POSITION)], STREAMING_MS).removed("abw")


@pytest.mark.parametrize(("own", "other"), [("", "B"), ("b", "c")])
def test_a_standby_is_named_if_another_member_uses_its_node_name(own, other):
    policy = CommitPolicy("b", application_name=own)
    assert ("b", "b") in policy.with_members({"b": "b", "c": other}, ()).aliases


@pytest.mark.parametrize(("count", "is_kept"), [(1, True), (30, False)])
def test_a_shortened_policy_keeps_the_application_names_if_they_fit(count, is_kept):
    nodes = long_names(30)
    state = leader(policy=CommitPolicy("*", aliases=tuple((x, "s") for x in nodes[:count])))
    stored = stored_after(vary(state, members=("a", *nodes)), [poll("*")])
    assert (len(stored.aliases), (nodes[0], "s") in stored.aliases) == (30, is_kept)


@pytest.mark.parametrize("fault", [{}, {"is_streaming": False}, {"is_receiver_silent": True}])
def test_a_standby_tells_its_peers_whether_it_streams(fault):
    sent = report.report_of(standby(**fault)).payload
    assert payload.read(sent, "b").is_streaming == (not fault)


def test_the_tasks_learn_of_a_removed_standby():
    shown = task_update.updated_view(TaskView(), with_namesake(), has_polled=True)
    assert shown.removed_standbys == {"c": "s"}


@pytest.mark.parametrize(("policy", "names"), [(NEW, NEW.names), (None, None)])
def test_the_tasks_learn_the_list_that_the_primary_has_published(policy, names):
    shown = task_update.updated_view(TaskView(), standby(policy=policy), has_polled=True)
    assert shown.primary_list == names


def test_the_files_of_a_crashed_standby_do_not_change_the_primarys_policy():
    state = step(standby(policy=NEW), events.Polled(LOWERED, NOW))
    assert payload.read(report.report_of(state).payload, "b").policy == NEW


@cases(
    ("loaded", "is_upheld_by_files", "is_verified"),
    unchanged=(NEW, True, True),
    next_reload_changes_it=(NEW, False, False),
    list_was_restored_without_a_reload=(OLD, True, False),
    level_was_restored_without_a_reload=(NEW._replace(waits=False), True, False),
)
def test_a_policy_is_verified_only_if_server_and_files_agree(
    loaded, is_upheld_by_files, is_verified
):
    view = leader(policy=NEW, server={"policy": loaded}).view
    assert commit_policy.is_verified(view, is_upheld_by_files=is_upheld_by_files) == is_verified
