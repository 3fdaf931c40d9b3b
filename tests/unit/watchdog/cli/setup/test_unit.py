"""The commands that start the daemon: by a unit, with a wheel's script, or by hand."""

from pathlib import Path

import pytest

from watchdog.cli.setup import unit

ENABLE = "systemctl enable --now quorumdog"


def test_an_installed_unit_starts_the_daemon(tmp_path: Path, monkeypatch) -> None:
    """`make install` and the Debian package install the unit."""
    (tmp_path / "quorumdog.service").touch()
    monkeypatch.setattr(unit, "DIRECTORIES", (str(tmp_path / "nowhere"), str(tmp_path)))
    assert unit.start_commands() == [ENABLE]


def test_without_a_unit_systemctl_is_not_mentioned(monkeypatch) -> None:
    """A command for a missing unit would fail."""
    monkeypatch.setattr(unit, "DIRECTORIES", ())
    monkeypatch.setattr(unit, "installer", lambda: None)
    (line,) = unit.start_commands(run="quorumdog run --config x")
    assert line.startswith("quorumdog run --config x ")
    assert "systemctl" not in line


def test_a_wheel_installs_its_unit_first(tmp_path: Path, monkeypatch) -> None:
    """pip cannot write to the directories of systemd, so a script in the wheel does."""
    script = tmp_path / unit.INSTALLER
    script.parent.mkdir(parents=True)
    script.touch()
    monkeypatch.setattr(unit, "DIRECTORIES", ())
    monkeypatch.setattr(unit.sysconfig, "get_path", lambda *_: str(tmp_path))
    first, second = unit.start_commands()
    assert first.startswith(f"sh {script} ")
    assert second == ENABLE


@pytest.mark.parametrize(("name", "there"), [("quorumdog@.service", True), ("x.service", False)])
def test_an_instance_needs_its_template(name: str, there, tmp_path: Path, monkeypatch) -> None:
    """`quorumdog@web` is started by `quorumdog@.service`."""
    (tmp_path / name).touch()
    monkeypatch.setattr(unit, "DIRECTORIES", (str(tmp_path),))
    monkeypatch.setattr(unit, "installer", lambda: None)
    started = unit.start_commands("quorumdog@web.service", "by hand")
    assert (started == ["systemctl enable --now quorumdog@web"]) == there
