"""The health ports of a cluster, asked from the client's network as a load balancer does."""

import http.client
import os
import select
import socket
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple

from harness.cluster import SystemCluster
from harness.safety import SafetyViolation
from tests.system.observers import SECOND
from watchdog.cli.demo.observer import inside, now_ns
from watchdog.cli.demo.scenario import children

PORT: Final = 8780
TABLES: Final = f'[http]\nlisten = "0.0.0.0:{PORT}"'
ASK_S: Final = 2.0
EVERY_S: Final = 0.02


class Answer(NamedTuple):
    """An answer with its time. Code 0: there was none."""

    asked: int
    t: int
    code: int
    body: str


def dial(cluster: SystemCluster, node: str) -> socket.socket:
    """A connection to a node's health port from its network."""
    target = (cluster.lab.places[node].address, PORT)
    return inside(cluster.lab.network, lambda: socket.create_connection(target, ASK_S))


def ask(cluster: SystemCluster, node: str, path: str, at: str | None = None) -> Answer:
    """One `GET` to a node, from the client's network or from another node."""
    namespace = cluster.lab.network if at is None else cluster.lab.places[at].namespace
    return get(namespace, (cluster.lab.places[node].address, PORT), path)


def get(namespace: str, target: tuple[str, int], path: str) -> Answer:
    """One `GET` from a namespace."""
    connection, asked = http.client.HTTPConnection("unused", timeout=ASK_S), now_ns()
    try:
        connection.sock = inside(namespace, lambda: socket.create_connection(target, ASK_S))
        connection.request("GET", path, headers={"Connection": "close"})
        response = connection.getresponse()
        return Answer(asked, now_ns(), response.status, response.read().decode())
    except (OSError, http.client.HTTPException) as error:
        return Answer(asked, now_ns(), 0, str(error))
    finally:
        connection.close()


def leaders(cluster: SystemCluster) -> set[str]:
    """Return the nodes whose health port reports them as coordinator."""
    return {name for name in cluster.names if ask(cluster, name, "/leader").code == 200}


def web_pid(cluster: SystemCluster, node: str) -> int | None:
    """The process of a node's health port; None if there is none."""
    for pid in children(cluster.guardian_pid(node)):
        try:
            if b"watchdog.web" in Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0"):
                return pid
        except OSError:
            continue
    return None


class Watch:
    """Polls an HTTP path on every node continuously, with one thread per node."""

    def __init__(self, cluster: SystemCluster, path: str) -> None:
        self._cluster = cluster
        self._path = path
        self._end = threading.Event()
        self.answers: dict[str, list[Answer]] = {name: [] for name in cluster.names}

    def run(self, node: str) -> None:
        """Ask until `stop`."""
        while not self._end.wait(EVERY_S):
            self.answers[node].append(ask(self._cluster, node, self._path))

    def stop(self) -> None:
        """Stop polling."""
        self._end.set()

    def yes(self, node: str) -> list[Answer]:
        """Return the answers with status 200."""
        return [answer for answer in self.answers[node] if answer.code == 200]

    def overlap_s(self, giver: str, taker: str) -> float:
        """How long the old coordinator certainly answered 200 after the new one did.

        Only questions that were sent after the other node's answer count. So a busy machine does
        not matter.
        """
        return max(0, self.yes(giver)[-1].asked - self.yes(taker)[0].t) / SECOND

    def expect_no_overlap(self, giver: str, taker: str) -> None:
        """Check that no two nodes answered 200 at once. Raises SafetyViolation."""
        if both_s := self.overlap_s(giver, taker):
            raise SafetyViolation(f"{giver} and {taker} said that they lead for {both_s} s")


@contextmanager
def watching(cluster: SystemCluster, path: str) -> Iterator[Watch]:
    """Poll the nodes for the duration of the block."""
    watch = Watch(cluster, path)
    threads = [threading.Thread(target=watch.run, args=(name,)) for name in cluster.names]
    for thread in threads:
        thread.start()
    try:
        yield watch
    finally:
        watch.stop()
        for thread in threads:
            thread.join()


@contextmanager
def crowd(cluster: SystemCluster, node: str, count: int, said: bytes) -> Iterator[None]:
    """Keep many idle connections open from the client's network, reconnecting when closed."""
    end, found = threading.Event(), [dial(cluster, node) for _ in range(count)]

    def come_back() -> None:
        poll = select.epoll()
        by_fd = {one.fileno(): one for one in found}
        for one in found:
            poll.register(one, select.EPOLLRDHUP | select.EPOLLHUP)
        while not end.is_set():
            for fd, _ in poll.poll(0.1, 50):
                poll.unregister(fd)
                by_fd.pop(fd).close()
                again = dial(cluster, node)
                again.sendall(said)
                by_fd[again.fileno()] = again
                poll.register(again, select.EPOLLRDHUP | select.EPOLLHUP)
            time.sleep(0.02)
        for one in by_fd.values():
            one.close()
        poll.close()

    for one in found:
        one.sendall(said)
    thread = threading.Thread(target=come_back)
    thread.start()
    try:
        yield
    finally:
        end.set()
        thread.join()


def signal_web(cluster: SystemCluster, node: str, number: int) -> int:
    """Signal the process of a node's health port. Returns its pid."""
    pid = web_pid(cluster, node)
    assert pid is not None, cluster.log(node)
    os.kill(pid, number)
    return pid
