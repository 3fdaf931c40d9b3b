"""Which connected standbys a primary counts on."""

from tests.unit.watchdog.resources.postgresql.rules.machine.situations import (
    POSITION,
    PRIMARY,
    cases,
    leader,
)
from tests.unit.watchdog.resources.postgresql.rules.machine.test_step import polled
from watchdog.resources.postgresql.rules.actions import TerminateSender
from watchdog.resources.postgresql.rules.choice import CandidateProfile, Drawback
from watchdog.resources.postgresql.rules.machine import schedule
from watchdog.resources.postgresql.rules.machine.senders import SenderWatch
from watchdog.resources.postgresql.rules.synchronous import CommitPolicy

IDLE = {"is_commit_waiting": False}
ADVANCED = {"replayed_by": (("b", 2),)}


def confirming(polls, held_back=(), **peers):
    """Poll once a second. By default, a commit waits for the replay of b."""
    view, watch = leader(**peers).view, SenderWatch()
    usual = view.poll._replace(
        policy=CommitPolicy("*", awaits_replay=True),
        senders=("b",),
        flushed_by=(("b", POSITION),),
        replayed_by=(("b", 1),),
        is_commit_waiting=True,
    )
    for changes in polls:
        poll = usual._replace(**changes)
        view = view._replace(poll=poll, server=poll, now_ms=view.now_ms + 1000)
        watch = watch.after_poll(view)
    return watch.confirming(view, held_back)


@cases(
    ("polls", "counts"),
    briefly=([{}, {}], True),
    for_two_seconds=([{}, {}, {}], False),
    only_slow=([{}, {}, ADVANCED], True),
    nobody_waits_throughout=([{}, IDLE, {}], True),
    released_by_another=([{}, {}, {}, IDLE], False),
    recovered=([{}, {}, {}, ADVANCED], True),
    replay_is_not_awaited=([{"policy": CommitPolicy("*")}] * 3, True),
)
def test_a_standby_counts_unless_commits_wait_while_it_stalls(polls, counts):
    assert bool(confirming(polls)) == counts


def test_the_spare_of_a_priority_list_does_not_hide_a_delayed_standby():
    assert confirming([{"senders": ("b", "c"), "spare_senders": ("c",)}], ["b"]) == ["b"]


def test_a_delayed_spare_keeps_its_delay_because_it_could_not_confirm_anyway():
    assert "b" in confirming([{"senders": ("b", "c"), "spare_senders": ("c",)}] * 3, ["c"])


@cases(
    ("polls", "counts"),
    between_two_reports=([{}] * 11, True),
    beyond_them=([{}] * 13, False),
    new_wal_is_not_confirmed=([{"position": POSITION + 1}] * 3, False),
    beside_a_slower_one=([{"flushed_by": (("b", POSITION), ("c", 1))}] * 11, True),
    only_another_has_all_wal=([{"flushed_by": (("b", 1), ("c", POSITION))}] * 3, False),
)
def test_no_delay_is_given_up_while_a_standby_may_be_replaying_a_long_transaction(polls, counts):
    assert bool(confirming(polls, c={"profile": CandidateProfile(Drawback.DELAYED)})) == counts


def test_a_stall_is_noticed_early_if_no_standby_has_a_delay_to_lose():
    assert not confirming([{}] * 3, c={"profile": CandidateProfile()})


@cases(
    ("changes", "seconds", "paused", "is_due"),
    stalled=({}, 8, False, True),
    briefly=({}, 7, False, False),
    paused=({}, 8, True, False),
    nobody_waits=(IDLE, 8, False, False),
    no_spare=({"spare_senders": ()}, 8, False, False),
    only_the_spare_stalls=({"spare_senders": ("b",)}, 8, False, False),
    both_stall=({"flushed_by": (("b", 1), ("c", 2))}, 8, False, False),
)
def test_a_stalled_standby_is_disconnected_for_a_working_spare(changes, seconds, paused, is_due):
    poll = PRIMARY._replace(
        flushed_by=(("b", 1), ("c", POSITION)), spare_senders=("c",), is_commit_waiting=True
    )._replace(**changes)
    state = polled(leader(paused=paused), poll, poll, every_ms=1000 * seconds)
    assert schedule.next_action(state) == (TerminateSender("b") if is_due else None)


@cases(
    ("before", "after", "action"),
    one_spare_is_ahead=((5, 1, 8), (5, 2, 9), TerminateSender("b")),
    the_best_spare_is_only_level=((5, 1, 4), (5, 2, 5), None),
    only_a_spare_stalls=((4, 1, 8), (5, 1, 9), None),
)
def test_a_standby_is_disconnected_only_if_that_releases_commits(before, after, action):
    """The positions are those of b, and of its spares c and d."""
    waiting = PRIMARY._replace(spare_senders=("c", "d"), is_commit_waiting=True)
    polls = (
        waiting._replace(flushed_by=tuple(zip("bcd", x, strict=True))) for x in (before, after)
    )
    assert schedule.next_action(polled(leader(), *polls, every_ms=8000)) == action
