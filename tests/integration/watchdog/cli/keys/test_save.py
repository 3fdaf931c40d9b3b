"""`quorumdog key save`: which key it writes, and where."""

from pathlib import Path

from click.testing import CliRunner, Result

from ipc.messages import ok
from tests.integration.scripted import ScriptedDaemon
from tests.integration.watchdog.cli.keys.test_stored_key import NEW, OLD, rotated
from watchdog.authkey import fingerprint
from watchdog.cli.group import main


def save(config: str, *words: str) -> Result:
    """Run the command in this process."""
    return CliRunner().invoke(main, ["key", "save", "--config", config, *words])


def test_the_key_file_gets_the_key_in_use(tmp_path: Path) -> None:
    """A second run changes nothing."""
    config = rotated(tmp_path)
    assert save(config).exit_code == 0
    assert (tmp_path / "authkey").read_bytes() == NEW.secret
    assert "has the key in use already" in save(config).stdout


def test_another_file_is_written_only_if_it_is_new(tmp_path: Path) -> None:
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


def test_a_retired_key_without_a_daemon_has_a_way_out(tmp_path: Path) -> None:
    """The current key is lost then, and a new one takes its place."""
    config, file = rotated(tmp_path, NEW), tmp_path / "authkey"
    assert "`quorumdog key gen`" in save(config).stderr
    file.unlink()
    assert CliRunner().invoke(main, ["key", "gen", str(file)]).exit_code == 0
    assert "has the key in use already" in save(config).stdout
