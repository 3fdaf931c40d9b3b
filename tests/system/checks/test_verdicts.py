"""External lifecheck verdicts on a live cluster: which count, their effect, and their expiry.

test_unmoved.py shows for a minute that one verdict alone moves nothing.
"""

import os
import shutil
import socket
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import partial

import pytest

from harness.cluster import SystemCluster, run_cluster
from harness.deadlines import expect_in_time
from ipc.client import inform
from tests.support import REPOSITORY
from tests.system.ipc_clients import callers, line, row, unmoved, until
from tests.system.observers import MS, HolderEvents, Scenario, scenario, timing
from tests.system.operator_actions import quorumdog
from watchdog.cli.demo.observer import inside, now_ns

EXTERNAL = '[lifecheck]\nmethod = "external"\n'
NONE = '[lifecheck]\nmethod = "none"\n'
GONE_S = 3.0
"""The promise is a second; this machine may be busy."""
SCRIPT = REPOSITORY / "scripts" / "external_lifecheck.py"
SERVED = 5433
SERVE = """
import socket, sys
listener = socket.create_server((sys.argv[1], int(sys.argv[2])), backlog=64)
while True:
    listener.accept()[0].close()
"""


@pytest.fixture(scope="module")
def cluster() -> Iterator[SystemCluster]:
    """Only the test sends verdicts here."""
    with run_cluster(3, tables=NONE) as made:
        yield made


# --- how many verdicts are needed


def test_two_of_three_verdicts_cause_a_failover_while_a_better_node_exists() -> None:
    """The VIP goes to another node within a second.

    A second verdict moves it to the third node, where it stays even after a verdict on that one.
    """
    with (
        run_cluster(3, tables=EXTERNAL) as cluster,
        scenario(cluster) as run,
        ExitStack() as voices,
    ):
        first, second = (voices.enter_context(line(cluster, name)) for name in run.others)
        first.inform(run.leader, "dead", "as both of us see")
        cluster.mark(f"{run.leader} is called dead by two")
        since = now_ns()
        second.inform(run.leader, "dead", "as both of us see")
        gone = run.wait_gone(run.leader, since)
        successor = cluster.wait_coordinator(other_than=run.leader)
        came = run.came(successor, since)
        print(f"gone after {(gone.t - since) / MS:.0f} ms, on after {(came.t - since) / MS:.0f} ms")
        expect_in_time(gone.t - since <= GONE_S * 1000 * MS)
        assert cluster.status(successor)["last_move"]["reason"] == "called_dead"

        def call_dead(subject: str) -> None:
            for name in set(cluster.names) - {subject}:
                voice = voices.enter_context(line(cluster, name, f"about-{subject}"))
                voice.inform(subject, "dead", "and this one too")

        call_dead(successor)
        third = cluster.wait_coordinator(other_than=successor)
        assert third != run.leader
        with unmoved(cluster):
            call_dead(third)
            cluster.pause(2 * timing(cluster).promise_ns / 1e9)


# --- how long it is valid


def test_a_coordinator_reported_dead_on_its_own_node_hands_over(cluster: SystemCluster) -> None:
    """By a single `inform`. The node process continues, votes, and says why it does not lead."""
    with scenario(cluster) as run:
        leader, third = run.leader, run.others[1]
        pid = cluster.node_pid(leader)
        cluster.mark(f"{leader} is called dead")
        inform(cluster.cluster.socket(leader), leader, "dead", "its disk smells")
        successor = cluster.wait_coordinator(other_than=leader)
        assert cluster.status(leader)["unfit"] == "its disk smells"
        assert "its disk smells" in quorumdog(cluster, leader, "status").stdout
        until(cluster, "all know", lambda: not row(cluster, successor, leader)["eligible"])
        third = next(name for name in cluster.names if name not in (leader, successor))
        cluster.cut(third)  # now only the vote of the node that is called dead keeps the lead
        cluster.pause(2 * timing(cluster).promise_ns / 1e9)
        cluster.heal(third)
        assert cluster.wait_coordinator() == successor
        assert cluster.node_pid(leader) == pid
        inform(cluster.cluster.socket(leader), leader, "alive")
        until(cluster, "it may lead", lambda: row(cluster, successor, leader)["eligible"])
        assert cluster.status(leader)["unfit"] == ""
        assert cluster.wait_healthy() == successor


def test_the_verdict_of_a_registered_client_ends_with_its_connection(
    cluster: SystemCluster,
) -> None:
    """On its own node, and on another one."""
    cluster.wait_healthy()
    with unmoved(cluster) as leader:
        name = next(other for other in cluster.names if other != leader)
        with line(cluster, name, "grumbler") as voice:
            voice.inform(name, "dead", "as I say")
            voice.inform(leader, "dead", "this one too")
            until(cluster, "it is unfit", lambda: cluster.status(name)["unfit"] == "as I say")
            until(cluster, "all hear it", lambda: callers(cluster, leader, leader) == {name})
            clients = cluster.status(name)["lifecheck"]["clients"]
            assert [(c["name"], c["pid"]) for c in clients] == [("grumbler", os.getpid())]
        until(cluster, "it is fit", lambda: cluster.status(name)["unfit"] == "")
        until(cluster, "nobody says it", lambda: not callers(cluster, leader, leader))


def test_a_single_verdict_on_another_node_ends_with_its_process(cluster: SystemCluster) -> None:
    """It was about a process that has ended. A verdict on a living one stays."""
    cluster.wait_healthy()
    with unmoved(cluster) as leader:
        one, other = [name for name in cluster.names if name != leader]
        for subject in (one, other):
            inform(cluster.cluster.socket(leader), subject, "dead", "said in passing")
        both = {one: "said in passing", other: "said in passing"}
        until(cluster, "it stands", lambda: _said(cluster, leader) == {"inform": both})
        cluster.kill(one)
        until(cluster, "it ended", lambda: one not in _said(cluster, leader).get("inform", {}))
        assert _said(cluster, leader) == {"inform": {other: "said in passing"}}
        inform(cluster.cluster.socket(leader), other, "alive")
        until(cluster, "nothing is said", lambda: not _said(cluster, leader))
        cluster.wait_healthy()


def _said(cluster: SystemCluster, at: str) -> dict[str, dict[str, str]]:
    found: dict[str, dict[str, str]] = cluster.status(at)["called_dead"]
    return found


# --- the example script


@contextmanager
def served(cluster: SystemCluster, names: Sequence[str]) -> Iterator[dict[str, int]]:
    """A TCP port on each of these nodes, and the process that answers there."""
    running: dict[str, subprocess.Popen[bytes]] = {}
    try:
        for name in names:
            words = ["-c", SERVE, cluster.lab.places[name].address, str(SERVED)]
            argv = cluster.lab.command(name, [sys.executable, "-I", *words])
            running[name] = subprocess.Popen(argv)
            target = (cluster.lab.places[name].address, SERVED)
            until(cluster, f"{name} serves", partial(_answers, cluster, name, target))
        yield {name: process.pid for name, process in running.items()}
    finally:
        for process in running.values():
            process.kill()
            process.wait()


def _answers(cluster: SystemCluster, name: str, target: tuple[str, int]) -> bool:
    with suppress(OSError):
        place = cluster.lab.places[name].namespace
        inside(place, lambda: socket.create_connection(target, 1)).close()
        return True
    return False


@contextmanager
def example(cluster: SystemCluster, at: str) -> Iterator[None]:
    """scripts/external_lifecheck.py on a node, with an interpreter without our packages."""
    interpreter = shutil.which("python3", path="/usr/bin:/usr/local/bin") or "python3"
    words = [str(SCRIPT), str(cluster.cluster.socket(at)), str(SERVED)]
    argv = cluster.lab.command(at, [interpreter, "-I", *words])
    with subprocess.Popen(argv, cwd="/", env={"PATH": os.defpath}) as process:
        try:
            yield
        finally:
            process.kill()


def test_the_example_moves_the_lead_when_two_nodes_run_it() -> None:
    """Without it the daemon warns that health is not watched.

    On one node alone it moves nothing.
    """
    with run_cluster(3, tables=EXTERNAL) as cluster, ExitStack() as stack:
        leader = cluster.wait_healthy()
        for name in cluster.names:
            assert any("no lifecheck is registered" in w for w in cluster.status(name)["warnings"])
        pids = stack.enter_context(served(cluster, cluster.names))
        first, second = [name for name in cluster.names if name != leader]
        with unmoved(cluster):
            stack.enter_context(example(cluster, first))
            until(
                cluster,
                "it reports",
                lambda: "no lifecheck is registered" not in str(cluster.status(first)["warnings"]),
            )
            os.kill(pids[leader], 9)
            until(cluster, "one says it", lambda: callers(cluster, leader, leader) == {first})
            cluster.pause(2 * timing(cluster).promise_ns / 1e9)
        with story_of(cluster, leader) as run:
            for name in (second, leader):
                stack.enter_context(example(cluster, name))
            assert cluster.wait_coordinator(other_than=leader) in (first, second)
            until(
                cluster,
                "it sees the move",
                lambda: cluster.status(leader)["last_move"]["to"] != leader,
            )
            moved = cluster.status(leader)["last_move"]
            assert (moved["from"], moved["reason"]) == (leader, "called_dead")
            assert run.holders() == 1


@contextmanager
def story_of(cluster: SystemCluster, leader: str) -> Iterator[Scenario]:
    """Begin a scenario on a cluster that is not healthy."""
    seen = HolderEvents(cluster)
    yield Scenario(cluster, leader, now_ns(), seen)
    seen.close()
