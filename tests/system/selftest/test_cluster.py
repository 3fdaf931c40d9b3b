"""Self-tests of the harness: its faults take effect, and its observer detects overlaps.

All other system tests rely on this.
"""

import itertools
import os
import socket
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import Final

import pytest

from harness.cluster import VIPS, SystemCluster, run_cluster
from harness.process_lab import children
from harness.safety import SafetyViolation
from tests.system.observers import scenario
from watchdog.cli.demo.lab import LabError, TooLateError
from watchdog.cli.demo.observer import inside
from watchdog.guardian import sentinel

PORT: Final = 7000
WAIT_S: Final = 0.3
PATIENCE_S: Final = 20.0
LATE: Final = TooLateError("waited 20 s")


class UdpListeners:
    """A UDP socket in the namespace of every node."""

    def __init__(self, cluster: SystemCluster) -> None:
        self._places = cluster.lab.places
        self._sockets = {
            name: inside(place.namespace, partial(_bound, place.address))
            for name, place in self._places.items()
        }

    def hears(self, source: str, target: str) -> bool:
        """True if a datagram from `source` arrives at `target`."""
        sending, receiving = self._sockets[source], self._sockets[target]
        sending.sendto(b"?", (self._places[target].address, PORT))
        try:
            return receiving.recv(8) == b"?"
        except TimeoutError:
            return False

    def close(self) -> None:
        for one in self._sockets.values():
            one.close()


def _bound(address: str) -> socket.socket:
    made = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    made.settimeout(WAIT_S)
    made.bind((address, PORT))
    return made


def test_each_cut_affects_only_its_nodes_and_can_be_undone() -> None:
    """Both directions for a cut, one for a block. Other nodes are not affected."""
    with run_cluster(3, start=False) as cluster, closing(UdpListeners(cluster)) as listener:
        pairs = list(itertools.permutations(cluster.names, 2))
        assert all(listener.hears(*pair) for pair in pairs)
        cluster.cut("alpha")
        assert {pair for pair in pairs if listener.hears(*pair)} == {
            ("beta", "gamma"),
            ("gamma", "beta"),
        }
        cluster.heal("alpha")
        assert all(listener.hears(*pair) for pair in pairs)
        cluster.block("alpha", "beta")
        assert {pair for pair in pairs if not listener.hears(*pair)} == {("alpha", "beta")}
        cluster.unblock("alpha", "beta")
        assert all(listener.hears(*pair) for pair in pairs)


def test_an_overlap_is_seen_however_short() -> None:
    """The tolerance is 0. A hand-over without an overlap has one holder."""
    vip = VIPS[0]
    with run_cluster(2, start=False) as cluster:
        cluster.may_hold = None
        cluster.lab.add_address("alpha", vip)
        cluster.lab.remove_address("alpha", vip)
        cluster.lab.add_address("beta", vip)
        cluster.wait("beta holds", lambda: cluster.holding() == {"beta"}, PATIENCE_S)
        cluster.expect_one_holder()
        cluster.lab.add_address("alpha", vip)
        cluster.lab.remove_address("beta", vip)
        cluster.wait("alpha holds", lambda: cluster.holding() == {"alpha"}, PATIENCE_S)
        assert cluster.holders().nodes == ("alpha", "beta")


def test_two_holders_are_reported_also_after_another_failure() -> None:
    """Otherwise a failure that is excused, because the machine stalled, would hide them."""

    def fail() -> None:
        with run_cluster(2, start=False) as cluster:
            for name in cluster.names:
                cluster.lab.add_address(name, VIPS[0])
            raise LATE

    with pytest.raises(SafetyViolation) as found:
        fail()
    assert found.value.__cause__ is LATE


def test_holders_are_also_counted_after_a_failed_scenario() -> None:
    """By the kernels' events since it began, however short the overlap was."""

    def fail(cluster: SystemCluster) -> None:
        with scenario(cluster) as run:
            cluster.lab.add_address(run.others[0], VIPS[0])
            with suppress(LabError):  # the daemon there may have been quicker
                cluster.lab.remove_address(run.others[0], VIPS[0])
            raise LATE

    with run_cluster(3) as cluster:
        with pytest.raises(SafetyViolation) as found:
            fail(cluster)
        assert found.value.__cause__ is LATE


def test_a_cluster_forms_and_its_processes_are_found_and_frozen() -> None:
    """Guardian and node process are distinguished. A frozen node must not delay the end."""
    with run_cluster(3) as cluster:
        leader = cluster.wait_healthy()
        cluster.wait("the leader holds", lambda: cluster.holding() == {leader}, PATIENCE_S)
        assert cluster.guardian_pid(leader) != cluster.node_pid(leader)
        other = next(name for name in cluster.names if name != leader)
        cluster.freeze(other, "both")
        assert cluster.cluster.status(other) is None
        cluster.thaw(other, "both")
        assert cluster.wait_healthy() == leader
        cluster.expect_one_holder()


def test_no_process_of_a_daemon_can_delay_the_timestamps_of_the_observer() -> None:
    with run_cluster(2, start=False) as cluster:
        journal = bytes(cluster.journal.path)
        commands = {x: Path(f"/proc/{x}/cmdline").read_bytes() for x in children(os.getpid())}
        (observer,) = (pid for pid, command in commands.items() if journal in command)
        assert os.sched_getparam(observer).sched_priority > sentinel.PRIORITY
