"""`key gen`: the key is random and private, and never replaces another one."""

from pathlib import Path

import pytest

from tests.unit.watchdog.cli.runs import run
from watchdog.cli.common import clusters
from watchdog.cli.operations import key as key_command


def test_key_is_32_random_bytes_for_the_owner_alone(tmp_path: Path) -> None:
    """Two keys differ."""
    for name in ("one", "two"):
        assert run("key", "gen", f"{tmp_path}/{name}").exit_code == 0
    one, two = (tmp_path / "one").read_bytes(), (tmp_path / "two").read_bytes()
    assert len(one) == len(two) == 32
    assert one != two
    assert (tmp_path / "one").stat().st_mode & 0o777 == 0o600


def test_key_is_never_printed(tmp_path: Path) -> None:
    """Terminals keep their output."""
    output = run("key", "gen", f"{tmp_path}/k").output
    key = (tmp_path / "k").read_bytes()
    assert key.hex() not in output
    assert output.isascii()


def test_existing_key_is_kept(tmp_path: Path) -> None:
    """A new key would exclude the node from its cluster."""
    (tmp_path / "k").write_text("precious")
    result = run("key", "gen", f"{tmp_path}/k")
    assert result.exit_code == 1
    assert "exists already" in result.output
    assert (tmp_path / "k").read_text() == "precious"


def test_a_missing_directory_is_reported(tmp_path: Path) -> None:
    """The message has the command that creates it."""
    result = run("key", "gen", f"{tmp_path}/none/k")
    assert result.exit_code == 1
    assert f"mkdir -p {tmp_path}/none" in result.output


def test_a_directory_is_rejected_as_the_key_file(tmp_path: Path) -> None:
    """The message must not advise to move the directory away."""
    result = run("key", "gen", str(tmp_path))
    assert result.exit_code == 1
    assert f"name the file in it: {tmp_path}/authkey" in result.output


@pytest.mark.parametrize(
    ("option", "arguments", "expected"),
    [
        ('authkey_file = "/keys/web"', [], ["/keys/web"]),
        ('authkey_file = "/keys/web"', ["other"], ["other"]),
        ('authkey_file = "credential:key"', [], []),
        ("", [], ["/etc/quorumdog/authkey"]),
        ("authkey_file = broken", [], []),
    ],
)
def test_the_key_of_a_named_cluster_goes_to_its_authkey_file(
    tmp_path, monkeypatch, option, arguments, expected
):
    config, written = tmp_path / "quorumdog.conf", []
    config.write_text(f"[cluster]\n{option}\n")
    monkeypatch.setattr(clusters, "find", {"web": config}.get)
    monkeypatch.setattr(key_command, "write_key", written.append)
    result = run("key", "gen", "--cluster", "web", *arguments)
    assert list(map(str, written)) == expected
    assert ("key gen FILE" in result.output) == (result.exit_code == 1) == (not expected)
