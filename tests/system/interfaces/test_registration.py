"""Registered clients of a real cluster, and the commands `wait`, `nodes` and `inform`."""

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from harness.cluster import SystemCluster, run_cluster
from harness.deadlines import expect_in_time
from harness.safety import expect_safe
from ipc.client import UnreachableError
from ipc.lease import Lease
from tests.system.ipc_clients import callers, events, line, unmoved, until
from tests.system.observers import PATIENCE_S, scenario
from tests.system.operator_actions import is_back, quorumdog, restart, switch_over
from watchdog.system import libc

NONE = '[lifecheck]\nmethod = "none"\n'
LOST, NEVER_SEEN = 8, 0
REGISTERED_S = 0.2
"""A client that has connected registers at once."""


@pytest.fixture(scope="module")
def cluster() -> Iterator[SystemCluster]:
    with run_cluster(3, tables=NONE) as made:
        yield made


def rows(nodes: dict[str, Any]) -> dict[str, dict[str, Any]]:
    """The nodes of a list by their names."""
    return {shown["NodeName"]: shown for shown in nodes["WatchdogNodes"]}


def others(cluster: SystemCluster, leader: str) -> list[str]:
    """The nodes that do not lead."""
    return [name for name in cluster.names if name != leader]


def _lose(cluster: SystemCluster, name: str) -> None:
    """For the other nodes this looks like a machine without power."""
    cluster.kill(name, "both")
    assert cluster.cluster.running[name].wait(PATIENCE_S) is not None


# --- pushes


def test_a_program_stops_leading_beside_a_frozen_daemon(cluster: SystemCluster) -> None:
    with scenario(cluster) as run, ExitStack() as stack:
        old, *standbys = (
            stack.enter_context(closing(Lease(cluster.cluster.socket(name))))
            for name in (run.leader, *run.others)
        )
        until(cluster, "the program leads", lambda: bool(old))
        epoch = old.epoch()
        cluster.mark("daemon frozen")
        with ExitStack() as frozen:
            for pid in (cluster.guardian_pid(run.leader), cluster.node_pid(run.leader)):
                process = libc.pidfd_open(pid)
                frozen.callback(os.close, process)
                frozen.enter_context(suppress(ProcessLookupError))
                frozen.callback(libc.pidfd_send_signal, process, signal.SIGCONT)
                libc.pidfd_send_signal(process, signal.SIGSTOP)
            until(cluster, "another program leads", lambda: any(standbys))
            expect_safe(not old, "two programs lead")
            assert max(lease.epoch() or 0 for lease in standbys) > epoch
        cluster.wait_healthy()


def test_a_switchover_is_pushed_to_all_clients(cluster: SystemCluster) -> None:
    """First the list, then the new coordinator, the node with the VIP, and the states."""
    with scenario(cluster) as run, ExitStack() as stack:
        successor, third = run.others
        lines = {name: stack.enter_context(line(cluster, name)) for name in cluster.names}
        for name, one in lines.items():
            assert next(iter(rows(one.nodes))) == name
            assert one.nodes["LeaderNodeName"] == run.leader
            assert one.nodes["Escalated"] == int(name == run.leader)
        switch_over(cluster, third, to=successor)
        for name, one in lines.items():
            wanted = {"coordinator", "state"} | ({"escalation"} if name != third else set())
            pushed = events(one, sorted(wanted))
            assert ("escalation" in {body["Event"] for body in pushed}) == (name != third)
            until(cluster, "the last list is right", partial(_led, one, successor))
            assert one.nodes["Escalated"] == int(name == successor)
            assert rows(one.nodes)[successor]["State"] == 4


def _led(one: Any, leader: str) -> bool:
    with suppress(UnreachableError):
        one.wait(0)
    shown = rows(one.nodes)
    standing = {row["State"] for name, row in shown.items() if name != leader}
    is_led = one.nodes["LeaderNodeName"] == leader and shown[leader]["State"] == 4
    is_on = next(iter(shown)) != leader or one.nodes["Escalated"] == 1
    return bool(is_led and is_on and standing == {7})


def test_death_and_loss_of_the_quorum_are_pushed(cluster: SystemCluster) -> None:
    """Two nodes die, one after the other: no quorum, off. One comes back: quorum, on."""
    with scenario(cluster) as run:
        leader, (second, third) = run.leader, run.others
        with line(cluster, leader) as one:
            _lose(cluster, third)
            events(one, ["state"])
            until(cluster, "it is lost", lambda: _pushed_state(one, third) == LOST)
            _lose(cluster, second)
            events(one, ["quorum", "escalation", "coordinator"])
            assert (one.nodes["QuorumStatus"], one.nodes["Escalated"]) == (-1, 0)
            assert one.nodes["LeaderNodeName"] == "Not Set"
            cluster.start(second)
            events(one, ["quorum", "coordinator"])
        cluster.wait_coordinator()
        with line(cluster, second) as one:
            assert rows(one.nodes)[third]["State"] == NEVER_SEEN
            cluster.start(third)
            events(one, ["membership"])
            until(cluster, "it takes part", lambda: _pushed_state(one, third) == 7)
        cluster.wait_healthy()


def _pushed_state(one: Any, name: str) -> int:
    one.wait(0)
    return int(rows(one.nodes)[name]["State"])


# --- wait


@contextmanager
def waiting(cluster: SystemCluster, at: str, *words: str) -> Iterator[subprocess.Popen[str]]:
    """`quorumdog wait` in a process of its own. It is connected at the beginning of the block."""
    config = str(cluster.cluster.config(at))
    argv = [sys.executable, "-I", "-m", "watchdog", "wait", "--config", config, *words]
    pipe = subprocess.PIPE
    with subprocess.Popen(argv, stdout=pipe, stderr=subprocess.STDOUT, text=True) as process:
        try:
            fds = Path(f"/proc/{process.pid}/fd")
            until(cluster, "it is connected", lambda: _has_socket(fds))
            cluster.pause(REGISTERED_S)
            yield process
        finally:
            process.kill()


def _has_socket(fds: Path) -> bool:
    with suppress(OSError):
        return any(str(one.readlink()).startswith("socket:") for one in fds.iterdir())
    return False


def test_wait_ends_when_the_lead_has_moved(cluster: SystemCluster) -> None:
    """On a third node by the name, on the old coordinator by its own state."""
    with scenario(cluster) as run:
        successor, third = run.others
        with (
            waiting(cluster, third, "--coordinator", successor) as by_name,
            waiting(cluster, run.leader, "--state", "standby") as by_state,
        ):
            switch_over(cluster, third, to=successor)
            for process in (by_name, by_state):
                text, _ = process.communicate(timeout=PATIENCE_S)
                assert process.returncode == 0, text
            assert (
                f"coordinator {successor}"
                in quorumdog(
                    cluster, third, "wait", "--coordinator", successor, "--quorum", "yes"
                ).stdout
            )


def test_wait_ends_at_its_timeout_with_the_present_state(cluster: SystemCluster) -> None:
    """Exit code 1."""
    leader = cluster.wait_healthy()
    with unmoved(cluster):
        name = others(cluster, leader)[0]
        began_s = time.monotonic()
        done = quorumdog(cluster, name, "wait", "--coordinator", name, "--timeout", "300ms")
        assert done.returncode == 1
        assert f"timed out after 0.3 s: {name} is STANDBY, coordinator {leader}" in done.stderr
        expect_in_time(0.3 <= time.monotonic() - began_s < PATIENCE_S)


def test_wait_survives_a_restart_of_the_daemon(cluster: SystemCluster) -> None:
    """It also sees what comes after the restart."""
    with scenario(cluster) as run:
        name = run.others[0]
        with waiting(cluster, name, "--coordinator", name, "--timeout", "40s") as process:
            restart(cluster, name)
            until(cluster, "it is back", lambda: is_back(cluster, name))
            assert process.poll() is None
            switch_over(cluster, run.leader, to=name)
            text, _ = process.communicate(timeout=PATIENCE_S)
            assert (process.returncode, text) == (
                0,
                f"{name} is COORDINATOR, coordinator {name}, quorum\n",
            )


# --- nodes and inform


def test_nodes_prints_the_list_of_the_clients(cluster: SystemCluster) -> None:
    """As a table, and as JSON with pgpool's numbers."""
    leader = cluster.wait_healthy()
    at = others(cluster, leader)[0]
    body = json.loads(quorumdog(cluster, at, "nodes", "--json").stdout)
    assert body["LeaderNodeName"] == leader
    assert {name: row["State"] for name, row in rows(body).items()} == {
        name: 4 if name == leader else 7 for name in cluster.names
    }
    text = quorumdog(cluster, at, "nodes").stdout
    assert all(f"{cluster.lab.places[name].address}:9000" in text for name in cluster.names)


def test_inform_sends_a_verdict_and_takes_it_back(cluster: SystemCluster) -> None:
    """The reply is a sentence. One verdict alone moves nothing."""
    leader = cluster.wait_healthy()
    with unmoved(cluster):
        at = others(cluster, leader)[0]
        done = quorumdog(cluster, at, "inform", leader, "dead", "-m", "it hangs")
        assert done.returncode == 0
        assert done.stdout.startswith(f"{leader} is taken to be dead by this node; a failover")
        until(cluster, "all hear it", lambda: callers(cluster, leader, leader) == {at})
        assert cluster.status(at)["called_dead"] == {"inform": {leader: "it hangs"}}
        assert quorumdog(cluster, at, "inform", leader, "ALIVE").returncode == 0
        until(cluster, "nobody says it", lambda: not callers(cluster, leader, leader))


WRONG = {
    ("wait",): 2,
    ("wait", "--state", "leading"): 2,
    ("wait", "--quorum", "yes", "--timeout", "30x"): 2,
    ("wait", "--coordinator", "nobody"): 2,
    ("nodes", "--node", "nobody"): 3,
    ("nodes", "--socket", "/nowhere/socket"): 3,
    ("nodes", "--all"): 2,
    ("inform",): 2,
    ("inform", "nobody", "dead"): 1,
    ("inform", "alpha", "unwell"): 2,
    ("inform", "alpha", "dead", "--node", "nobody"): 3,
}
"""Arguments of a command, and its exit code."""


def test_invalid_input_is_refused_with_an_explanation(cluster: SystemCluster) -> None:
    """Each error says what is wrong, and no node is called dead."""
    cluster.wait_healthy()
    with unmoved(cluster) as leader:
        at = others(cluster, leader)[0]
        for words, code in WRONG.items():
            done = quorumdog(cluster, at, *words)
            assert done.returncode == code, (words, done.stderr)
            assert (done.stdout, bool(done.stderr.strip())) == ("", True), words
            assert "Traceback" not in done.stderr
            assert cluster.status(at)["called_dead"] == {}
