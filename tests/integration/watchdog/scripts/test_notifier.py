"""Notifiers with real scripts: overdue ones, refused ones, and those of an earlier process."""

import asyncio
import subprocess
from dataclasses import replace
from types import SimpleNamespace

import pytest

from watchdog.child.packets import NotifyState
from watchdog.child.script_activity import ScriptActivity
from watchdog.plan.model import NotifyPlan
from watchdog.scripts.notifier import Notification, Notifier, TicketLock

SCRIPT = """cd "$1"
while [ -e "block.$4" ]; do sleep 0.01; done
echo "$4" >> done
"""


class Rig:
    def __init__(self, folder):
        self.folder, self.warnings = folder, []
        (folder / "done").touch()
        (folder / "script").write_text(SCRIPT)  # without a #! line
        (folder / "script").chmod(0o755)

    def notifier(self, *states, timeout_ms=3_600_000, prefix=()):
        scripts = {"notify": [*prefix, str(self.folder / "script"), str(self.folder)]}
        log = SimpleNamespace(
            info=lambda *_, **__: None, warning=lambda _, why, **__: self.warnings.append(why)
        )
        node = SimpleNamespace(data_dir=self.folder, cluster="c", name="n")
        table = NotifyPlan("V", "INSTANCE", scripts, "", False, 0, timeout_ms, timeout_ms)
        made = Notifier(table, node, log, ScriptActivity(None, 0))
        for state in states:
            made.put(Notification(NotifyState[state], 1))
        if states[-1] != "MASTER":
            made.close()
        return made

    def done(self):
        return (self.folder / "done").read_text().split()

    async def wait_done(self, *states):
        for _ in range(6000):
            if self.done() == [*states]:
                break
            await asyncio.sleep(0.01)
        assert self.done() == [*states], self.warnings


def test_an_overdue_script_may_finish_and_the_current_state_is_then_repeated(tmp_path):
    async def scenario():
        rig = Rig(tmp_path)
        (tmp_path / "block.BACKUP").touch()
        notifier = rig.notifier("BACKUP", "MASTER", timeout_ms=200)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(notifier.run())
            await rig.wait_done("MASTER")
            await asyncio.sleep(0.1)
            (tmp_path / "block.BACKUP").unlink()
            await rig.wait_done("MASTER", "BACKUP", "MASTER")
            notifier.close()
        assert "still running after 200ms" in rig.warnings[0]

    asyncio.run(scenario())


def test_restarts_wait_for_the_script_of_a_killed_runner_and_build_no_backlog(tmp_path):
    async def scenario(orphan):
        rig, lock = Rig(tmp_path), TicketLock(f"{tmp_path}/guardian.notify.V")
        lock.list_scripts([orphan.pid])
        async with asyncio.TaskGroup() as tasks:
            superseded = tasks.create_task(rig.notifier("FAULT").run())
            await asyncio.sleep(0.1)
            tasks.create_task(rig.notifier("BACKUP", "STOP").run())
            await superseded
            lock.close()
            await asyncio.sleep(0.3)
            assert rig.done() == []
            orphan.kill()
        assert rig.done() == ["BACKUP", "STOP"]

    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as orphan:
        asyncio.run(scenario(orphan))


def test_a_script_that_others_can_change_is_refused_even_behind_an_interpreter(tmp_path):
    rig = Rig(tmp_path)
    (tmp_path / "script").chmod(0o777)
    for prefix in ((), ("sh",)):
        asyncio.run(rig.notifier("STOP", prefix=prefix).run())
        assert "chmod go-w" in rig.warnings.pop()
    assert rig.done() == []


@pytest.mark.parametrize("is_elected_later", [False, True])
def test_the_master_script_overtakes_a_slow_script_and_runs_again_after_it(
    tmp_path, is_elected_later
):
    async def scenario():
        rig = Rig(tmp_path)
        (tmp_path / "block.BACKUP").touch()
        notifier = rig.notifier("BACKUP", "MASTER")
        notifier.table = replace(notifier.table, master_timeout_ms=100)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(notifier.run())
            if is_elected_later:
                notifier.put(Notification(NotifyState.BACKUP, 1))
                await asyncio.sleep(0.3)
                assert not rig.warnings
                notifier.put(Notification(NotifyState.MASTER, 1))
            try:
                await rig.wait_done("MASTER")
                await asyncio.sleep(0.3)
            finally:
                (tmp_path / "block.BACKUP").unlink()
            await rig.wait_done("MASTER", "BACKUP", "MASTER")
            notifier.close()
        assert "raise `master_timeout`" in rig.warnings[0]

    asyncio.run(scenario())


def test_a_master_that_was_withdrawn_at_the_last_moment_is_delivered_when_it_returns(tmp_path):
    async def scenario():
        rig = Rig(tmp_path)
        notifier = rig.notifier("MASTER")
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(notifier.run())
            await asyncio.sleep(0)  # it has left the queue, but its script has not started
            notifier.put(Notification(NotifyState.RELEASING, 1))
            await asyncio.sleep(0.3)
            assert rig.done() == []
            notifier.put(Notification(NotifyState.MASTER, 1))
            await rig.wait_done("MASTER")
            notifier.close()

    asyncio.run(scenario())


def test_the_master_script_overtakes_the_scripts_from_before_a_restart(tmp_path):
    async def scenario():
        rig = Rig(tmp_path)
        (tmp_path / "block.BACKUP").touch()
        notifier = rig.notifier("MASTER")
        notifier.table = replace(notifier.table, master_timeout_ms=100)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(rig.notifier("BACKUP", "STOP").run())
            await asyncio.sleep(0.1)
            tasks.create_task(notifier.run())
            try:
                await rig.wait_done("MASTER")
            finally:
                (tmp_path / "block.BACKUP").unlink()
            await rig.wait_done("MASTER", "BACKUP", "MASTER")
            notifier.close()
        assert "STOP" not in rig.done(), "it would have stopped the new master's service"

    asyncio.run(scenario())
