"""What the node process finds out about a server whose keeper is silent."""

import asyncio
import os
import signal
import subprocess
from types import SimpleNamespace

import pytest

from watchdog.core.events import KeeperHeard, SettingsDoubted
from watchdog.shell.handlers.resources import ResourceRegistry
from watchdog.shell.monitors.keeper_silence import KeeperSilence, inspect
from watchdog.system import activity, procfs


def test_a_server_is_sampled_only_while_its_keeper_is_silent():
    seen = []

    async def main():
        silence = KeeperSilence(10_000, seen.append)
        for pid, seconds in ((0, 9), (os.getpid(), 2), (0, 2), (0, 5.5), (0, 2)):
            silence.heard(pid)
            await asyncio.sleep(seconds)

    asyncio.run(main())
    assert [event.silent_s for event in seen[:-1]] == [3, 4, 5]
    assert seen[-1] == KeeperHeard()


def test_a_stopped_process_is_blocked_and_a_zombie_has_exited():
    with subprocess.Popen(["sleep", "600"]) as server:
        server.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, server.pid, os.WSTOPPED)
        has_exited, blocked = inspect(server.pid)
        server.kill()
        assert (has_exited, [pid for pid, _ in blocked]) == (False, [server.pid])
        os.waitid(os.P_PID, server.pid, os.WEXITED | os.WNOWAIT)
        assert inspect(server.pid) == (True, ())
    assert inspect(server.pid) == (True, ())


def test_a_backend_is_blocked_by_its_disk_but_not_by_a_signal_or_a_debugger(monkeypatch):
    found = {pid: activity.ProcessUsage(x, 0, 7) for pid, x in enumerate("STtD", os.getpid())}
    monkeypatch.setattr(activity, "sample", lambda *_: found)
    assert inspect(os.getpid()) == (False, ((os.getpid() + 3, 7),))


def test_a_kernel_that_lists_no_children_causes_no_scan_of_all_processes(monkeypatch):
    own, read = procfs.stat(os.getpid()), []

    def stat(pid):
        read.append(pid)
        return own._replace(parent=100 if pid in (102, 105) else 1)

    with monkeypatch.context() as patch:
        patch.setattr(os.path, "exists", lambda _: False)
        patch.setattr(procfs, "pids", lambda: range(1, 5000))
        patch.setattr(procfs, "checked_stat", stat)
        patch.setattr(activity, "_usage", lambda _: activity.ProcessUsage("S", 0, 0))
        assert list(activity.sample(100, 64)) == [100, 102, 105]
    assert len(read) <= 256


@pytest.mark.parametrize(("answers", "doubts"), [(0, [True]), (1, [True]), (99, [])])
@pytest.mark.parametrize("can_verify", [False, True])
def test_a_change_is_in_doubt_only_while_the_keeper_does_not_answer(answers, doubts, can_verify):
    seen, asked, events = [], [], os.eventfd(1, os.EFD_NONBLOCK)

    async def ask(_, fields):
        asked.append(fields["changed_ms"])
        return await asyncio.sleep(0 if len(asked) <= answers else 60, (True, ""))

    async def main():
        nonlocal answers
        silence = KeeperSilence(10_000, seen.append)
        silence.inotify_fd = events
        asking = asyncio.get_running_loop().create_task(silence.request_verifications(ask))
        silence.heard()
        await asyncio.sleep(0.7)
        assert seen == [*map(SettingsDoubted, doubts)]
        answers, silence.verified_ms = 99, (asked[0] + 1) * can_verify
        silence.heard()
        await asyncio.sleep(0.1)
        assert (SettingsDoubted(is_in_doubt=False) in seen) == bool(doubts and can_verify)
        await asyncio.sleep(60)
        assert asking.cancel()

    asyncio.run(main())
    os.close(events)
    assert [event.is_in_doubt for event in seen] == (doubts and [True, False])
    assert len(asked) <= 6


@pytest.mark.parametrize("is_rollback", [False, True])
def test_a_keeper_of_0_5_0_leaves_no_doubt(is_rollback):
    """It reports no pid, and ignores `verify`. After a rollback, it replaces a current one."""
    seen = []
    node = SimpleNamespace(postgresql=SimpleNamespace(takes_over=True, hung_ms=1), has_runner=False)

    async def main():
        registry = ResourceRegistry(node, SimpleNamespace(put_local=seen.append))
        ignored = registry.request_verifications(lambda *_: asyncio.sleep(60))
        asking = asyncio.get_running_loop().create_task(ignored)
        registry.heard(registry.keeper, os.getpid() * is_rollback)
        for _ in range(4):
            await asyncio.sleep(5)
            registry.status_received(registry.keeper, {"role": "primary"})
            registry.heard(registry.keeper)
        assert asking.cancel()

    asyncio.run(main())
    doubts = [event.is_in_doubt for event in seen if isinstance(event, SettingsDoubted)]
    assert doubts == [True, False] * is_rollback
