"""The example of a lifecheck, as a process of its own, with the real server.

It runs with the plain interpreter, without our packages, because users copy only this file.
"""

import os
import select
import shutil
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import pytest

from harness.deadlines import expect_no_timeout
from ipc.messages import Register
from tests.integration.ipc_serving import FakeCluster, Served
from tests.support import REPOSITORY

SCRIPT: Final = REPOSITORY / "scripts" / "external_lifecheck.py"
BETA, GAMMA = "127.0.0.2", "127.0.0.3"


def listen(host: str, port: int = 0) -> socket.socket:
    """A node that answers."""
    listener = socket.socket(socket.AF_INET, socket.SOCK_STREAM)
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    listener.bind((host, port))
    listener.listen(64)
    return listener


def local_cluster() -> FakeCluster:
    """Three nodes with addresses of this machine."""
    cluster = FakeCluster()
    for row, host in zip(cluster.nodes, ("127.0.0.1", BETA, GAMMA), strict=True):
        row["HostName"], row["NodeName"] = host, cluster.name_of(row)
    return cluster


@contextmanager
def lifecheck(path: Path, port: int) -> Iterator[subprocess.Popen[str]]:
    """The script, started as by a user."""
    interpreter = shutil.which("python3", path="/usr/bin:/usr/local/bin") or "python3"
    with subprocess.Popen(
        [interpreter, "-I", SCRIPT, path, str(port)],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        env={"PATH": os.defpath},
        cwd="/",
        text=True,
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def until(condition: Callable[[], object], timeout_s: float = 20) -> None:
    """Wait for an effect of the script."""
    end_s = time.monotonic() + timeout_s
    while not condition():
        expect_no_timeout(time.monotonic() < end_s, "it never happened")
        time.sleep(0.02)


def test_node_that_stops_answering_is_reported_dead_and_then_alive(tmp_path: Path) -> None:
    """After three bad answers, and after two good ones. The other node does not change."""
    path, cluster = tmp_path / "s", local_cluster()
    with listen(BETA) as beta:
        port = beta.getsockname()[1]
        with listen(GAMMA, port) as gamma, Served(path, cluster), lifecheck(path, port):
            until(lambda: len(cluster.verdicts) == 2)
            assert {(n, v) for n, v, _ in cluster.verdicts} == {
                ("beta", "alive"),
                ("gamma", "alive"),
            }
            gamma.close()
            until(lambda: len(cluster.verdicts) == 3)
            assert cluster.verdicts[2] == (
                "gamma",
                "dead",
                f"port {port} of {GAMMA} does not answer",
            )
            until(lambda: cluster.nodes[2]["StateName"] == "LOST")
            with listen(GAMMA, port):
                until(lambda: len(cluster.verdicts) == 4)
            assert cluster.verdicts[3][:2] == ("gamma", "alive")
    assert isinstance(cluster.heard[0][1], Register)
    assert not any(isinstance(request, Register) for _, request in cluster.heard[1:])


def test_a_replaced_machine_is_tested_at_its_new_address_and_a_witness_is_not(tmp_path) -> None:
    path, cluster = tmp_path / "s", local_cluster()
    cluster.nodes[2]["Witness"] = 1
    with listen("127.0.0.4") as new, Served(path, cluster), lifecheck(path, new.getsockname()[1]):
        until(lambda: cluster.verdicts)
        cluster.nodes[1]["HostName"] = "127.0.0.4"
        until(lambda: len(cluster.verdicts) > 1)
    assert [one[:2] for one in cluster.verdicts] == [("beta", "dead"), ("beta", "alive")]


def test_lifecheck_survives_the_daemon_and_reports_everything_again(tmp_path: Path) -> None:
    """Its verdicts ended with the connection, so the next daemon needs them again."""
    path, cluster = tmp_path / "s", local_cluster()
    with listen(BETA) as beta, lifecheck(path, beta.getsockname()[1]) as process:
        assert process.stderr is not None
        expect_no_timeout(select.select([process.stderr], [], [], 10)[0], "no output within 10 s")
        assert "trying again" in process.stderr.readline()
        for _ in range(2):
            cluster.verdicts.clear()
            with Served(path, cluster):
                until(lambda: len(cluster.verdicts) == 2)
            assert {(n, v) for n, v, _ in cluster.verdicts} == {
                ("beta", "alive"),
                ("gamma", "dead"),
            }
        assert process.poll() is None


def test_lifecheck_reads_all_pushes(tmp_path: Path) -> None:
    """The server closes the connection of a client that does not read, and its verdicts end."""
    path, cluster = tmp_path / "s", local_cluster()
    with listen(BETA) as beta:
        port = beta.getsockname()[1]
        with listen(GAMMA, port), Served(path, cluster) as served, lifecheck(path, port):
            until(lambda: len(cluster.verdicts) == 2)
            for _ in range(2000):
                served.do(lambda: cluster.push_all("state"))
                time.sleep(0.001)
            assert cluster.gone_ids == []
            assert len(cluster.channels) == 1


@pytest.mark.parametrize("word", ["import ipc", "import watchdog", "from ipc", "from watchdog"])
def test_example_imports_no_project_package(word: str) -> None:
    """Users copy this one file."""
    assert word not in SCRIPT.read_text(encoding="utf-8")
