"""The process connector: what its filter passes, and what happens if its queue overflows."""

import asyncio
import os
import socket
import subprocess
import sys
from subprocess import PIPE

import pytest

from harness.process_lab import nursery, prefix, sleeper, title, watching
from lifecheck.processes.accelerators import PROCESS_CONNECTOR, Accelerators, Connector
from tests.support import readable
from watchdog.guardian.programs.privileged import open_process_connector

pytestmark = pytest.mark.needs("process_connector")

FORKS = """
import os, threading
for _ in range(300):
    pid = os.fork()
    if pid == 0:
        os._exit(0)
    os.wait()
    print(pid)
for _ in range(300):
    thread = threading.Thread(target=lambda: print(threading.get_native_id()))
    thread.start()
    thread.join()
"""
TRIES = 10


def heard(connector: Connector, until_pid: int) -> set[int] | None:
    """The pids that it reports, until this one. None if events were lost."""
    reported: set[int] = set()
    while until_pid not in reported:
        assert readable(10, connector)
        changed, _, is_lost = connector.drain()
        if is_lost:
            return None
        reported |= changed
    return reported


def heard_of_a_storm(connector: Connector) -> set[int] | None:
    """The pids that it reports for a program that forks and starts threads, without its own."""
    with subprocess.Popen(
        [sys.executable, "-I", "-S", "-c", FORKS], stdout=subprocess.PIPE, text=True
    ) as storm:
        made = {int(pid) for pid in storm.communicate()[0].split()}
    assert (storm.returncode, len(made)) == (0, 600)
    with sleeper(title()) as last:
        reported = heard(connector, last.pid)
    if reported is None:
        return None
    assert storm.pid in reported
    return reported & made


def test_forks_threads_and_exits_do_not_wake_the_watch() -> None:
    """The filter in the kernel drops these events."""
    connector = Connector(open_process_connector())
    try:
        for _ in range(TRIES):  # other programs that start now may fill the queue
            reported = heard_of_a_storm(connector)
            if reported is not None:
                break
        assert reported == set()
    finally:
        connector.close()


def test_a_restricted_connector_passes_only_the_events_of_its_processes() -> None:
    connector = Connector(open_process_connector())
    try:
        with subprocess.Popen(
            ["sh", "-c", "echo; read x; exec true"], stdin=PIPE, stdout=PIPE
        ) as watched:
            assert watched.stdout
            watched.stdout.readline()
            connector.restrict(frozenset({1 << 23, watched.pid, 1 << 24}))
            while readable(0, connector):
                connector.drain()
            subprocess.run(["true"], check=True)
            watched.communicate(b"\n")
        assert heard(connector, watched.pid) == {watched.pid}
        connector.restrict(frozenset())
        with sleeper(title()) as other:
            assert heard(connector, other.pid) != set()
    finally:
        connector.close()


def test_after_a_queue_overflow_all_processes_are_checked() -> None:
    """The lost event may have been the important one."""

    async def story() -> None:
        fd = open_process_connector()
        with socket.socket(fileno=os.dup(fd)) as same:
            same.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1)
        name = title()
        async with watching(prefix(name), given=Accelerators([PROCESS_CONNECTOR], fd)) as watched:
            with nursery() as parent:
                parent.spawn(300, name)
                await watched.until_alive(300)
                await watched.until(lambda: "process_events_lost" in watched.log.events)

    asyncio.run(story())


def test_short_packets_and_unrequested_events_are_skipped() -> None:
    """Short packets, and events that were not requested."""
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_DGRAM)
    connector = Connector(ours.detach())
    try:
        with theirs:
            theirs.send(b"short")
            theirs.send(bytes(100))
            assert connector.drain() == (set(), set(), False)
    finally:
        connector.close()


def test_the_kernel_stops_the_events_when_the_watch_ends() -> None:
    """Otherwise each fork and exit on the machine would create an event until the next boot."""
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_DGRAM)
    with theirs:
        Connector(ours.detach()).close()
        said = theirs.recv(100)
        assert len(said) == int.from_bytes(said[:4], sys.byteorder)
        assert said.endswith((2).to_bytes(4, sys.byteorder))
