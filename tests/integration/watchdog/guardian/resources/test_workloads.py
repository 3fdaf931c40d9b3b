"""The keeper registers a server, and the guardian later kills it without the keeper's help.

Requests that the keeper and the service runner send to the guardian.
"""

import os
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.integration.watchdog.guardian.resources.test_database import Running, running
from watchdog.child.packets import (
    PacketError,
    RequestEnded,
    RestartWanted,
    ServerFound,
    ServerWanted,
    VipsWanted,
    pack,
)
from watchdog.guardian.log import GuardianLog
from watchdog.guardian.loop import EventLoop
from watchdog.guardian.programs.spawning import Reaper
from watchdog.guardian.resources import workloads
from watchdog.guardian.resources.workloads import KeeperHandler, PostgresTerminator
from watchdog.guardian.rules.actions import Input, ServerKilled, ServerRegistered


class TerminatorRig:
    """An event loop that records what is sent to `Deadline` and to the sentinel."""

    def __init__(self) -> None:
        self.loop = EventLoop()
        self.fed: list[Input] = []
        self.stored: list[str] = []
        log = GuardianLog(os.open(os.devnull, os.O_WRONLY), is_json=False, node="a")
        self.terminator = PostgresTerminator(self.loop, log, self.fed.append)
        self.terminator.store = self.stored.append

    def register(self, server: Running, *, is_primary: bool = True) -> str:
        """Register a server as the keeper does. Return the error message."""
        return self.terminator.register(ServerFound(1, server.pids[0], is_primary, is_alone=False))

    def wait(self) -> Input:
        """Run the loop until the deadline gets an input."""
        while not self.fed:
            self.loop.turn(None, lambda: None)
        return self.fed.pop(0)


def named(event: Input) -> str:
    """Return the server that was registered with `Deadline`."""
    assert isinstance(event, ServerRegistered)
    return event.server


def test_a_registered_primary_is_killed_on_request(tmp_path: Path) -> None:
    """The answer comes when no process is left."""
    rig = TerminatorRig()
    with running(tmp_path) as server:
        assert rig.register(server) == ""
        text = named(rig.fed.pop())
        assert rig.stored == [text]
        rig.terminator.kill(text)
        assert rig.terminator.is_killing
        rig.terminator.kill(text)  # Deadline repeats the request
        assert rig.wait() == ServerKilled(text)
        assert server.alive == []
        assert not rig.terminator.is_killing


def test_registering_a_standby_replaces_the_primary(tmp_path: Path) -> None:
    rig = TerminatorRig()
    with running(tmp_path) as old, running(tmp_path) as new:
        rig.register(old)
        rig.register(new, is_primary=False)
        assert [named(event) != "" for event in rig.fed] == [True, False]
        assert rig.stored[-1] == ""


def test_a_server_stored_by_a_previous_guardian_can_be_killed(tmp_path: Path) -> None:
    with running(tmp_path) as server:
        before, after = TerminatorRig(), TerminatorRig()
        before.register(server)
        text = named(before.fed.pop())
        after.terminator.kill(text)
        assert after.wait() == ServerKilled(text)
        assert server.alive == []
        after.terminator.kill("of another version")
        assert after.wait() == ServerKilled("of another version")


def test_a_primary_that_cannot_be_killed_is_refused() -> None:
    rig = TerminatorRig()
    assert "no process" in rig.terminator.register(ServerFound(1, 2**22 + 1, True, is_alone=False))
    assert rig.fed == []


FOUND = ServerFound(7, 70, is_primary=True, is_alone=True)


class Work:
    """A fake AdminLauncher that records the requested commands."""

    def __init__(self) -> None:
        self.wanted: list[ServerWanted] = []
        self.is_forgotten = False

    def run(self, wanted, answer) -> None:
        self.wanted.append(wanted)
        answer(RequestEnded(wanted.ticket, ok=True, detail=""))

    def drop_pending_replies(self) -> None:
        self.is_forgotten = True


@pytest.mark.parametrize("why", ["", "it has ended"])
def test_a_server_is_registered_and_the_keeper_gets_a_reply(why: str) -> None:
    named: list[ServerFound] = []
    answers: list[RequestEnded] = []
    handler = KeeperHandler(lambda found: named.append(found) or why, Work())
    handler.handle_keeper(pack(FOUND), answers.append)
    assert named == [FOUND]
    assert answers == [RequestEnded(7, not why, why)]


def test_a_packet_of_lifecheck_is_an_error() -> None:
    """Its sender has a bug, and is killed."""
    with pytest.raises(PacketError):
        KeeperHandler(lambda _: "", Work()).handle_keeper(
            pack(RestartWanted(1, "c")), lambda _: None
        )


def test_an_admin_command_is_passed_to_the_launcher() -> None:
    """Its answer may come hours later, and a new keeper must not get it."""
    work, answers = Work(), []
    handler = KeeperHandler(lambda _: "", work)
    wanted = ServerWanted(8, "start", "beta")
    handler.handle_keeper(pack(wanted), answers.append)
    assert (work.wanted, answers) == ([wanted], [RequestEnded(8, ok=True, detail="")])
    handler.drop_pending_replies()
    assert work.is_forgotten


def test_the_runner_may_only_release_its_own_hold_on_the_vips():
    handler, released, answers = KeeperHandler(lambda _: "", Work()), [], []
    handler.allow_vips = lambda epoch: released.append(("keeper", epoch))
    handler.services_ready = lambda epoch: released.append(("runner", epoch))
    handler.handle_runner(pack(VipsWanted(1, 5)), answers.append)
    assert (released, answers) == ([("runner", 5)], [RequestEnded(1, ok=True, detail="")])
    with pytest.raises(PacketError):
        handler.handle_runner(pack(FOUND), answers.append)


@pytest.mark.parametrize("running", ["", "adopt", "rejoin"])
def test_the_exit_awaits_the_last_job_which_knows_the_guardian(running, tmp_path, monkeypatch):
    script = f"sleep 0.1; echo $0 $GUARDIAN_PID >>{tmp_path}/jobs"
    monkeypatch.setattr(workloads, "ADMIN_PROGRAM", ("/bin/sh", "-c", script))
    monkeypatch.setattr(
        workloads, "HookGroup", lambda *_, **__: SimpleNamespace(join_file=os.devnull)
    )
    monkeypatch.setattr(workloads, "CLOSE_NS", 100 * workloads.CLOSE_NS)
    monkeypatch.setattr(workloads, "CLOSE_POLLS_MAX", 100 * workloads.CLOSE_POLLS_MAX)
    monkeypatch.delenv("NOTIFY_SOCKET", raising=False)
    server = SimpleNamespace(takes_over=True, data="/nonexistent", rejoin="copy")
    node = SimpleNamespace(
        name="a", postgresql=server, peers=(), data_dir=tmp_path, run_dir="", scheduling="none"
    )
    log = SimpleNamespace(info=lambda *_, **__: None)
    launcher = workloads.AdminLauncher(SimpleNamespace(node=node), Reaper(), log, "test")
    if running:
        launcher.run(ServerWanted(1, running, ""), lambda _: None)
    extensions = []
    launcher.close(extensions.append)
    assert extensions == [2 * workloads.CANCEL_NS + 4 * workloads.CLOSE_NS]
    earlier = f"{running} {os.getpid()}\n" * bool(running)
    assert (tmp_path / "jobs").read_text() == f"{earlier}adopt {os.getpid()}\n"


CANCELLED_JOB = """
import os, sys, time
from watchdog.system.job_locks import LockByte, hold, holder
locks = os.open(sys.argv[1], os.O_RDONLY | os.O_CREAT, 0o600)
hold(locks, LockByte.JOB)
print(flush=True)
while holder(locks, LockByte.KEEPER) is None:
    time.sleep(0.01)
time.sleep(float(sys.argv[2]))
print("cleaned up", flush=True)
"""


@pytest.mark.parametrize("hangs", [False, True])
def test_the_exit_awaits_or_kills_even_the_job_of_an_earlier_guardian(hangs, tmp_path, monkeypatch):
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "notify"))
    monkeypatch.setattr(workloads, "SYSTEMD", str(tmp_path))
    monkeypatch.setattr(workloads, "SYSTEMD_RUN", ("/bin/true",))
    if hangs:
        monkeypatch.setattr(workloads, "CANCEL_NS", 0)
    server = SimpleNamespace(takes_over=True, data="/nonexistent", rejoin="copy")
    node = SimpleNamespace(
        name="a", postgresql=server, peers=(), data_dir=tmp_path, run_dir="", scheduling="none"
    )
    log = SimpleNamespace(info=lambda *_, **__: None)
    launcher = workloads.AdminLauncher(SimpleNamespace(node=node), Reaper(), log, "test")
    argv = [sys.executable, "-c", CANCELLED_JOB, tmp_path / workloads.KEEPER_STATE]
    with subprocess.Popen([*argv, "60" if hangs else "0.1"], stdout=subprocess.PIPE) as job:
        job.stdout.readline()
        launcher.close(lambda _: None)
        os.set_blocking(job.stdout.fileno(), hangs)
        assert job.stdout.read() == (b"" if hangs else b"cleaned up\n")


@pytest.mark.parametrize("job", workloads.ADMIN_COMMANDS)
def test_the_unit_of_a_job_gets_the_pid_of_the_guardian(job, tmp_path, monkeypatch):
    """A transient unit inherits no environment from systemd-run."""
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "notify"))
    monkeypatch.setattr(workloads, "SYSTEMD", str(tmp_path))
    server = SimpleNamespace(takes_over=True, data="/nonexistent", rejoin="copy")
    node = SimpleNamespace(name="a", postgresql=server, peers=(), data_dir="", run_dir="")
    launcher = workloads.AdminLauncher(SimpleNamespace(node=node), Reaper(), None, "test")
    argv = launcher._argv(job, "")
    assert f"--setenv=GUARDIAN_PID={os.getpid()}" in argv[: argv.index("--")]
