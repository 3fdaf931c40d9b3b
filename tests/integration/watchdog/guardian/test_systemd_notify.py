"""Notifications for the service manager, received on a socket of the test."""

import os
import socket
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.support import readable
from watchdog.config.timing import timing_for
from watchdog.guardian import machine
from watchdog.guardian.loop import EventLoop
from watchdog.guardian.systemd_notify import SystemdNotifier, from_environment
from watchdog.timing.instant import SECOND


@pytest.fixture
def manager(tmp_path: Path) -> Iterator[socket.socket]:
    """The socket of a service manager; its name is `notify`."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as listening:
        listening.bind(str(tmp_path / "notify"))
        listening.settimeout(5)
        yield listening


def environment(folder: Path, **more: str) -> dict[str, str]:
    """The environment variables of systemd."""
    return {"NOTIFY_SOCKET": str(folder / "notify"), **more}


def nothing() -> None:
    """Called after each callback of the loop."""


def test_a_notification_reaches_the_systemd_socket(tmp_path: Path, manager: socket.socket) -> None:
    """systemd expects one datagram."""
    SystemdNotifier(environment(tmp_path)).send("READY=1")
    assert manager.recv(100) == b"READY=1"


def test_abstract_addresses_work_too() -> None:
    """`@` stands for a zero byte."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind("\0quorumdog-test-notify")
        manager.settimeout(5)
        SystemdNotifier({"NOTIFY_SOCKET": "@quorumdog-test-notify"}).send("STOPPING=1")
        assert manager.recv(100) == b"STOPPING=1"
        SystemdNotifier({"NOTIFY_SOCKET": "@quorumdog-test-notify"}).stopping(20 * SECOND)
        assert manager.recv(100) == b"STOPPING=1\nEXTEND_TIMEOUT_USEC=25000000"


def test_nothing_is_sent_without_a_notify_socket(tmp_path: Path) -> None:
    """The daemon was started manually, or the service manager has exited."""
    SystemdNotifier({}).send("READY=1")
    SystemdNotifier({"NOTIFY_SOCKET": str(tmp_path / "gone")}).send("READY=1")
    assert not SystemdNotifier({"WATCHDOG_USEC": "3000000"}).wants_pings
    from_environment()


@pytest.mark.parametrize(
    ("variables", "wants"),
    [
        ({}, False),
        ({"WATCHDOG_USEC": "3000000"}, True),
        ({"WATCHDOG_USEC": "3000000", "WATCHDOG_PID": str(os.getpid())}, True),
        ({"WATCHDOG_USEC": "3000000", "WATCHDOG_PID": "1"}, False),
        ({"WATCHDOG_USEC": "0"}, False),
        ({"WATCHDOG_USEC": "soon"}, False),
    ],
)
def test_pings_are_sent_only_if_systemd_expects_them_from_this_process(
    tmp_path: Path, variables: dict[str, str], wants: bool
) -> None:
    """Otherwise a child would send pings for a parent that hangs."""
    assert SystemdNotifier(environment(tmp_path, **variables)).wants_pings == wants


def test_pings_are_sent_only_while_the_event_loop_runs(
    tmp_path: Path, manager: socket.socket
) -> None:
    """If the loop hangs, the pings stop. No thread or child sends them."""
    loop = EventLoop()
    SystemdNotifier(environment(tmp_path, WATCHDOG_USEC="20000")).arm(loop)
    assert manager.recv(100) == b"WATCHDOG=1"
    manager.settimeout(0.1)
    with pytest.raises(TimeoutError):
        manager.recv(100)
    turned = 0
    while turned < 100:
        loop.turn(None, nothing)
        turned += 1
        if readable(0, manager):
            assert manager.recv(100) == b"WATCHDOG=1"
            return
    raise AssertionError("no ping in a hundred turns")


@pytest.mark.parametrize(
    ("profile", "unit_s", "sent", "period_s"),
    [
        ("default", 3, [b"WATCHDOG=1"], 1.5),
        ("relaxed", 3, [b"WATCHDOG_USEC=4000000", b"WATCHDOG=1"], 0.5),
        ("wan", 3, [b"WATCHDOG_USEC=5000000", b"WATCHDOG=1"], 1),
        ("wan", 6, [b"WATCHDOG=1"], 2),
        ("wan", 30, [b"WATCHDOG=1"], 15),
        ("wan", 0, [], 1),
    ],
)
def test_systemd_tolerates_the_stalls_that_the_lease_does(manager, profile, unit_s, sent, period_s):
    variables = {"NOTIFY_SOCKET": manager.getsockname(), "WATCHDOG_USEC": str(unit_s * 10**6)}
    notifier, delays = SystemdNotifier(variables), []
    notifier.fit_watchdog(timing_for(profile, hook=False))
    notifier.arm(SimpleNamespace(call_in=lambda delay_ns, _: delays.append(delay_ns)))
    assert [manager.recv(100) for _ in sent] == sent
    assert not readable(0, manager)
    assert delays == [period_s * SECOND]


def test_a_status_is_sent_when_it_has_changed(tmp_path: Path, manager: socket.socket) -> None:
    """`systemctl status` shows it. It has one line, and is not repeated."""
    loop, said = EventLoop(), ["off", "off", "on:\nepoch 7" + "x" * 300]
    SystemdNotifier(environment(tmp_path, WATCHDOG_USEC="2000")).arm(loop, lambda: said.pop(0))
    assert manager.recv(100) == b"WATCHDOG=1\nSTATUS=off"
    while said:
        loop.turn(None, nothing)
    assert manager.recv(100) == b"WATCHDOG=1"
    last = manager.recv(1000)
    assert last.startswith(b"WATCHDOG=1\nSTATUS=on: epoch 7")
    assert len(last) < 250


def test_a_manager_that_wants_no_pings_gets_the_status_only(
    tmp_path: Path, manager: socket.socket
) -> None:
    """WatchdogSec= may be switched off in a drop-in."""
    SystemdNotifier(environment(tmp_path)).arm(EventLoop(), lambda: "off")
    assert manager.recv(100) == b"STATUS=off"


def test_every_exit_ends_systemds_watchdog_before_its_first_wait(manager, tmp_path, monkeypatch):
    def wait(_sleep):
        raise InterruptedError

    monkeypatch.setattr(machine, "policy_of", lambda _: SimpleNamespace(stop_timeout_ns=SECOND))
    prepared = SimpleNamespace(supervisor=SystemdNotifier(environment(tmp_path)))
    hardware = SimpleNamespace(finish_disarming=wait)
    exiting = SimpleNamespace(_prepared=prepared, _plan=None, _warn_if=None, hardware=hardware)
    with pytest.raises(InterruptedError):
        machine.Machine.close(exiting)
    assert manager.recv(100) == b"STOPPING=1\nEXTEND_TIMEOUT_USEC=7000000"
