"""A program leads only while the last push that it can read is valid."""

import asyncio
import logging
import os
import pickle
import pwd
import socket
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, nullcontext
from logging.handlers import BufferingHandler
from pathlib import Path
from subprocess import PIPE, Popen

import pytest

from ipc.binding import bind
from ipc.client import RefusedError
from ipc.framing import pack_reply
from ipc.lease import Lease
from ipc.messages import ok
from ipc.words import BAD, NATIVE_PUSH, OK, SOCKET_PREFIX
from tests.integration.ipc_serving import FakeCluster, Served, serving

SOCKET = f"{SOCKET_PREFIX}9000"
NONBLOCKING = socket.SOCK_STREAM | socket.SOCK_NONBLOCK
DISARMED = {"event": "disarmed"}
VALID = {"event": "armed", "epoch": 7, "until_boottime_ns": 2**62}


@pytest.fixture
def leading(tmp_path):
    """A valid lease, and the daemon's end of its connection."""
    with ExitStack() as stack:
        lease = stack.enter_context(closing(Lease(tmp_path / "s", timeout_s=60)))
        with socket.socket(socket.AF_UNIX) as listener, ThreadPoolExecutor() as pool:
            listener.bind(str(tmp_path / "s"))
            listener.listen()
            epoch = pool.submit(lease.epoch)
            daemon = stack.enter_context(listener.accept()[0])
            daemon.sendall(pack_reply(OK, {}) + pack_reply(NATIVE_PUSH, VALID))
            assert epoch.result() == 7
        yield lease, daemon


def test_a_renewal_that_is_read_too_late_does_not_count(leading):
    lease, daemon = leading
    late = {"until_boottime_ns": time.clock_gettime_ns(time.CLOCK_BOOTTIME), "valid_ms": 60_000}
    daemon.sendall(pack_reply(NATIVE_PUSH, VALID | late))
    assert not lease


def test_the_last_of_the_pending_pushes_decides(leading):
    lease, daemon = leading
    daemon.sendall(pack_reply(NATIVE_PUSH, VALID) + pack_reply(NATIVE_PUSH, {"event": "disarmed"}))
    assert not lease
    daemon.sendall(pack_reply(NATIVE_PUSH, VALID | {"epoch": 8}))
    assert lease.epoch() == 8


def test_the_lease_ends_with_the_connection(leading):
    lease, daemon = leading
    daemon.close()
    assert not lease


def test_a_daemon_that_reports_no_validity_is_refused(leading):
    lease, daemon = leading
    daemon.sendall(pack_reply(NATIVE_PUSH, {"event": "armed", "epoch": 7}))
    with pytest.raises(RefusedError, match="upgrade"):
        lease.epoch()


def test_the_job_in_the_manual_stops_when_the_node_no_longer_leads(leading, monkeypatch):
    lease, daemon = leading
    manual = (Path(__file__).parents[3] / "docs/reference/ipc.md").read_text()
    (job,) = (code for code in manual.split("```") if "import Lease" in code)
    monkeypatch.setattr("ipc.lease.Lease", lambda _: lease)
    stored = []

    def store(batch, fencing_token):
        stored.append((batch, fencing_token))
        daemon.sendall(pack_reply(NATIVE_PUSH, {"event": "disarmed"}))

    exec(job.removeprefix("python"), {"batches": lambda: "ab", "store": store})  # noqa: S102
    assert stored == [("a", 7)]


# --- forks, threads and tasks


class Leader(FakeCluster):
    def __init__(self, first=VALID):
        super().__init__()
        self.first = first

    def registered(self, client, request, channel):
        self.channels[channel.id] = (request, channel)
        channel.push(NATIVE_PUSH, self.first)
        return ok({})


FORKING = """
import ctypes, os, sys, threading
from ipc.lease import Lease

lease = Lease(sys.argv[1], timeout_s=60)
print(lease.epoch(), flush=True)
input()
reading = threading.Thread(target=lease._reader()._lock.acquire)
reading.start()
reading.join()
for _ in range(2):
    if {fork}() == 0:
        print(lease.epoch(), flush=True)
        os._exit(0)
    os.wait()
"""


@pytest.mark.parametrize("fork", ["os.fork", "ctypes.PyDLL(None).fork"])
def test_a_child_inherits_neither_the_lease_nor_a_held_lock(tmp_path, fork):
    daemon = Leader()
    argv = [sys.executable, "-c", FORKING.format(fork=fork), tmp_path / "s"]
    with Served(tmp_path / "s", daemon), Popen(argv, stdin=PIPE, stdout=PIPE) as program:
        assert program.stdout.readline() == b"7\n"
        daemon.first = DISARMED
        assert program.communicate(b"\n")[0] == b"None\nNone\n"


def test_threads_share_one_connection(tmp_path):
    daemon, barrier = Leader(), threading.Barrier(16)

    def ask(_):
        barrier.wait()
        return {lease.epoch() for _ in range(50)}

    with Served(tmp_path / "s", daemon), closing(Lease(tmp_path / "s", timeout_s=60)) as lease:
        with ThreadPoolExecutor(16) as pool:
            assert list(pool.map(ask, range(16))) == [{7}] * 16
        assert list(daemon.channels) == [1]


@pytest.mark.parametrize("is_reused", [False, True])
def test_the_lease_ends_if_the_program_closes_its_descriptor(leading, is_reused):
    lease, _ = leading
    fd = lease._reader()._connection._socket.fileno()
    with ExitStack() as stack:
        quiet, _ = map(stack.enter_context, socket.socketpair(type=NONBLOCKING))
        os.close(fd)
        if is_reused:
            stack.callback(os.close, os.dup2(quiet.fileno(), fd))
        assert not lease
        assert not is_reused or os.path.sameopenfile(fd, quiet.fileno())


def test_a_child_that_closes_the_lease_leaves_the_parents_connection_open(tmp_path):
    program = (
        "import os, sys; from ipc.lease import Lease; lease = Lease(sys.argv[1], timeout_s=60); "
        "lease.epoch(); os.fork() or sys.exit(lease.close()); os.wait(); "
        "os.unlink(sys.argv[1]); print(lease.epoch())"
    )
    argv = [sys.executable, "-c", program, tmp_path / "link"]
    (tmp_path / "link").symlink_to("s")
    with Served(tmp_path / "s", Leader()), Popen(argv, stdout=PIPE) as process:
        assert process.communicate()[0] == b"7\n"


def test_a_pickled_lease_does_not_carry_the_answer(leading):
    lease, _ = leading
    assert not pickle.loads(pickle.dumps(lease))  # noqa: S301
    assert lease


def test_a_query_that_a_signal_interrupts_does_not_lose_the_end_of_the_lease(leading):
    lease, daemon = leading
    daemon.sendall(pack_reply(NATIVE_PUSH, DISARMED))
    seen = []

    def handler(_frame, event, function):
        if event == "c_return" and function.__name__ == "recv":
            seen.append(lease.epoch())
            raise KeyboardInterrupt

    sys.setprofile(handler)  # the exception removes it again
    with pytest.raises(KeyboardInterrupt):
        lease.epoch()
    assert [*seen, lease.epoch()] == [None, None]


def test_many_tasks_get_their_answer_from_a_server_in_the_same_loop(tmp_path):
    async def story(server):
        with ExitStack() as stack:
            leases = [stack.enter_context(closing(Lease(tmp_path / "s"))) for _ in range(64)]
            assert await asyncio.gather(*(one.epoch_async() for one in leases * 2)) == [7] * 128

    serving(tmp_path / "s", story, handler=Leader())


def test_a_frozen_daemon_delays_only_the_first_query(tmp_path):
    async def story():
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(lease.epoch_async(), 0.1)
        assert await lease.epoch_async() is None
        async with asyncio.timeout(0):
            assert await lease.epoch_async() is None

    with bind(tmp_path / "s") as listener, closing(Lease(tmp_path / "s")) as lease:
        asyncio.run(story())
        assert lease.error
        with listener.accept()[0] as daemon:
            daemon.sendall(pack_reply(OK, {}) + pack_reply(NATIVE_PUSH, VALID))
            assert (lease.epoch(), lease.error) == (7, None)


@pytest.mark.parametrize(("last", "epoch"), [(DISARMED, None), (VALID, 7)])
def test_a_program_whose_socket_has_filled_up_gets_the_current_state(tmp_path, last, epoch):
    daemon = Leader()

    async def story(server):
        with closing(Lease(tmp_path / "s")) as lease:
            assert await lease.epoch_async() == 7
            _, channel = daemon.channels[1]
            for push in [*[VALID] * 2000, last]:
                channel.push(NATIVE_PUSH, push)
            daemon.first = last
            assert await lease.epoch_async() == epoch

    serving(tmp_path / "s", story, handler=daemon)


def test_an_evicted_connection_is_opened_again(tmp_path):
    with bind(tmp_path / "s") as listener, closing(Lease(tmp_path / "s", timeout_s=60)) as lease:
        listener.settimeout(60)
        with ThreadPoolExecutor() as pool:
            epoch = pool.submit(lease.epoch)
            with listener.accept()[0] as daemon:
                daemon.sendall(pack_reply(BAD, {"MESSAGE": "too many clients, try again"}))
            with listener.accept()[0] as daemon:
                daemon.sendall(pack_reply(OK, {}) + pack_reply(NATIVE_PUSH, VALID))
                assert epoch.result() == 7


def test_release_0_5_0_is_asked_again_for_a_renewal_that_it_did_not_push(tmp_path):
    class Released(Leader):
        def registered(self, *arguments):
            super().registered(*arguments)
            return ok(self.node_list(-1))

    daemon = Released(VALID | {"until_boottime_ns": 1})
    with Served(tmp_path / "s", daemon), closing(Lease(tmp_path / "s", timeout_s=60)) as lease:
        assert not lease
        daemon.first = VALID
        assert lease


# --- mistakes


@pytest.mark.parametrize("name", ["", "file", "file/s", "x" * 200, "no/s", f"{SOCKET_PREFIX}9001"])
def test_a_path_that_cannot_be_right_is_an_error(tmp_path, monkeypatch, name):
    monkeypatch.chdir(tmp_path)
    Path("file").touch()
    with bind(Path(SOCKET)), pytest.raises(RefusedError, match="cannot connect"):
        Lease(Path(name)).epoch()


def test_a_daemon_that_is_not_running_is_logged_once_and_awaited(tmp_path, monkeypatch):
    logged = BufferingHandler(100)
    monkeypatch.setattr(logging.getLogger("ipc.lease"), "handlers", [logged])
    monkeypatch.chdir(tmp_path)
    path = Path("run", SOCKET)
    with closing(Lease(path, timeout_s=60)) as lease:
        assert not lease
        path.parent.mkdir()
        assert not lease
        assert lease.error
        assert len(logged.buffer) == 1
        with Served(path, Leader(DISARMED)):
            assert (lease.epoch(), lease.error) == (None, None)


def test_a_wrong_key_is_an_error_at_every_query(tmp_path):
    with Served(tmp_path / "s", Leader(), b"right"):
        lease = Lease(tmp_path / "s", key="wrong", timeout_s=60)
        for _ in range(2):
            with pytest.raises(RefusedError, match="authentication"):
                lease.epoch()


def test_the_socket_of_another_program_is_an_error(leading):
    lease, daemon = leading
    daemon.sendall(b"HTTP/1.1 400 Bad Request\r\n")
    with pytest.raises(RefusedError, match="not quorumdog's"):
        lease.epoch()


@pytest.mark.parametrize("until_ns", [1, 2**62])
def test_a_daemon_with_another_clock_is_an_error(tmp_path, until_ns):
    daemon = Leader(VALID | {"until_boottime_ns": until_ns, "valid_ms": 500})
    with Served(tmp_path / "s", daemon), pytest.raises(RefusedError, match="time namespace"):
        Lease(tmp_path / "s", timeout_s=60).epoch()


@pytest.mark.needs("other_users")
@pytest.mark.parametrize(
    ("owner", "group_of", "mode", "is_listening", "output"),
    [
        ("root", "root", 0o750, False, "cannot tell"),
        ("root", "root", 0o750, True, "RefusedError"),
        ("root", "daemon", 0o750, False, "RefusedError"),
        ("daemon", "daemon", 0o2750, False, "cannot tell"),  # the unit, with User=
        ("daemon", "daemon", 0o2750, True, "RefusedError"),
    ],
)
def test_a_missing_permission_is_an_error_unless_the_daemon_is_starting(
    tmp_path, owner, group_of, mode, is_listening, output
):
    tmp_path.chmod(0o711)
    (tmp_path / "run").mkdir()
    os.chown(tmp_path / "run", pwd.getpwnam(owner).pw_uid, pwd.getpwnam(group_of).pw_gid)
    (tmp_path / "run").chmod(mode)
    program = (
        "import os; from ipc.lease import Lease; "
        f"os.chdir('{tmp_path}'); os.setgroups([]); os.setgid(65534); os.setuid(65534); "
        "Lease('run/s').epoch()"
    )
    with (
        bind(tmp_path / "run/s") if is_listening else nullcontext(),
        Popen([sys.executable, "-c", program], stderr=PIPE, text=True) as process,
    ):
        assert output in process.communicate()[1]
