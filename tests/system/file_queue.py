"""A pytest plug-in that distributes test files among the lanes of a run (__main__.py).

Every lane collects all tests and goes through the files in the same order. It runs a file if it is
the first lane to claim it. The tests of a file stay together, because they share clusters.
"""

import os
from collections.abc import Iterable
from pathlib import Path
from typing import Final
from urllib.parse import quote

import pytest

HOST_NETWORK: Final = (
    "checks/test_probes_real.py",
    "interfaces/test_http_process.py",
    "postgresql/test_admin.py",
    "postgresql/test_drift.py",
    "postgresql/test_clone.py",
    "postgresql/test_readiness.py",
    "postgresql/test_rejoin.py",
    "postgresql/test_replication.py",
    "postgresql/test_session.py",
    "postgresql/test_start_lock.py",
    "services/test_fence_agents.py",
    "services/test_replicated_servers.py",
)
"""These pick a free port outside of a namespace and bind it later."""
CPU_INTENSIVE: Final = (
    "test_nemesis.py",
    "test_upgrade.py",
    "providers/test_aws.py",
    "two_node/test_postgresql.py",
    "install/test_install.py",
)
"""Together, these would make other tests miss their deadlines."""
FIRST_LANE: Final = (*CPU_INTENSIVE, *HOST_NETWORK)
"""Only lane 0 runs these, so they never overlap."""
LONGEST: Final = (
    "postgresql/test_cluster.py",
    "two_node/test_gateway.py",
    "network/test_loss.py",
    "network/test_bgp.py",
    "postgresql/test_replay.py",
    "postgresql/test_restore.py",
    "postgresql/test_disks.py",
    "postgresql/test_prepare.py",
    "postgresql/test_load_balancer.py",
    "two_node/test_changes.py",
    "operations/test_members.py",
    "services/test_faults.py",
    "test_package_upgrade.py",
    "operations/test_demo.py",
    "two_node/test_manual.py",
    "two_node/test_services.py",
    "postgresql/test_with_services.py",
    "failover/test_unmoved.py",
    "test_json_fields.py",
    "services/test_agents.py",
    "services/test_promotion.py",
    "operations/test_notify_scripts.py",
    "operations/test_rolling.py",
    "operations/test_why.py",
    "network/test_gate_cluster.py",
    "security/test_bad_input_state.py",
    "security/test_bad_input_start.py",
    "two_node/test_fence.py",
    "providers/test_hetzner.py",
    "providers/test_dns.py",
    "postgresql/test_volumes.py",
    "operations/test_pgpool.py",
    "services/test_record.py",
    "services/test_fence.py",
    "two_node/test_second_link.py",
)
"""These start first, so that all lanes finish at about the same time."""


def files_of_lane(lane: int, files: Iterable[Path]) -> list[Path]:
    """Return the files that a lane may run, in the order in which it tries to claim them."""
    folder = Path(__file__).parent
    rank = {folder / name: place for place, name in enumerate((*FIRST_LANE, *LONGEST))}
    reserved = {folder / name for name in FIRST_LANE if lane != 0}
    return sorted(set(files) - reserved, key=lambda file: (rank.get(file, len(rank)), file))


class FileQueue:
    """`claims` is a directory that all lanes share. It gets one entry for each claimed file."""

    def __init__(self, claims: Path, lane: int) -> None:
        self._claims = claims
        self._lane = lane

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session: pytest.Session) -> bool | None:
        if session.testsfailed or session.config.option.collectonly:
            return None  # pytest's own loop handles both
        for file in files_of_lane(self._lane, (item.path for item in session.items)):
            if self._claim(file):
                _run(session, [item for item in session.items if item.path == file])
        return True

    def _claim(self, file: Path) -> bool:
        try:
            (self._claims / quote(os.path.relpath(file), safe="")).touch(exist_ok=False)
        except FileExistsError:
            return False
        return True


def _run(session: pytest.Session, items: list[pytest.Item]) -> None:
    """The next file is not known yet, so the last test tears all fixtures down."""
    for item, following in zip(items, [*items[1:], None], strict=True):
        item.ihook.pytest_runtest_protocol(item=item, nextitem=following)
        if session.shouldfail:
            raise session.Failed(session.shouldfail)
        if session.shouldstop:
            raise session.Interrupted(session.shouldstop)
