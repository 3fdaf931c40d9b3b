"""The demo writes configurations that the daemon accepts."""

from pathlib import Path

import pytest

from watchdog.cli.demo.scenario import ClusterLayout
from watchdog.config.load import validate

ADDRESSES = {"alpha": "10.77.0.11", "beta": "10.77.0.12", "gamma": "10.77.0.13"}
LAYOUTS = {
    "plain": ClusterLayout(ADDRESSES),
    "with VIPs": ClusterLayout(
        ADDRESSES, vips=("10.77.0.100/24", "fd77::100/64"), timing="fast", scheduling="rt"
    ),
    "with a witness": ClusterLayout(ADDRESSES, nodes={"gamma": 'role = "witness"'}),
    "with hooks": ClusterLayout(ADDRESSES, tables='[hooks]\nescalation = "/bin/true"'),
    "with more of the cluster": ClusterLayout(ADDRESSES, cluster='failback = "auto"', port=9100),
    "with a service": ClusterLayout(ADDRESSES, has_service=True),
    "with files of the node's own": ClusterLayout(
        ADDRESSES, tables='[check.x]\npidfile = "{home}/x.pid"\n'
    ),
}


@pytest.mark.parametrize("name", LAYOUTS)
def test_the_written_configuration_is_valid(name: str, tmp_path: Path) -> None:
    """The only errors concern files that this test does not create."""
    key = tmp_path / "key"
    key.write_bytes(bytes(range(100, 132)))
    key.chmod(0o600)
    file = tmp_path / "quorumdog.conf"
    text = LAYOUTS[name].text(key, tmp_path)
    file.write_text(text, encoding="utf-8")
    found = validate(str(file))
    assert not found.errors, [str(fault) for fault in found.errors]
    assert found.loaded is not None
    assert list(found.loaded.config.nodes) == list(ADDRESSES)
    assert found.loaded.config.cluster.timing == LAYOUTS[name].timing
    assert len(found.loaded.config.vip) == len(LAYOUTS[name].vips)
