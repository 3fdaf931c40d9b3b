"""The commands that start the daemon: by a unit, with a wheel's script, or by hand.

The systemd unit whose restrictions apply to a hook.
"""

from pathlib import Path

import pytest

from watchdog.cli.setup import unit


@pytest.mark.parametrize(
    ("file", "expected"),
    [
        ("/etc/quorumdog/quorumdog.conf", "quorumdog.service"),
        ("/etc/quorumdog/../quorumdog/quorumdog.conf", "quorumdog.service"),
        ("/etc/quorumdog/shop/quorumdog.conf", "quorumdog@shop.service"),
        ("/srv/quorumdog.conf", ""),
        ("/etc/quorumdog/shop/other.conf", ""),
    ],
)
def test_the_unit_is_derived_from_the_configuration_path(file: str, expected: str) -> None:
    """A file in another place has no unit, so its hooks are tested without restrictions."""
    assert unit.unit_of(file) == expected


def test_missing_restrictions_are_explained() -> None:
    """A hook that works without them may fail later."""
    assert unit.installed("/srv/quorumdog.conf") == "no unit uses this configuration file"


def test_properties_are_passed_on_as_systemd_shows_them() -> None:
    """An empty set of capabilities is a restriction, but an empty user is not."""
    said = {
        "User": "",
        "CapabilityBoundingSet": "",
        "ProtectSystem": "strict",
        "ReadWritePaths": "/var/lib/quorumdog",
        "RuntimeDirectory": "quorumdog-shop",
        "StateDirectory": "quorumdog-shop:other",
        "LoadState": "loaded",
    }
    assert list(unit._properties(said)) == [
        "CapabilityBoundingSet=",
        "ProtectSystem=strict",
        "ReadWritePaths=/var/lib/quorumdog",
        "ReadWritePaths=-/run/quorumdog-shop",
        "ReadWritePaths=-/var/lib/quorumdog-shop",
    ]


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
