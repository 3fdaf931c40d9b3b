"""How long alarms stand, and what their history keeps.

The order of effects, and the alarms.
"""

import pytest

from tests.unit.watchdog.core.support import hello, record
from watchdog.child.packets import CheckReady, Deescalate, Escalate, Extend, OpenRound, ProbeVip
from watchdog.core.effects import (
    ALARMS_MAX,
    GROUP,
    RECURRING_COUNT,
    RECURRING_NS,
    RECURRING_WINDOW_NS,
    REPAIRED_NS,
    SELF_CLEARING_NS,
    Alarm,
    Alarms,
    CloseLink,
    CommandReply,
    Effect,
    EffectBuffer,
    Exit,
    LogEvent,
    Save,
    SealExitRelease,
    Send,
)
from watchdog.timing.instant import SECOND, Instant


def stands_ns(alarms: Alarms, name: str) -> int:
    """How much longer the alarm stands by itself. It looks ahead for an hour at most."""
    start_ns = alarms.now_ns
    while name not in alarms.over():
        alarms.now_ns += SECOND
        assert alarms.now_ns - start_ns < 3600 * SECOND, "it ends by itself never"
    return alarms.now_ns - start_ns


@pytest.mark.parametrize(
    ("name", "is_warned", "ns"),
    [
        ("VIP_WAS_GONE", True, REPAIRED_NS),
        ("DE_ESCALATION_FAILED", True, SELF_CLEARING_NS),
        ("WHAT_A_LATER_GUARDIAN_SAYS", True, SELF_CLEARING_NS),
        ("SPLIT_BRAIN", False, SELF_CLEARING_NS),
    ],
)
def test_an_alarm_without_a_visible_end_of_its_cause_ends_by_time(
    name: str, is_warned: bool, ns: int
) -> None:
    """Otherwise `status` would stay degraded until the next restart."""
    alarms = Alarms()
    (alarms.warned if is_warned else alarms.raised)(name, "text")
    assert stands_ns(alarms, name) == ns


@pytest.mark.parametrize(("name", "is_warned"), [("VIP_FAILED", True), ("MEMBERS_DIFFER", False)])
def test_an_alarm_with_a_visible_end_of_its_cause_waits_for_it(name: str, is_warned: bool) -> None:
    """However long this takes."""
    alarms = Alarms()
    (alarms.warned if is_warned else alarms.raised)(name, "text")
    alarms.now_ns += 3600 * SECOND
    assert alarms.over() == []
    alarms.repaired(name)
    assert alarms.over() == [name]
    alarms.drop(name)
    alarms.repaired(name)
    assert (alarms.standing, alarms.over()) == ({}, [])


def test_an_alarm_that_keeps_coming_back_does_not_end_in_between() -> None:
    """For example a program that removes the VIP every half minute."""
    alarms = Alarms()
    for _ in range(RECURRING_COUNT):
        alarms.warned("VIP_WAS_GONE", "again")
        alarms.now_ns += RECURRING_WINDOW_NS // RECURRING_COUNT
    assert (
        stands_ns(alarms, "VIP_WAS_GONE") == RECURRING_NS - RECURRING_WINDOW_NS // RECURRING_COUNT
    )
    alarms.now_ns += RECURRING_WINDOW_NS
    alarms.warned("VIP_WAS_GONE", "once more, much later")
    assert stands_ns(alarms, "VIP_WAS_GONE") == REPAIRED_NS


def test_simultaneous_alarms_about_several_vips_count_as_one() -> None:
    """A restart of the network removes the VIPs one by one. It is over when they are back."""
    alarms = Alarms()
    for _ in range(2 * RECURRING_COUNT):
        alarms.warned("VIP_WAS_GONE", "one of them")
        alarms.now_ns += SECOND // 10
    assert stands_ns(alarms, "VIP_WAS_GONE") <= REPAIRED_NS


def test_an_alarm_every_second_counts_as_frequent() -> None:
    """For example two programs that fight over an address."""
    alarms = Alarms()
    for _ in range(20):
        alarms.warned("VIP_WAS_GONE", "again")
        alarms.now_ns += SECOND
    assert stands_ns(alarms, "VIP_WAS_GONE") == RECURRING_NS - SECOND


def test_a_frequent_alarm_ends_a_minute_after_the_last_time() -> None:
    """For example a machine that claims the VIP twice a minute, and never answers a probe."""
    alarms = Alarms()
    for _ in range(RECURRING_COUNT):
        alarms.now_ns += 30 * SECOND
        alarms.warned("VIP_CLAIMED", "02:00")
        alarms.repaired("VIP_CLAIMED")
    assert stands_ns(alarms, "VIP_CLAIMED") == RECURRING_NS


def test_the_history_has_the_ended_alarms_newest_first() -> None:
    """An alarm that stands is not history yet, and a new text is not a new alarm."""
    alarms = Alarms()
    for name in ("A", "B", "C"):
        alarms.now_ns += 1
        alarms.raised(name, "one")
    alarms.raised("A", "two")
    for name in ("A", "B"):
        alarms.drop(name)
    found = [(name, past.text, past.times, past.last_ns) for name, past in alarms.past()]
    assert found == [("B", "one", 1, 2), ("A", "two", 1, 1)]


def test_the_history_is_bounded() -> None:
    """Alarms that are over are dropped first, the oldest before the others."""
    alarms = Alarms()
    alarms.raised("STANDS", "x")
    for number in range(3 * ALARMS_MAX):
        alarms.now_ns += 1
        alarms.raised(f"A{number}", "x")
        alarms.drop(f"A{number}")
    assert len(alarms.history) == 2 * ALARMS_MAX
    assert {"STANDS", f"A{3 * ALARMS_MAX - 1}"} <= alarms.history.keys()


IN_ORDER: list[Effect] = [
    Deescalate(1, "x"),
    Save(1, record()),
    Send("b", hello("a")),
    Send("c", hello("a")),
    OpenRound(1, 1),
    ProbeVip(1, 30),
    SealExitRelease(),
    CheckReady(1),
    LogEvent("a", ()),
    Alarm("A", "x"),
    CommandReply(1, True, ""),
    CloseLink("b", "x"),
    Exit(0, "x"),
]


def test_effects_are_ordered_deescalation_disk_peers_guardian_log() -> None:
    """De-escalation never waits for a disk or a peer."""
    out = EffectBuffer()
    for effect in reversed(IN_ORDER):
        out.put(effect)
    kinds = [GROUP[type(effect)] for effect in out.drain()]
    assert kinds == [GROUP[type(effect)] for effect in IN_ORDER]
    assert kinds == sorted(kinds)


def test_within_a_group_effects_keep_their_order() -> None:
    """Two messages to one peer must not change places."""
    out = EffectBuffer()
    for effect in IN_ORDER:
        out.put(effect)
    assert list(out.drain()) == IN_ORDER


def test_draining_empties_the_buffer() -> None:
    """An effect is performed once."""
    out = EffectBuffer()
    assert out.drain() == ()
    out.log("x", term=1)
    assert out.drain() == (LogEvent("x", (("term", "1"),)),)
    assert out.drain() == ()


def test_every_effect_has_a_group() -> None:
    """A new kind of effect needs a place in the order."""
    from typing import get_args

    assert set(GROUP) == set(get_args(Effect))


def test_an_alarm_is_published_once_until_it_changes_or_ends() -> None:
    """A fault that lasts must not flood the log."""
    out = EffectBuffer()
    for text in ("one", "one", "two", "two"):
        out.alarm("A", text)
    out.clear_alarm("A")
    out.alarm("A", "two")
    out.clear_alarm("B")
    assert [e.text for e in out.drain() if isinstance(e, Alarm)] == ["one", "two", "two"]


def test_the_number_of_active_alarms_is_bounded() -> None:
    """One more is still published, but not kept."""
    out = EffectBuffer()
    for number in range(ALARMS_MAX + 1):
        out.alarm(f"A{number}", "x")
    assert len(out.alarms) == ALARMS_MAX
    assert len(out.drain()) == ALARMS_MAX + 1
    out.alarm("A0", "changed")
    assert out.alarms["A0"] == "changed"


@pytest.mark.parametrize(("active", "is_kept"), [(ALARMS_MAX - 1, True), (ALARMS_MAX, False)])
def test_a_guardian_alarm_beyond_the_limit_leaves_no_details_behind(active, is_kept) -> None:
    """Nothing would remove the details of an alarm that never was active."""
    out = EffectBuffer()
    for number in range(active):
        out.alarm(f"A{number}", "x")
    out.warned("GATE_FAILED", "nft exited with status 1")
    assert ("GATE_FAILED" in out.alarms) is is_kept
    assert ("GATE_FAILED" in out.all_alarms.occurrences) is is_kept


@pytest.mark.parametrize("command", [Extend, Escalate])
def test_a_resignation_cancels_the_commands_that_it_would_overtake(command) -> None:
    out = EffectBuffer()
    out.put(command(1, 1, 1, 1, Instant(0, 0)))
    out.put(Deescalate(2, "why"))
    assert out.drain() == (Deescalate(2, "why"),)
