"""How commands handle an invalid configuration."""

from pathlib import Path

import click
import pytest

from tests.unit.watchdog.cli.runs import configured
from watchdog.cli.common.configured import flags_of, loaded_or_exit, warn
from watchdog.config.errors import ConfigDiagnostic


def test_flags_are_split_at_the_first_equals_sign() -> None:
    """A value may contain an equals sign."""
    assert flags_of(["cluster.name=a=b", "cluster.port="]) == {
        "cluster.name": "a=b",
        "cluster.port": "",
    }


@pytest.mark.parametrize("flag", ["cluster.port", "port=5", ""])
def test_a_malformed_override_is_rejected(flag: str) -> None:
    """click reports it, with exit code 2."""
    with pytest.raises(click.UsageError, match=r"write TABLE\.KEY=VALUE"):
        flags_of([flag])


@pytest.mark.parametrize(("more", "code"), [("[x]\n", 2), ("[", 2)], ids=["fault", "syntax"])
def test_errors_go_to_stderr_and_exit(
    more: str, code: int, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The output says that nothing was done."""
    with pytest.raises(SystemExit) as caught:
        loaded_or_exit(configured(tmp_path, more))
    assert caught.value.code == code
    printed = capsys.readouterr()
    assert printed.out == ""
    assert "quorumdog.conf:12: " in printed.err
    assert printed.err.endswith("1 error; nothing was done\n")


def test_a_valid_file_is_loaded_with_its_flag_overrides(tmp_path: Path) -> None:
    """Options given as flags replace those in the file."""
    assert loaded_or_exit(configured(tmp_path), ["cluster.port=5"]).config.cluster.port == 5


def test_warnings_are_marked(capsys: pytest.CaptureFixture[str]) -> None:
    """They go to stderr, so that JSON on stdout stays valid."""
    warn([ConfigDiagnostic("f:1", "odd")])
    assert capsys.readouterr().err == "warning: f:1: odd\n"
