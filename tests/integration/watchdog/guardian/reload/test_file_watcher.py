"""Which changes of a file the guardian notices, and when."""

import os
import socket
import time
from contextlib import closing
from types import SimpleNamespace

import pytest

from watchdog.guardian.reload import coordinator
from watchdog.guardian.reload.coordinator import FileWatcher
from watchdog.plan.feed import PlanFeed
from watchdog.system.file_checks import stamps_of

KERNEL_TICK_S = 0.02


def rewrite_with_old_mtime(link, target, other):
    before = target.stat()
    time.sleep(KERNEL_TICK_S)
    target.write_text("new")
    os.utime(target, ns=(before.st_atime_ns, before.st_mtime_ns))


def redirect(link, target, other):
    link.unlink()
    link.symlink_to(other)


@pytest.mark.parametrize(
    "change",
    [
        rewrite_with_old_mtime,
        redirect,
        lambda _link, target, other: other.replace(target),
        lambda _link, target, _other: target.chmod(0o666),
        lambda _link, target, _other: target.unlink(),
    ],
)
def test_a_change_is_reported_from_the_second_poll_until_it_is_checked(tmp_path, change):
    link, target, other = (tmp_path / name for name in ("link", "target", "other"))
    target.write_text("old")
    other.write_text("new")
    link.symlink_to(target)
    watcher = FileWatcher(stamps_of([str(link)]))
    assert [watcher.poll(), watcher.poll()] == [False, False]
    change(link, target, other)
    assert [watcher.poll(), watcher.poll(), watcher.poll()] == [False, True, True]
    watcher.known = stamps_of(watcher.known)
    assert [watcher.poll(), watcher.poll()] == [False, False]


def test_even_a_clean_result_expires(tmp_path, monkeypatch):
    monkeypatch.setattr(coordinator, "RESULT_AGE_MAX_S", 0)
    timers, stamps = [], stamps_of([str(tmp_path)])
    loop = SimpleNamespace(call_in=lambda _, callback: timers.append(callback))
    node = SimpleNamespace(scheduling="normal", watched_files=())
    checker = coordinator.FileChecker(node, loop, None, None, SimpleNamespace(ends={}))
    checker.accept({"findings": (), "stamps": stamps, "depends_on_host": False})
    timers.pop()()
    assert [checker._watcher.poll(), checker._watcher.poll()] == [False, True]


def test_the_fields_of_the_file_alarms_reach_the_node_process():
    guardian_end, node_end = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    readers, received, rows = [], [], [["code", "variant", {"path": "/x"}]]
    loop = SimpleNamespace(call_in=lambda *_: None, add_reader=lambda _, x: readers.append(x))
    node = SimpleNamespace(scheduling="normal", watched_files=())
    feeds = SimpleNamespace(ends={coordinator.NODE: guardian_end})
    with guardian_end, closing(PlanFeed(node_end.detach(), 1)) as feed:
        feed.on_files = feed.on_firewall = lambda _, sent: received.append(sent)
        feed.listen(loop, received.append)
        report = {"findings": (), "stamps": {}, "depends_on_host": False, "occurrences": rows}
        coordinator.FileChecker(node, loop, None, None, feeds).accept(report)
        readers.pop()()
    assert received == [rows, rows]
