"""`quorumdog check` compares the key file with the rotated keys."""

from pathlib import Path

from click.testing import CliRunner

from watchdog.cli.demo.cluster import ClusterLayout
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
