"""`quorumdog replay`: shows what a recorded node did, and where this version differs."""

import lzma
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from tests.unit.watchdog.recordings import record
from watchdog.cli.group import main


def replay(*words: str) -> Result:
    """Run `quorumdog replay` with these arguments."""
    return CliRunner().invoke(main, ["replay", *words])


def test_replay_prints_each_step_with_its_timestamp(tmp_path: Path) -> None:
    """Steps that only renew something are left out."""
    record(tmp_path / "r")
    brief, whole = replay(str(tmp_path / "r")), replay(str(tmp_path / "r"), "--all")
    assert brief.exit_code == whole.exit_code == 0
    assert "2023-11-14T22:13:20.000Z node alpha of alpha, beta, gamma" in brief.stdout
    assert "Welcome last_epoch=0 off_clean=True" in brief.stdout
    assert "30 steps in 2.9 s: the replay matches the recording" in brief.stdout
    assert len(whole.stdout.splitlines()) > len(brief.stdout.splitlines())


def test_the_first_different_decision_is_shown(tmp_path: Path) -> None:
    """With the recorded decision, and the version that made the recording."""
    path = tmp_path / "r"
    record(path)
    text = path.read_text()
    path.write_text(text.replace('"effects":[{"_":"SealWill"},', '"effects":[', 1))
    found = replay(str(path))
    assert found.exit_code == 1
    assert "the replay differs from the recording at 2023-11-14T22:13:2" in found.stderr
    assert "recorded: CheckReady rid=0\n" in found.stderr
    assert "now: SealWill; CheckReady rid=0\n" in found.stderr


def test_a_recording_of_an_earlier_release_is_shown_to_its_end(tmp_path):
    stored = Path("tests/compatibility/releases/0.2.0/services/recording.xz")
    recorded = lzma.decompress((Path(__file__).parents[5] / stored).read_bytes())
    (tmp_path / "r").write_bytes(recorded)
    found = replay(str(tmp_path / "r"), "--all")
    shown = [line for line in found.stdout.splitlines() if not line.startswith(" ")]
    assert (found.exit_code, len(shown)) == (1, recorded.count(b"\n"))


@pytest.mark.parametrize(
    ("text", "code", "words"),
    [
        ("[cluster]\n", 2, "line 1 is not valid JSON"),
        ("{}\n", 2, "is not a recording of `quorumdog run --record`"),
        (None, 3, "No such file or directory"),
    ],
)
def test_a_file_that_is_not_a_recording_is_refused(
    text: str | None, code: int, words: str, tmp_path: Path
) -> None:
    path = tmp_path / "r"
    if text is not None:
        path.write_text(text)
    found = replay(str(path))
    assert found.exit_code == code
    assert words in found.stderr
