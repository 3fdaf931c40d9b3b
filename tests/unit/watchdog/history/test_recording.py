"""A recording returns exactly what was recorded, and shows a step that is now decided otherwise.

The recorder writes to a new file each time.
"""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from tests.support import at
from tests.unit.watchdog.recordings import record, replayed, start
from watchdog.core import effects, events, messages
from watchdog.core.effects import LogEvent
from watchdog.core.messages import Tenure
from watchdog.history.recording import Recording, RecordingError, ReplayedStep, decode, encode


def test_the_next_process_does_not_overwrite_the_recording(tmp_path: Path) -> None:
    """The guardian starts the next process with the same file name."""
    for count in (10, 20, 30):
        record(tmp_path / "r", count)
    assert [replayed(tmp_path / name) for name in ("r", "r.1", "r.2")] == [10, 20, 30]


TENURE = Tenure("beta", b"i" * 16, 3)
VALUES = (
    events.Ticked(),
    events.LinkClosed("beta", b"\x00\xff" * 8, 'quote " and \n newline'),
    events.LifecheckReported("beta", events.Verdict.DEAD, "probe"),
    events.CommandReceived(1, events.Command.SWITCHOVER, None, "x"),
    events.MessageReceived(
        "beta", b"i" * 16, messages.Vote(7, TENURE, 1, at(5), 1200, b"d" * 32, TENURE)
    ),
    effects.Save(1, effects.HardState(1, 2**63, None, 0, b"d" * 32, (("alpha", 1), ("beta", 2)))),
    effects.StateChanged("a", "b", "c", "d", 1, None),
    (1, (2, "x"), None, True),
)


@pytest.mark.parametrize("value", VALUES, ids=lambda value: type(value).__name__)
def test_value_survives_writing_and_reading(value: object) -> None:
    """With its type: an Instant must not become a tuple."""
    text = json.dumps(encode(value))
    assert decode(json.loads(text)) == value


def test_the_start_record_survives_a_round_trip() -> None:
    """Settings, timing and members: all that decisions depend on."""
    assert decode(json.loads(json.dumps(encode(start())))) == start()


def test_replay_gives_the_same_effects(tmp_path: Path) -> None:
    """The core decides by its inputs alone."""
    record(tmp_path / "r")
    assert replayed(tmp_path / "r") == 30


def test_a_step_with_different_effects_is_detected(tmp_path: Path) -> None:
    """This happens with a recording of another version."""
    path = tmp_path / "r"
    record(path)
    text = path.read_text()
    path.write_text(text.replace('"effects":[{"_":"SealWill"},', '"effects":[', 1))
    steps = list(Recording(path).replay())
    assert [step.effects == step.recorded for step in steps].count(False) == 1


def test_line_cut_off_by_a_crash_is_ignored(tmp_path: Path) -> None:
    """Recordings of crashed processes are the interesting ones."""
    path = tmp_path / "r"
    record(path)
    path.write_bytes(path.read_bytes()[:-10])
    assert replayed(path) == 29


def test_a_file_that_is_not_a_recording_is_refused(tmp_path: Path) -> None:
    """The error names the file, because an operator has chosen it."""
    path = tmp_path / "r"
    path.write_text('{"schema":99}\n')
    with pytest.raises(RecordingError, match="r is not a recording"):
        Recording(path)


@pytest.mark.parametrize("data", [b"", b"\xff\xfe\n", b"[]\n", b"text\n", b'{"schema":1'])
def test_a_file_with_arbitrary_content_is_refused(data: bytes, tmp_path: Path) -> None:
    """An operator may name the wrong one."""
    path = tmp_path / "r"
    path.write_bytes(data)
    with pytest.raises(RecordingError):
        Recording(path)


def test_a_recording_with_unknown_types_is_refused(tmp_path: Path) -> None:
    """Another version may have other events."""
    path = tmp_path / "r"
    record(path)
    path.write_text(path.read_text().replace('"_":"Ticked"', '"_":"Rang"'))
    with pytest.raises(RecordingError, match="unknown type or field: 'Rang'"):
        list(Recording(path).replay())


def test_the_seed_decides_the_random_delays_of_a_node() -> None:
    """Otherwise a recording with random delays could not be replayed."""
    one, same, other = start(), start(), replace(start(), seed=43)
    drawn = [begin.node()._parts.ctx.rng.random() for begin in (one, same, other)]
    assert drawn[0] == drawn[1] != drawn[2]


def test_a_reworded_log_line_is_not_another_decision() -> None:
    recorded = (LogEvent("lease_lost", (("why", "no reply"),)),)
    assert ReplayedStep(None, None, (LogEvent("lease_lost", ()),), recorded).is_reproduced
    assert not ReplayedStep(None, None, (LogEvent("elected", ()),), recorded).is_reproduced
