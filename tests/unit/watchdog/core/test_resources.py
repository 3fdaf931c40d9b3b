"""What the election keeps for the service runner."""

from dataclasses import replace

from tests.wire.samples import FULL
from watchdog.core.effect_buffer import EffectBuffer
from watchdog.core.events import ServicesReported
from watchdog.core.messages import Beacon, Hello, Tenure
from watchdog.core.resources import SHORT_NOTE_SIZE, ResourceManagers, rest_of, whole_note
from watchdog.wire.codec import decode, encode


def test_only_the_release_of_the_followed_tenure_ends_its_epoch() -> None:
    """A late RELEASE of an earlier tenure must not spare a node the fence."""
    beacon = next(message for message in FULL if isinstance(message, Beacon))
    services = ResourceManagers(EffectBuffer(), is_used=True)
    services.followed = replace(beacon, tenure=Tenure("a", b"1" * 16, 2), epoch=7)
    for other in (Tenure("a", b"1" * 16, 1), Tenure("a", b"2" * 16, 9)):
        services.release_received(other)
    assert services.released == 0
    services.release_received(services.followed.tenure)
    assert services.released == 7


def test_an_alarm_lasts_while_the_runner_reports_it() -> None:
    """It cannot raise those of the election."""
    out = EffectBuffer()
    services = ResourceManagers(out, is_used=True)
    services.reported(ServicesReported(alarms=(("FENCE_FAILED", "no"), ("SPLIT_BRAIN", "no"))))
    assert list(out.alarms) == ["FENCE_FAILED"]
    services.reported(ServicesReported())
    assert not out.alarms


def test_the_longest_note_arrives_whole() -> None:
    """A short one adds nothing to HELLO."""
    note = "0123456789abcdef" * 1024
    hello = next(message for message in FULL if isinstance(message, Hello))
    sent = replace(hello, note=note[:SHORT_NOTE_SIZE], note_rest=rest_of(note))
    got = decode(encode(sent), "a")
    assert isinstance(got, Hello)
    assert (whole_note(got), rest_of("short")) == (note, ())
