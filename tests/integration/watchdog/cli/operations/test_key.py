"""`quorumdog check` compares the key file with the rotated keys.

What `quorumdog key rotate` and `key retire` print, and their exit codes.

`quorumdog key save`: which key it writes, and where.
"""

import json
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from ipc.messages import ok
from tests.integration.scripted import ScriptedDaemon
from watchdog.authkey import fingerprint
from watchdog.cli.demo.scenario import ClusterLayout
from watchdog.cli.group import main
from watchdog.config.derived import cluster_id
from watchdog.core.key_rotation import Key, KeyRing
from watchdog.system import private_file
from watchdog.wire.keyring import RANDOM_SIZE, key_of, pack_ring

OLD, NEW = (key_of(bytes(range(n, n + 32)), cluster_id("demo")) for n in (128, 160))


def rotated(folder: Path, started_with: Key = OLD) -> str:
    """The configuration of a node that uses the new key, while its key file has the old one."""
    (folder / "data").mkdir(mode=0o700)
    stored = pack_ring(
        KeyRing(NEW, retired=(OLD,)), started_with, cluster_id("demo"), bytes(RANDOM_SIZE)
    )
    private_file.replace(folder / "data" / "keys", stored)
    private_file.replace(folder / "authkey", OLD.secret)
    text = ClusterLayout({"alpha": "127.0.0.1"}).text(folder / "authkey", folder)
    private_file.replace(folder / "conf", text.encode())
    return str(folder / "conf")


def test_check_warns_of_an_old_key_file(tmp_path: Path) -> None:
    """The node starts with it, but a copy of it is useless."""
    found = CliRunner().invoke(main, ["check", "--config", rotated(tmp_path)])
    assert (found.exit_code, "is old: this node uses" in found.stdout) == (0, True)


def test_check_refuses_a_key_file_with_which_the_node_cannot_start(tmp_path: Path) -> None:
    """The operator learns it before the restart."""
    found = CliRunner().invoke(main, ["check", "--config", rotated(tmp_path, NEW)])
    assert (found.exit_code, "was retired" in found.stdout) == (2, True)


KEY = {"used": "3f2a-91bc", "new": None, "waiting_for": {}, "unsaved": [], "pki": False}


def run(folder: Path, status: dict[str, object], *words: str) -> Result:
    """Run the command against a daemon that accepts it and reports this status."""
    with ScriptedDaemon(folder / "s", lambda _: ok({"MESSAGE": "done", **status})):
        return CliRunner().invoke(main, ["key", *words, "--timeout=0", f"--socket={folder}/s"])


def test_a_daemon_of_an_earlier_version_must_be_upgraded(tmp_path: Path) -> None:
    """It still runs after an upgrade of the package."""
    found = run(tmp_path, {}, "rotate")
    assert (found.exit_code, "upgrade and restart" in found.stderr) == (1, True)


def test_with_pki_the_operator_learns_that_certificates_stay_valid(tmp_path: Path) -> None:
    """The new key alone does not lock out their holder."""
    found = run(tmp_path, {"key": KEY | {"pki": True}}, "rotate")
    assert (found.exit_code, "replace the CA" in found.stdout) == (0, True)


def test_retire_fails_while_a_member_accepts_the_old_key(tmp_path: Path) -> None:
    """With --json, the output is still a single object."""
    waiting = {"b": "still accepts the old key"}
    found = run(tmp_path, {"key": KEY | {"waiting_for": waiting}}, "retire", "--json")
    assert found.exit_code == 1
    assert json.loads(found.stdout)["waiting_for"] == waiting
    assert "b still accepts the old key" in found.stderr


@pytest.mark.parametrize(("text", "code"), [("2s", 0), ("2", 0), ("-1", 2), ("25h", 2), ("x", 2)])
def test_the_timeout_may_have_a_unit(tmp_path: Path, text: str, code: int) -> None:
    with ScriptedDaemon(tmp_path / "s", lambda _: ok({"MESSAGE": "done", "key": KEY})):
        words = ["key", "rotate", f"--timeout={text}", f"--socket={tmp_path}/s"]
        assert CliRunner().invoke(main, words).exit_code == code


def save(config: str, *words: str) -> Result:
    """Run the command in this process."""
    return CliRunner().invoke(main, ["key", "save", "--config", config, *words])


def test_the_key_file_gets_the_key_in_use(tmp_path: Path) -> None:
    """A second run changes nothing."""
    config = rotated(tmp_path)
    assert save(config).exit_code == 0
    assert (tmp_path / "authkey").read_bytes() == NEW.secret
    assert "has the key in use already" in save(config).stdout


def test_key_save_never_overwrites_a_file_other_than_authkey_file(tmp_path: Path) -> None:
    """It could be the key of another cluster."""
    config, copy = rotated(tmp_path), tmp_path / "copy"
    assert save(config, str(copy)).exit_code == 0
    assert (copy.read_bytes(), (tmp_path / "authkey").read_bytes()) == (NEW.secret, OLD.secret)
    assert "exists already" in save(config, str(copy)).stderr
    assert "cannot be written" in save(config, str(tmp_path / "no" / "copy")).stderr


def test_a_key_that_cannot_be_saved_gets_advice(tmp_path: Path) -> None:
    """A credential, a retired key file, and damage. The key file stays as it is."""
    config = rotated(tmp_path, NEW)
    assert "LoadCredential=" in save(config, "--set=cluster.authkey_file=credential:key").stderr
    assert "was retired" in save(config).stderr
    (tmp_path / "data" / "keys").write_bytes(b"")
    assert "checksum" in save(config).stderr
    assert (tmp_path / "authkey").read_bytes() == OLD.secret


def test_a_key_that_the_daemon_does_not_use_is_not_saved(tmp_path: Path) -> None:
    """Without the rotated keys, the retired one would look like the key in use."""
    config, place = rotated(tmp_path), f"--set=cluster.run_dir={tmp_path}"
    status = ok({"key": {"used": fingerprint(NEW.secret)}})
    with ScriptedDaemon(tmp_path / ".s.PGPOOLWD_CMD.9000", lambda _: status):
        assert save(config, place, str(tmp_path / "right")).exit_code == 0
        (tmp_path / "data" / "keys").unlink()
        assert "the daemon uses the key" in save(config, place).stderr
        assert save(config, place, str(tmp_path / "wrong")).exit_code == 1
    assert not (tmp_path / "wrong").exists()


def test_saving_a_retired_key_without_a_daemon_explains_the_recovery(tmp_path: Path) -> None:
    """The current key is lost then, and a new one takes its place."""
    config, file = rotated(tmp_path, NEW), tmp_path / "authkey"
    assert "`quorumdog key gen`" in save(config).stderr
    file.unlink()
    assert CliRunner().invoke(main, ["key", "gen", str(file)]).exit_code == 0
    assert "has the key in use already" in save(config).stdout
