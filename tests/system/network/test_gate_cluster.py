"""The gate in a cluster of real daemons: frozen as a whole, rules flushed or reloaded, killed.

Frames from each VIP are recorded at every node's own port of the network, with the kernel's time.
Addresses prove nothing here, because a gate silences one that still exists.
"""

import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path
from typing import Final

import pytest

from harness.cluster import SystemCluster, run_cluster
from harness.deadlines import expect_in_time
from harness.safety import SafetyViolation
from tests.system.guardian.bench import in_namespace
from tests.system.network.gated import Frame, FrameRecorder
from tests.system.observers import MS, Scenario, scenario, timing
from watchdog.cli.demo.lab import VIP, VIP6
from watchdog.guardian.network import gate
from watchdog.guardian.network.gate import NftSocket
from watchdog.timing.instant import SECOND

TICKS_NS: Final = 30 * MS
"""How late the kernel's clock can be: docs/internals/election.md."""
ASK_S: Final = 0.01
RELOADS_S: Final = 20.0
RULES: Final = 10_000
COUNTED_S: Final = 3.0


@pytest.fixture(scope="module")
def three() -> Iterator[SystemCluster]:
    """Three nodes, which every scenario leaves healthy."""
    with run_cluster(3) as cluster:
        yield cluster


class Ports:
    """Asks every node for the VIPs at its own port, and records the frames of each."""

    def __init__(self, cluster: SystemCluster) -> None:
        network = cluster.lab.network
        self._ears = {name: FrameRecorder(network, f"p-{name}"[:15]) for name in cluster.names}
        self.frames: dict[str, list[Frame]] = {name: [] for name in cluster.names}
        self._ends = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def last_ns(self, name: str) -> int:
        """When a node last sent a frame from a VIP."""
        return max((frame.at_ns for frame in self.frames[name]), default=0)

    def longest_gap_ns(self, name: str) -> int:
        """The longest time between two such frames of a node."""
        times = [frame.at_ns for frame in self.frames[name]]
        return max(later - earlier for earlier, later in pairwise(times))

    def after(self, name: str, at_ns: int) -> list[Frame]:
        """The frames of a node after that time."""
        return [frame for frame in self.frames[name] if frame.at_ns > at_ns]

    def expect_no_overlap(self, giver: str, taker: str) -> None:
        """Check that a node was silent before the next one began. Raises SafetyViolation."""
        if self.last_ns(giver) >= (first := min(frame.at_ns for frame in self.frames[taker])):
            both_ms = (self.last_ns(giver) - first) / MS
            raise SafetyViolation(f"{giver} and {taker} spoke for a VIP for {both_ms} ms")

    def start(self) -> None:
        """Start recording."""
        self._thread.start()

    def close(self) -> None:
        self._ends.set()
        self._thread.join()
        for recorder in self._ears.values():
            recorder.close()

    def _run(self) -> None:
        while not self._ends.wait(ASK_S):
            for name, recorder in self._ears.items():
                recorder.ask()
                self.frames[name] += recorder.heard()


@contextmanager
def listening(cluster: SystemCluster) -> Iterator[tuple[Scenario, Ports]]:
    """Begin a scenario that captures frames at every port. Two nodes may have the addresses."""
    with scenario(cluster, most=None) as run:
        ports = Ports(cluster)
        ports.start()
        try:
            run.wait("heard", lambda: bool(ports.frames[run.leader]))
            yield run, ports
        finally:
            ports.close()


def nft(cluster: SystemCluster, name: str, *words: str, text: str = "") -> str:
    """Run nft on the machine of a node, and return its output."""
    command = cluster.lab.command(name, ["nft", *words])
    done = subprocess.run(command, input=text, capture_output=True, text=True, check=True)
    return done.stdout


def lease(cluster: SystemCluster, name: str) -> int:
    """The number of tables of a node that have a lease."""
    return nft(cluster, name, "list", "ruleset").count(" expires ")


def wait_mended(run: Scenario, ports: Ports, count: int) -> None:
    """Wait for the alarm with this number, a lease, and an answer after that."""
    alarm = "event=gate_was_gone"
    run.wait("alarm", lambda: run.log(run.leader).count(alarm) >= count)
    run.wait("a lease", lambda: lease(run.cluster, run.leader) >= 3)
    since = time.time_ns()
    run.wait("heard", lambda: bool(ports.after(run.leader, since)))


def test_every_node_has_a_gate_and_only_the_coordinator_has_a_lease(three: SystemCluster) -> None:
    """A standby can be a client of the VIP although its own gate is closed."""
    with scenario(three) as run:
        for name in three.names:
            assert three.status(name)["gate"] == "nft"
            assert nft(three, name, "list", "tables").count("quorumdog_") == 3
        for name in run.others:
            for vip in (VIP, VIP6):
                ping = three.lab.command(name, ["ping", "-c", "3", "-i", "0.2", "-W", "5", vip])
                done = subprocess.run(ping, capture_output=True, text=True, check=False)
                assert done.returncode == 0, done.stdout
            assert "elements" not in nft(three, name, "list", "ruleset").partition("tickets")[0]
        run.wait("a lease", lambda: lease(three, run.leader) >= 3)


def generation(cluster: SystemCluster, name: str) -> int:
    """The number of nf_tables transactions on the machine of a node."""
    with in_namespace(cluster.lab.places[name].namespace):
        kernel = NftSocket()
        try:
            return gate.generation(kernel.ask(gate.GENERATION))
        finally:
            kernel.close()


def test_a_renewal_is_one_transaction(three: SystemCluster) -> None:
    """With kernel auditing, each one is a line in the log of the machine."""
    with scenario(three) as run:
        first, began = generation(three, run.leader), time.monotonic()
        three.pause(COUNTED_S)
        count, seconds = generation(three, run.leader) - first, time.monotonic() - began
        rounds = seconds * SECOND / timing(three).beacon_ns
        print(f"{count} transactions for {rounds:.1f} rounds in {seconds:.1f} s")
        expect_in_time(0.5 * rounds < count < 1.5 * rounds)


@pytest.mark.promise
@pytest.mark.needs("named_namespaces", "raw_sockets", "nftables", "ipv6")
def test_a_frozen_node_is_silent_by_the_hard_deadline_and_before_its_successor_answers(
    three: SystemCluster,
) -> None:
    """Guardian, sentinel and node process are frozen, and the address stays.

    Only the kernel acts.
    """
    with listening(three) as (run, ports):
        three.freeze(run.leader, "all")
        stopped = time.time_ns()
        try:
            following = three.wait_coordinator(other_than=run.leader)
            run.wait("the next is heard", lambda: bool(ports.frames[following]))
            last = ports.last_ns(run.leader)
            took_ms = (last - stopped) / MS
            hard_ns = timing(three).hard_ms * MS
            expect_in_time(last <= stopped + hard_ns + TICKS_NS, f"heard for {took_ms:.0f} ms")
            ports.expect_no_overlap(run.leader, following)
            print(f"silent {took_ms:.0f} ms after all was stopped; hard is {hard_ns // MS} ms")
            three.pause(0.5)
        finally:
            three.thaw(run.leader, "all")
        run.wait("off", lambda: "event=off " in run.log(run.leader))
        three.wait_healthy()
        if ports.last_ns(run.leader) != last:
            raise SafetyViolation(f"{run.leader} spoke for a VIP when it woke")


def test_a_flush_of_all_rules_is_repaired_and_moves_nothing() -> None:
    """After two checks and two beacons all is as before, with an alarm in the log."""
    with run_cluster(3) as cluster, listening(cluster) as (run, ports):  # its alarm stays for long
        for count in (1, 2, 3):
            nft(cluster, run.leader, "flush", "ruleset")
            wait_mended(run, ports, count)
        print(f"the VIP stood still for {ports.longest_gap_ns(run.leader) // MS} ms")
        standby = run.others[0]
        nft(cluster, standby, "flush", "ruleset")
        run.wait("mended", lambda: nft(cluster, standby, "list", "tables").count("quorumdog_") == 3)
        run.stays_calm(run.leader)
        assert run.changes() == []
        assert cluster.status(run.leader)["gate"] == "nft"


def test_reloads_of_ten_thousand_foreign_rules_move_nothing(three: SystemCluster) -> None:
    """Once a second for 20 s. Calls to the kernel wait in a thread of their own."""
    rules = "".join(
        f"add rule inet big c ip saddr 10.{n >> 8}.{n & 255}.9 accept\n" for n in range(RULES)
    )
    reload = "add table inet big\nflush table inet big\nadd chain inet big c\n" + rules
    with listening(three) as (run, ports):
        end = time.monotonic() + RELOADS_S
        count = 0
        while time.monotonic() < end:
            begin = time.monotonic()
            nft(three, run.leader, "-f", "-", text=reload)
            count += 1
            three.pause(max(0.0, begin + 1 - time.monotonic()))
        nft(three, run.leader, "delete", "table", "inet", "big")
        gap_ms = ports.longest_gap_ns(run.leader) // MS
        print(f"{count} reloads; the longest time without an answer was {gap_ms} ms")
        expect_in_time(count >= RELOADS_S / 4)
        assert run.changes() == []
        assert "event=gate_was_gone" not in run.log(run.leader)
        run.stays_calm(run.leader)


def test_a_killed_node_is_silent_by_the_hard_deadline_and_its_next_start_cleans_up(
    three: SystemCluster,
) -> None:
    """The tables stay, closed, until a daemon starts again on that machine."""
    with listening(three) as (run, ports):
        three.freeze(run.leader, "all")  # so that none of them sees the end of another one
        three.kill(run.leader, "all")
        killed = time.time_ns()
        following = three.wait_coordinator(other_than=run.leader)
        run.wait("the next is heard", lambda: bool(ports.frames[following]))
        last = ports.last_ns(run.leader)
        expect_in_time(last <= killed + timing(three).hard_ms * MS + TICKS_NS)
        ports.expect_no_overlap(run.leader, following)
        assert nft(three, run.leader, "list", "tables").count("quorumdog_") == 3
        three.cluster.running[run.leader].wait(5)
        three.start(run.leader)
        three.wait_healthy()
        assert nft(three, run.leader, "list", "tables").count("quorumdog_") == 3
        run.stays_calm(following)


def test_a_stop_removes_the_tables_and_nothing_else() -> None:
    """After the VIPs. Without a running quorumdog the machine has none of its rules."""
    with run_cluster(1, timing="fast") as cluster:
        leader = cluster.wait_coordinator()
        nft(cluster, leader, "add", "table", "inet", "foreign")
        assert cluster.stop(leader) == 0
        assert nft(cluster, leader, "list", "tables") == "table inet foreign\n"
        assert f" {VIP}/" not in cluster.lab.addresses(leader)


def test_without_a_gate_there_are_no_tables(tmp_path: Path) -> None:
    """Tables of an earlier start with a gate are removed."""
    with run_cluster(1, start=False, cluster='gate = "none"\n') as cluster:
        cluster.start("alpha")
        cluster.wait_coordinator()
        assert cluster.status("alpha")["gate"] == "none"
        assert nft(cluster, "alpha", "list", "tables") == ""
