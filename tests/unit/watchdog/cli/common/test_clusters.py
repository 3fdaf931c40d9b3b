"""Discovery of local clusters, and the choice of ports and directories for a new one."""

from pathlib import Path

import pytest

from watchdog.cli.common import clusters
from watchdog.config import PORT


def write(folder: Path, text: str) -> Path:
    """Write a configuration to this folder."""
    folder.mkdir(parents=True, exist_ok=True)
    file = folder / clusters.FILE_NAME
    file.write_text(text, encoding="utf-8")
    return file


def test_a_cluster_is_found_by_its_name(tmp_path: Path) -> None:
    """The first cluster is found by its configured name, an additional one by its directory."""
    first = write(tmp_path, '[cluster]\nname = "web"\n')
    further = write(tmp_path / "db", '[cluster]\nname = "postgres"\nport = 9001\n')
    assert clusters.find("web", tmp_path) == first
    assert clusters.find("db", tmp_path) == further
    assert clusters.find("postgres", tmp_path) == further
    assert clusters.find("mail", tmp_path) is None
    assert [c.name for c in clusters.known(tmp_path)] == ["web", "postgres"]


def test_an_additional_cluster_derives_its_unit_and_directories_from_its_path() -> None:
    """Commands must find the socket even if the file may not be read."""
    further = Path("/etc/quorumdog/db/quorumdog.conf")
    assert clusters.unit_of(further) == "quorumdog@db"
    assert clusters.run_dir_of(further) == "/run/quorumdog-db"
    for other in ("/etc/quorumdog/quorumdog.conf", "/srv/db/quorumdog.conf"):
        assert clusters.unit_of(Path(other)) == "quorumdog"
        assert clusters.run_dir_of(Path(other)) == "/run/quorumdog"


def test_the_port_is_that_of_the_only_socket(tmp_path: Path) -> None:
    """With several sockets, or none, the default is used."""
    assert clusters.port_in(str(tmp_path / "nowhere")) == PORT
    (tmp_path / ".s.PGPOOLWD_CMD.9001").touch()
    assert clusters.port_in(str(tmp_path)) == 9001
    (tmp_path / ".s.PGPOOLWD_CMD.9002").touch()
    assert clusters.port_in(str(tmp_path)) == PORT


def test_a_new_cluster_gets_free_ports_and_directories(tmp_path: Path) -> None:
    """All ports of other clusters count, except heartbeat ports of earlier versions."""
    write(tmp_path, '[cluster]\nname = "web"\n[lifecheck]\nheartbeat_port = 9001\n[http]\n')
    write(tmp_path / "db", '[cluster]\nname = "db"\nport = 9694\n[http]\nlisten = "0.0.0.0:9002"\n')
    found = list(clusters.known(tmp_path))
    made = clusters.free_resources("mail", tmp_path / "mail", found)
    assert (made.port, made.http_port) == (9001, 8782)
    assert made.data_dir == "/var/lib/quorumdog-mail"
    assert made.run_dir == "/run/quorumdog-mail"
    alone = clusters.free_resources("web", tmp_path, found[:1])
    assert alone == clusters.ClusterDefaults()


UNREAD = ["", "[cluster", "cluster = 3\nvip = 1\n", "x = " + "[" * 9999]


@pytest.mark.parametrize("text", UNREAD, ids=lambda text: text[:9])
def test_a_file_that_cannot_be_read_counts_as_one_with_the_defaults(
    text: str, tmp_path: Path
) -> None:
    """After the file has been corrected, both clusters must be able to run."""
    write(tmp_path, text)
    made = clusters.free_resources("db", tmp_path / "db", clusters.known(tmp_path))
    assert made.port == 9001
    assert made.data_dir == "/var/lib/quorumdog-db"


def test_a_broken_sibling_configuration_is_not_fatal(tmp_path: Path) -> None:
    """Any file may be called quorumdog.conf."""
    file = write(tmp_path / "db", "x = " + "[" * 5000)
    assert [cluster.file for cluster in clusters.known(tmp_path)] == [file]
