"""The locks of a data directory and of a run directory."""

import os
import resource
import signal
import socket
from pathlib import Path

import pytest

from watchdog.guardian.storage import locks
from watchdog.plan.model import VipPlan


def test_a_second_guardian_is_refused_with_the_pid_of_the_first(tmp_path: Path) -> None:
    """An flock belongs to the open file, so one process can play both guardians."""
    first = locks.take_guardian_lock(str(tmp_path))
    with pytest.raises(locks.LockedError, match=f"pid {os.getpid()} holds"):
        locks.take_guardian_lock(str(tmp_path))
    os.close(first)
    os.close(locks.take_guardian_lock(str(tmp_path)))


def test_the_lock_can_be_taken_on_a_full_disk(tmp_path: Path) -> None:
    """The pid in the file is only needed for an error message."""
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    handler = signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
    resource.setrlimit(resource.RLIMIT_FSIZE, (0, before[1]))
    try:
        first = locks.take_guardian_lock(str(tmp_path))
        with pytest.raises(locks.LockedError, match="pid unknown holds"):
            locks.take_guardian_lock(str(tmp_path))
        os.close(first)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)
        signal.signal(signal.SIGXFSZ, handler)


def test_a_lock_is_not_taken_through_a_link(tmp_path: Path) -> None:
    """The link may lead to any other file."""
    (tmp_path / locks.GUARDIAN_LOCK).symlink_to(tmp_path / "elsewhere")
    with pytest.raises(locks.LockedError, match="symbolic link"):
        locks.take_guardian_lock(str(tmp_path))


def test_a_second_guardian_in_the_same_run_directory_is_refused_with_a_remedy(
    tmp_path: Path,
) -> None:
    """Both would have the same control socket. The first one is not disturbed."""
    first = locks.take_run_lock(str(tmp_path), "/var/lib/one", is_shared=False)
    for is_shared in (False, True):
        with pytest.raises(locks.LockedError, match=r"another cluster\.run_dir") as told:
            locks.take_run_lock(str(tmp_path), "/var/lib/two", is_shared=is_shared)
        assert f"{tmp_path} is used by pid {os.getpid()}" in str(told.value)
        assert "/var/lib/one" in str(told.value)
    os.close(first)
    os.close(locks.take_run_lock(str(tmp_path), "/var/lib/two", is_shared=False))


def test_witnesses_share_a_run_directory(tmp_path: Path) -> None:
    """As in version 0.1.0. They have no VIPs, and their sockets differ by the port."""
    first = locks.take_run_lock(str(tmp_path), "/var/lib/one", is_shared=True)
    second = locks.take_run_lock(str(tmp_path), "/var/lib/two", is_shared=True)
    with pytest.raises(locks.LockedError):
        locks.take_run_lock(str(tmp_path), "/var/lib/three", is_shared=False)
    os.close(first)
    os.close(second)


def test_a_running_guardian_is_seen_and_not_disturbed(tmp_path: Path) -> None:
    """A mere check must not take the lock away from it."""
    assert not locks.is_running(str(tmp_path))
    first = locks.take_guardian_lock(str(tmp_path))
    assert locks.is_running(str(tmp_path))
    os.close(first)
    assert not locks.is_running(str(tmp_path))


def test_the_node_lock_is_free_at_first(tmp_path: Path) -> None:
    """There are no orphans, so nothing is killed."""
    fd, killed = locks.take_node_lock(str(tmp_path), str(tmp_path))
    os.close(fd)
    assert killed == []


def test_a_node_lock_held_by_an_unknown_process_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without a run record, it is unknown which process could be killed."""
    monkeypatch.setattr(locks, "WAITS_MAX", 2)
    fd, _ = locks.take_node_lock(str(tmp_path), str(tmp_path))
    with pytest.raises(locks.LockedError, match="fuser"):
        locks.take_node_lock(str(tmp_path), str(tmp_path))
    os.close(fd)


def test_a_vip_has_one_guardian_in_a_network_namespace() -> None:
    """The reservation is released when the first guardian exits."""
    vip = VipPlan("db", "10.77.1.1", 24, 4, "lo")
    first = locks.reserve_vips([vip])
    with pytest.raises(locks.LockedError, match=r"has the VIP 10\.77\.1\.1 \(\[vip\.db\]\)"):
        locks.reserve_vips([vip])
    for one in first:
        one.close()
    for one in locks.reserve_vips([vip]):
        one.close()


def test_a_vip_stays_reserved_however_often_another_guardian_tries() -> None:
    """A service manager starts it again every second, for days."""
    vip = VipPlan("db", "10.77.1.3", 24, 4, "lo")
    first = locks.reserve_vips([vip])
    for _ in range(300):
        with pytest.raises(locks.LockedError, match="has the VIP"):
            locks.reserve_vips([vip])
        locks.drain_connections(first)
    for one in first:
        one.close()


def test_a_link_local_vip_may_be_on_each_interface() -> None:
    """Every link has its own."""
    vips = [VipPlan("db", "fe80::77", 64, 6, name) for name in ("eth0", "eth1")]
    for one in [one for vip in vips for one in locks.reserve_vips([vip])]:
        one.close()


def test_a_socket_name_taken_by_another_user_does_not_block_the_guardian() -> None:
    """Any user can bind such a name; only a listener with the guardian's uid counts."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as stranger:
        stranger.bind("\0quorumdog-vip-10.77.1.2")
        for one in locks.reserve_vips([VipPlan("db", "10.77.1.2", 24, 4, "lo")]):
            one.close()
