"""Processes left by hooks and restart actions are killed in time, and do not accumulate.

The guardian's runner for the restart actions of checks.
"""

import contextlib
import os
import pwd
import shutil
import signal
import sys
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.integration.plans import changed, plan_for
from tests.support import open_to_other_users
from tests.unit.watchdog.guardian.programs.test_hooks import FakeHooks, FakeLoop
from watchdog.child.packets import Notify, RestartEnded, RestartWanted
from watchdog.guardian import loop
from watchdog.guardian.log import GuardianLog
from watchdog.guardian.loop import EventLoop
from watchdog.guardian.programs import hook_start
from watchdog.guardian.programs.hook_start import HookData, HookStarter
from watchdog.guardian.programs.hooks import HookRunner, RestartRunner
from watchdog.guardian.programs.processes import HookGroup
from watchdog.guardian.programs.spawning import Reaper
from watchdog.guardian.rules.actions import HooksKilled, Input
from watchdog.guardian.rules.policy import Due
from watchdog.plan.model import CheckPlan, HookPlan, LifecheckPlan, OnFail
from watchdog.system import procfs
from watchdog.timing import clock
from watchdog.timing.instant import MS, SECOND


class Rig:
    """Real hooks, in a loop that the test runs."""

    def __init__(
        self,
        tag: str,
        user: str | None = None,
        state_change: str = "/etc/notify",
        log_fd: int | None = None,
    ) -> None:
        self.fed: list[Input] = []
        self.ended: list[int] = []
        hooks = HookPlan(
            escalation=("/etc/hook", "a b"), state_change=(state_change,), user=user or ""
        )
        plan = changed(plan_for("alpha", ("alpha",), 9000), hooks=hooks)
        fd = sys.stderr.fileno() if log_fd is None else log_fd
        turned, log = EventLoop(), GuardianLog(fd, is_json=False, node="alpha")
        self.loop, self.reaper = turned, Reaper()
        self.starter = starter = HookStarter(plan, turned, log)
        self.hooks = HookRunner(
            plan, turned, self.reaper, log, self.fed.append, starter, self._is_spared, tag
        )

    def _is_spared(self, pid: int) -> bool:
        return False

    def turn_until(self, fact: Callable[[], bool]) -> None:
        """Run the loop until the condition is true."""
        until = Due(clock.now(), 5 * SECOND)
        while not fact():
            assert not until.is_past(clock.now()), "it does not become a fact"
            self.loop.turn(clock.now().boot_ns + MS, lambda: None)
            self.reaper.reap()

    def turn_until_killed(self) -> None:
        """Run the loop until HooksKilled was fed."""
        until = Due(clock.now(), 5 * SECOND)
        while not self.fed and not until.is_past(clock.now()):
            self.loop.turn(clock.now().boot_ns + 5 * MS, lambda: None)
            self.reaper.reap()
            self.hooks.poll()


@pytest.mark.needs("cgroups")
def test_a_child_that_has_not_joined_its_cgroup_yet_is_killed_and_waited_for(
    tmp_path: Path,
) -> None:
    """The cgroup is empty until the child's first instruction."""
    rig = Rig(f"test{os.getpid()}")
    assert rig.hooks.has_cgroup
    ran = tmp_path / "ran"
    script = tmp_path / "guest"
    script.write_text(f"#!/bin/sh\n: > {ran}\nexec sleep 60\n")
    script.chmod(0o755)
    try:
        for ticket in range(20):
            rig.fed.clear()
            pid = rig.hooks.run_guest((str(script),), HookData("restart"), rig.ended.append)
            rig.hooks.kill(ticket)
            assert rig.fed == [], "it is not gone yet"
            rig.turn_until_killed()
            assert rig.fed == [HooksKilled(ticket)]
            assert not Path(f"/proc/{pid}").exists()
    finally:
        rig.hooks.close()
    assert rig.ended == [-9] * 20


BOMB = """#!/bin/sh
exec 2> {folder}/refused
for number in $(seq 1000); do {folder}/sleep 60 & done
wait
"""


@pytest.mark.needs("other_users", "cgroups")
def test_a_fork_bomb_meets_the_limit_of_its_user_and_is_killed_as_a_whole(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It tries to start a thousand children.

    Without a pids controller only the user's limit counts.
    """
    monkeypatch.setitem(hook_start.PROCESSES_MAX, "state_change", 64)
    user = pwd.getpwnam("games")
    rig = Rig(f"test{os.getpid()}", user.pw_name)
    open_to_other_users(tmp_path)
    script = tmp_path / "bomb"
    refused = tmp_path / "refused"
    shutil.copy("/bin/sleep", tmp_path)
    script.write_text(BOMB.format(folder=tmp_path))
    script.chmod(0o755)
    refused.touch()
    os.chown(refused, user.pw_uid, user.pw_gid)
    try:
        rig.hooks.run_guest((str(script),), HookData("state_change"), rig.ended.append)
        until = Due(clock.now(), 30 * SECOND)
        while not refused.stat().st_size and not until.is_past(clock.now()):
            rig.loop.turn(clock.now().boot_ns + 5 * MS, lambda: None)
            rig.reaper.reap()
        assert refused.stat().st_size, "no fork was ever refused"
        assert 0 < _started_in(tmp_path) <= 64
        rig.hooks.kill(1)
        for _ in range(6):
            rig.turn_until_killed()
        assert rig.fed == [HooksKilled(1)]
        assert _started_in(tmp_path) == 0
    finally:
        rig.hooks.close()


def _started_in(folder: Path) -> int:
    """Return the live processes that run a program from this directory.

    Other processes of the same user belong to other tests or to the host.
    """
    count = 0
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            state = (process / "stat").read_bytes().rpartition(b")")[2].split()[0]
            words = (process / "cmdline").read_bytes()
            count += bytes(folder) + b"/" in words and state not in b"ZX"
    return count


def test_only_a_hook_that_starts_no_daemons_has_a_process_limit() -> None:
    """A service that an escalation hook or a restart action starts would inherit the limit."""
    assert set(hook_start.PROCESSES_MAX) == {"state_change"}


RUNS = 100
"""Many more than the lowered limits of the loop."""
LOOKING = """#!/bin/sh
stdout=$(readlink /proc/$$/fd/1)
echo $stdout > {seen}
"""
LEAVING = """#!/bin/sh
echo said by $$
sleep 60 &
echo $! >> {pids}
"""


@pytest.fixture
def pids(tmp_path: Path) -> Iterator[Path]:
    """A file with pids that scripts have written. These processes are killed after the test."""
    file = tmp_path / "pids"
    file.touch()
    yield file
    for pid in file.read_text().split():
        with contextlib.suppress(ProcessLookupError):
            os.kill(int(pid), signal.SIGKILL)


def _has_lines(file: Path, count: int) -> bool:
    return len(file.read_text().split()) == count


def _script(folder: Path, text: str) -> str:
    file = folder / "script"
    file.write_text(text)
    file.chmod(0o755)
    return str(file)


def test_orphans_of_state_change_hooks_use_no_descriptor_of_the_loop(
    tmp_path: Path, pids: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without a cgroup they survive, and their pipes must not exhaust the loop's limit."""
    monkeypatch.setattr(procfs, "find_cgroup_mount", lambda _: "")
    monkeypatch.setattr(loop, "WATCHED_MAX", 6)
    monkeypatch.setattr(loop, "CALLS_MAX", 6)
    log = tmp_path / "log"
    with log.open("w") as file:
        script = _script(tmp_path, LEAVING.format(pids=pids))
        rig = Rig("test", state_change=script, log_fd=file.fileno())
        for runs in range(1, RUNS + 1):
            rig.hooks.notify(Notify("A", "B", "", "", 1, "because"), "state_change")
            rig.turn_until(partial(_has_lines, pids, runs))
        rig.turn_until(lambda: log.read_text().count("said by") == RUNS)
    assert all(Path(f"/proc/{pid}").exists() for pid in pids.read_text().split()), "all held it"


@pytest.mark.parametrize("event", ["escalation", "de_escalation", "state_change"])
def test_a_hook_runs_without_a_pipe_if_too_many_are_open(
    tmp_path: Path, pids: Path, monkeypatch: pytest.MonkeyPatch, event: str
) -> None:
    monkeypatch.setattr(procfs, "find_cgroup_mount", lambda _: "")
    monkeypatch.setattr(hook_start, "OUTPUTS_MAX", 2)
    log, seen = tmp_path / "log", tmp_path / "seen"
    nobodys = HookGroup("test", lambda _: False, is_used=False)
    with log.open("w") as file:
        rig = Rig("test", log_fd=file.fileno())
        leaving = _script(tmp_path, LEAVING.format(pids=pids))
        for _ in range(2):
            rig.starter.start((leaving,), HookData("restart"), nobodys)
        rig.turn_until(partial(_has_lines, pids, 2))
        assert rig.starter.is_crowded
        looking = _script(tmp_path, LOOKING.format(seen=seen))
        rig.starter.start((looking,), HookData(event), nobodys)
        rig.turn_until(lambda: seen.exists() and seen.read_text() != "")
        assert seen.read_text() == "/dev/null\n"
        assert log.read_text().count(f"hook={event}") == 1
        assert "its output is not kept" in log.read_text()
        for pid in pids.read_text().split():
            os.kill(int(pid), signal.SIGKILL)
        rig.turn_until(lambda: not rig.starter.is_crowded)


def test_a_restart_action_never_runs_twice_concurrently():
    """The second run would stop the service that the first one is starting."""
    action = OnFail("restart", argv=("/restart",), restarts=9, within_ms=60_000, timeout_ms=60_000)
    check = CheckPlan("web", "escalated", action, ())
    lifecheck = LifecheckPlan(True, "none", "ignore", 1, checks=(check,))
    plan = changed(plan_for("alpha", ("alpha",), 9000), lifecheck=lifecheck)
    hooks, starter, replies = FakeHooks(), SimpleNamespace(is_crowded=False), []
    log = GuardianLog(sys.stderr.fileno(), is_json=False, node="alpha")
    runner = RestartRunner(plan, FakeLoop(), Reaper(), log, hooks, starter, "test")
    runner.is_settled = lambda: True

    runner.run(RestartWanted(1, "web"), replies.append)
    runner.run(RestartWanted(2, "web"), replies.append)
    assert len(hooks.started) == 1
    assert replies == [RestartEnded(2, ok=False, detail="it runs already")]

    hooks.end(0)
    runner.run(RestartWanted(3, "web"), replies.append)
    assert len(hooks.started) == 2
    assert [(reply.ticket, reply.ok) for reply in replies] == [(2, False), (1, True)]
