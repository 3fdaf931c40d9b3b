"""The order of effects, and the alarms."""

from tests.unit.watchdog.core.support import hello, record
from watchdog.child.packets import CheckReady, Deescalate, OpenRound, ProbeVip
from watchdog.core.alarms import ALARMS_MAX
from watchdog.core.effect_buffer import GROUP, EffectBuffer
from watchdog.core.effects import (
    Alarm,
    CloseLink,
    CommandReply,
    Effect,
    Exit,
    LogEvent,
    Save,
    SealExitRelease,
    Send,
)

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
