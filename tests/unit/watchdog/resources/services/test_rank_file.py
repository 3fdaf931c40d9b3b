"""The data ranks after a restart of the runner, and after a reboot."""

import pytest

from watchdog.resources.services.rules.payload import DataRank, ServicesPayload
from watchdog.resources.services.rules.rank import ranks_after_reboot
from watchdog.resources.services.runner import RankFile

RANKS = {"db": DataRank(7, 7, is_live=True, is_source=True)}
STORED = ServicesPayload(ranks=ranks_after_reboot(RANKS))


def test_an_instance_is_still_live_after_a_restart_of_the_runner(tmp_path):
    RankFile(str(tmp_path / "run")).write(RANKS)
    assert RankFile(str(tmp_path / "run")).restore(STORED).ranks == RANKS


@pytest.mark.parametrize("contents", [None, b"", b'{"rows":', b"\xff"])
def test_without_a_valid_file_the_instance_counts_as_restarted(tmp_path, contents):
    if contents is not None:
        (tmp_path / "ranks").write_bytes(contents)
    assert RankFile(str(tmp_path)).restore(STORED).ranks == {"db": DataRank(7, 7, is_source=True)}


def test_the_file_of_an_earlier_installation_is_ignored(tmp_path):
    RankFile(str(tmp_path)).write(RANKS)
    assert RankFile(str(tmp_path)).restore(ServicesPayload()).ranks == {}
