"""When the fence devices are polled, and what the results mean."""

from tests.unit.watchdog.resources.services.rules.cluster import ADDRESSES
from watchdog.resources.services.rules.fence_polls import CONFIRM_MS, FencePolls
from watchdog.resources.services.rules.payload import ElectionState

PERIOD_MS = 60_000


def standby(me="b", polls=None, targets=("a",)):
    polls = polls or FencePolls()
    election = ElectionState(coordinator="a", me=me, servers=ADDRESSES)
    polls.schedule(election, targets, 0, is_idle=True)
    return polls


def test_the_standbys_poll_rarely_and_at_different_times():
    b, c = standby("b"), standby("c")
    assert [(b.due(now), c.due(now)) for now in (0, 1000, 3000)] == [
        ("", ""),
        ("a", ""),
        ("a", "a"),
    ]
    b.ended("a", "", 1000, PERIOD_MS, is_off=False)
    assert (b.due(PERIOD_MS), b.due(PERIOD_MS + 1000)) == ("", "a")


def test_a_failure_counts_when_it_is_repeated():
    polls = standby()
    polls.ended("a", "busy", 0, PERIOD_MS, is_off=False)
    assert (polls.failures, polls.due(CONFIRM_MS)) == ({}, "a")
    polls.ended("a", "no route", CONFIRM_MS, PERIOD_MS, is_off=False)
    assert (polls.failures, polls.doubt("a", needs_unfencing=False)) == ({"a": "no route"}, "")
    polls.ended("a", "", PERIOD_MS, PERIOD_MS, is_off=False)
    assert polls.failures == {}


def test_a_device_that_reports_a_running_node_as_off_is_distrusted_until_it_reports_on():
    polls = standby()
    for now in (0, CONFIRM_MS):
        polls.ended("a", "", now, PERIOD_MS, is_off=True)
    polls.ended("a", "no route", PERIOD_MS, PERIOD_MS, is_off=False)
    assert "although it is running" in polls.failures["a"]
    assert standby(polls=polls, targets=()).doubt("a", needs_unfencing=False)
    polls.saw_on("a")
    assert not polls.doubt("a", needs_unfencing=False)


def test_a_node_that_was_just_powered_off_does_not_discredit_its_device():
    polls = standby()
    polls.ended("a", "", 0, PERIOD_MS, is_off=True)
    assert not standby(polls=polls, targets=()).doubt("a", needs_unfencing=False)


def test_the_absence_of_a_key_proves_nothing_unless_it_was_seen_registered():
    polls = standby()
    assert polls.doubt("a", needs_unfencing=True)
    polls.ended("a", "", 0, PERIOD_MS, is_off=False)
    assert not polls.doubt("a", needs_unfencing=True)
