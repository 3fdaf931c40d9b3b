"""Killing a PostgreSQL server: all of its processes, and no others."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from tests.integration import fake_postgresql
from tests.integration.sentinel_rig import is_alive, wait_for
from watchdog.guardian.programs import processes
from watchdog.guardian.resources.database import ProcessKiller, ServerIdentity, identify, read
from watchdog.system import procfs
from watchdog.timing import clock

CHILDREN = 3


class Running:
    """A running server: its postmaster and the pids of all its processes."""

    def __init__(self, folder: Path, group: Path | None, *wrapper: str) -> None:
        command = [*wrapper, sys.executable, fake_postgresql.__file__, str(folder), str(CHILDREN)]
        if group:
            join = f'echo 0 > {group}/cgroup.procs; exec "$@"'
            command = ["/bin/sh", "-c", join, "sh", *command]
        self.first = subprocess.Popen(command, stdout=subprocess.PIPE, start_new_session=True)
        assert self.first.stdout
        self.pids = [int(word) for word in self.first.stdout.readline().split()]
        assert len(self.pids) == 1 + 2 * CHILDREN

    @property
    def alive(self) -> list[int]:
        """The processes that can still run their own code, unlike one inside the kernel's exit."""
        stats = {pid: processes.checked_stat_of(pid) for pid in self.pids}
        return [pid for pid, stat in stats.items() if stat and not stat.flags & procfs.PF_EXITING]

    def close(self) -> None:
        """Kill all of the server's processes."""
        for pid in self.pids:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        self.first.wait()
        assert self.first.stdout
        self.first.stdout.close()


@contextmanager
def running(folder: Path, group: Path | None = None, *wrapper: str) -> Iterator[Running]:
    """Start a server, and kill it afterwards."""
    server = Running(folder, group, *wrapper)
    try:
        yield server
    finally:
        server.close()


@pytest.fixture(params=["tree", pytest.param("cgroup", marks=pytest.mark.needs("cgroups"))])
def group(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Path | None]:
    """The cgroup of the server; None: it is in that of the test."""
    if request.param == "tree":
        yield None
        return
    mount = procfs.find_cgroup_mount(Path("/proc/self/mountinfo").read_text())
    place = Path(mount) / f"quorumdog-test-{os.getpid()}"
    place.mkdir()
    yield place
    wait_for("an empty cgroup", lambda: not (place / "cgroup.procs").read_text())
    place.rmdir()


def found(server: Running, group: Path | None) -> ServerIdentity:
    """The server as the guardian sees it."""
    known = identify(server.pids[0], 0, is_alone=group is not None)
    assert known.group == str(group or "")
    again = read(known.text)
    assert again == known
    return known


def kill_until_gone(killer: ProcessKiller) -> list[str]:
    """Kill the server. Return what was left at each poll."""
    remaining: list[str] = []

    def is_over() -> bool:
        remaining.append(killer.kill())
        return not remaining[-1]

    wait_for("the end", is_over)
    killer.close()
    return remaining


def test_every_process_and_program_of_a_server_is_killed(
    tmp_path: Path, group: Path | None
) -> None:
    """A program may write elsewhere."""
    with running(tmp_path, group) as server:
        remaining = kill_until_gone(ProcessKiller(found(server, group)))
        assert server.alive == []
        assert remaining[0] == f"processes of the database server with pid {server.pids[0]}"


def test_a_server_that_exits_meanwhile_is_not_an_error(
    tmp_path: Path, group: Path | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It may be shutting down cleanly when the lease expires."""
    with running(tmp_path, group) as server:
        killer = ProcessKiller(found(server, group))
        os.kill(server.pids[0], signal.SIGKILL)
        server.first.wait()
        with monkeypatch.context() as patch:
            patch.setattr(processes, "has_exited", lambda _: False)  # as it was a moment ago
            killer.kill()
        kill_until_gone(killer)
        assert server.alive == []


def test_processes_without_their_postmaster_are_killed(tmp_path: Path, group: Path | None) -> None:
    """They may still confirm commits."""
    with running(tmp_path, group) as server:
        killer = ProcessKiller(found(server, group))
        server.first.kill()
        server.first.wait()
        assert len(server.alive) == 2 * CHILDREN
        kill_until_gone(killer)
        assert server.alive == []


@pytest.mark.needs("mounts")
def test_orphaned_backends_in_another_ipc_namespace_are_killed(tmp_path, group):
    with running(tmp_path, group, "unshare", "--ipc") as server:
        killer = ProcessKiller(found(server, group))
        server.first.kill()
        server.first.wait()
        kill_until_gone(killer)
        assert server.alive == []


def test_a_program_that_is_slow_to_exit_is_awaited_between_two_searches(tmp_path, monkeypatch):
    with running(tmp_path) as server:
        now_ns = clock.boot_ns()
        monkeypatch.setattr(clock, "boot_ns", lambda: now_ns)
        killer, kill = ProcessKiller(found(server, None)), processes.kill
        server.first.kill()
        server.first.wait()
        slow = next(x for x in server.alive if "SYSV" not in Path(f"/proc/{x}/maps").read_text())
        with monkeypatch.context() as patch:
            patch.setattr(processes, "kill", lambda pid, start: pid == slow or kill(pid, start))
            killer.kill()
            wait_for("the exit of the others", lambda: [*filter(is_alive, server.pids)] == [slow])
            assert killer.kill() == "programs that the database server has started"
        kill_until_gone(killer)
        assert server.alive == []


def test_after_a_clean_shutdown_the_next_server_is_spared(
    tmp_path: Path, group: Path | None
) -> None:
    """It may be a standby now, in the same directory and cgroup."""
    with running(tmp_path, group) as old:
        known = found(old, group)
        killer = ProcessKiller(known)
        old.first.terminate()
        old.first.wait()
        with running(tmp_path, group) as new:
            for one in (killer, ProcessKiller(known)):
                assert kill_until_gone(one) == [""]
            assert len(new.alive) == len(new.pids)


def test_a_server_in_the_cgroup_of_others_is_killed_alone(tmp_path: Path) -> None:
    """As after `pg_ctl start` in a terminal, whose shell must survive."""
    with running(tmp_path) as server, running(tmp_path.parent) as other:
        known = identify(server.pids[0], 0, is_alone=True)
        assert known.group == ""
        kill_until_gone(ProcessKiller(known))
        assert server.alive == []
        assert len(other.alive) == len(other.pids)


def test_another_process_with_the_pid_is_spared(tmp_path: Path) -> None:
    """Pids are used again, also by another server."""
    with running(tmp_path) as server:
        known = found(server, None)
        assert kill_until_gone(ProcessKiller(known._replace(start=known.start - 1))) == [""]
        assert len(server.alive) == len(server.pids)


def test_a_server_of_another_user_or_without_a_process_is_refused(tmp_path: Path) -> None:
    """The keeper may register only what its own user could kill."""
    with running(tmp_path) as server, pytest.raises(PermissionError, match="belongs to uid"):
        identify(server.pids[0], os.geteuid() + 1, is_alone=False)
    with pytest.raises(ProcessLookupError):
        identify(server.pids[0], 0, is_alone=False)


@pytest.mark.parametrize("text", ["", "x", "boot\t1\t2\t3\t4\t5\t/a\t/b"])
def test_an_identity_from_a_previous_boot_is_ignored(text: str) -> None:
    assert read(text) is None
    assert ProcessKiller.of(text) is None


def test_killing_a_running_server_does_not_search_all_processes(tmp_path, monkeypatch) -> None:
    """The guardian does nothing else meanwhile."""
    with running(tmp_path) as server:
        killer = ProcessKiller(found(server, None))
        monkeypatch.setattr("watchdog.system.procfs.pids", lambda: pytest.fail("it lists /proc"))
        assert killer.kill()
        wait_for("the server's exit", lambda: not server.alive)
        killer.close()


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL], ids=["alone", "with backends"])
def test_an_exiting_postmaster_counts_as_gone_unless_backends_remain(tmp_path, monkeypatch, number):
    with running(tmp_path) as server:
        killer = ProcessKiller(found(server, None))
        os.kill(server.pids[0], number)
        os.waitid(os.P_PID, server.pids[0], os.WEXITED | os.WNOWAIT)
        monkeypatch.setattr(processes, "has_exited", lambda _: False)  # its memory is being freed
        assert bool(killer.kill()) == (number == signal.SIGKILL)
        killer.close()
