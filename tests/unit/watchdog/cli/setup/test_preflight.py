"""Ports, directories and VIPs that two clusters on one machine both use."""

from pathlib import Path

from tests.unit.watchdog.cli.runs import configured
from watchdog.cli.common.clusters import LocalCluster, known
from watchdog.cli.setup.preflight import shared
from watchdog.config.load import load

VIP = """
[vip.v]
address = "10.0.0.100/24"
interface = "eth0"
"""


def test_each_port_or_directory_that_two_clusters_share_is_reported(tmp_path: Path) -> None:
    """After copying a file and changing only the name, both clusters would have the same VIP."""
    file = Path(configured(tmp_path, VIP))
    config = load(str(file)).config
    (tmp_path / "db").mkdir()
    copy = tmp_path / "db/quorumdog.conf"
    copy.write_text(file.read_text().replace('name = "c"', 'name = "db"'), encoding="utf-8")
    found = [problem.path[-1] for problem in shared(config, file, known(tmp_path))]
    assert found == ["port", "data_dir", "run_dir", "address"]
    [first, *_] = shared(config, file, known(tmp_path))
    assert "`cluster.port` 9000 is also used by the cluster db" in first.what


def test_a_copy_of_the_same_cluster_is_not_a_conflict(tmp_path: Path) -> None:
    """People keep a copy of the file before a change."""
    file = Path(configured(tmp_path))
    config = load(str(file)).config
    kept = LocalCluster(tmp_path / "before/quorumdog.conf", "c", frozenset({9000}))
    assert list(shared(config, file, [kept])) == []
