"""The data and run directories: created, protected, given to the node's user, or refused.

The locks of a data directory and of a run directory.

The run record counts only if its writer is dead and the guardian's user owns the file.
"""

import grp
import hashlib
import os
import resource
import signal
import socket
import stat
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from watchdog.guardian import directories
from watchdog.guardian.programs import orphans, processes
from watchdog.plan.model import VipPlan


def test_a_directory_is_made_with_its_mode(tmp_path: Path) -> None:
    """Only the service can read the data directory."""
    path = tmp_path / "a" / "data"
    directories.prepare(str(path), directories.DATA_MODE, os.geteuid(), os.getegid())
    assert stat.S_IMODE(path.stat().st_mode) == 0o700


def test_a_wider_mode_is_narrowed(tmp_path: Path) -> None:
    """Also if another program has created the directory."""
    tmp_path.chmod(0o777)
    directories.prepare(str(tmp_path), directories.RUN_MODE, os.geteuid(), os.getegid())
    assert stat.S_IMODE(tmp_path.stat().st_mode) == 0o750


def test_a_file_in_place_of_the_directory_is_refused(tmp_path: Path) -> None:
    """The error names the setting to change."""
    file = tmp_path / "file"
    file.write_text("")
    with pytest.raises(directories.DirectoryError, match=r"cluster\.data_dir"):
        directories.prepare(str(file), directories.DATA_MODE, os.geteuid(), os.getegid())


@pytest.mark.needs("other_users")
def test_all_files_but_the_guardians_are_chowned_to_the_node_user(tmp_path: Path) -> None:
    """When the user of the service changes.

    Hard links may lead to any file, so they are left alone.
    """
    for name in ("node.state", "guardian.ledger", "linked"):
        (tmp_path / name).write_text("")
    os.link(tmp_path / "linked", tmp_path / "linked-too")
    directories.prepare(str(tmp_path), directories.DATA_MODE, 65534, 65534)
    owners = {entry.name: entry.stat().st_uid for entry in tmp_path.iterdir()}
    assert owners["node.state"] == 65534
    assert owners["guardian.ledger"] == 0
    assert owners["linked"] == 0


@pytest.mark.needs("other_users")
def test_the_group_of_the_socket_may_enter_its_directory(tmp_path: Path) -> None:
    """[ipc] group: new files get this group, although the node process is not in it."""
    folder = tmp_path / "run"
    directories.prepare_run(str(folder), 65534, 65534, "games")
    games = grp.getgrnam("games").gr_gid
    found = folder.stat()
    assert (found.st_uid, found.st_gid) == (65534, games)
    assert stat.S_IMODE(found.st_mode) == 0o2750
    (folder / "socket").write_text("")
    assert (folder / "socket").stat().st_gid == games


def test_without_a_group_the_directory_is_the_nodes_alone(tmp_path: Path) -> None:
    """Also if there was a group before. The set-group-ID bit stays, for a reload with a group."""
    tmp_path.chmod(0o2750)
    directories.prepare_run(str(tmp_path), os.geteuid(), os.getegid(), "")
    assert stat.S_IMODE(tmp_path.stat().st_mode) == 0o2750
    assert tmp_path.stat().st_gid == os.getegid()


def test_an_unknown_group_is_refused_by_name(tmp_path: Path) -> None:
    """The error has the command that creates it."""
    with pytest.raises(directories.DirectoryError, match="groupadd --system nosuch"):
        directories.prepare_run(str(tmp_path), os.geteuid(), os.getegid(), "nosuch")


@pytest.mark.needs("other_users")
def test_state_files_written_as_root_are_given_to_the_node_user(tmp_path: Path) -> None:
    """The directory is right already, but the next node process could not read the file."""
    os.chown(tmp_path, 65534, 65534)
    (tmp_path / "state").write_text("")
    directories.prepare(str(tmp_path), directories.DATA_MODE, 65534, 65534)
    assert (tmp_path / "state").stat().st_uid == 65534
    (tmp_path / "state").unlink()
    (tmp_path / "other").write_text("")
    os.link(tmp_path / "other", tmp_path / "state")
    directories.prepare(str(tmp_path), directories.DATA_MODE, 65534, 65534)
    assert (tmp_path / "other").stat().st_uid == 0


def test_the_tag_resolves_symbolic_links(tmp_path: Path) -> None:
    (tmp_path / "data").mkdir()
    (tmp_path / "link").symlink_to("data")
    digest = hashlib.sha256(str((tmp_path / "data").resolve()).encode()).hexdigest()
    for way in ("data", "link", "link/../data"):
        assert directories.tag_of(str(tmp_path / way)) == digest[:12]


def test_cgroups_are_named_after_the_directory_and_not_after_its_path(tmp_path: Path) -> None:
    """Two containers in one cgroup both have a /var/lib/quorumdog.

    With the path they would kill each other's processes.
    """
    data = tmp_path / "data"
    data.mkdir()
    (tmp_path / "link").symlink_to("data")
    tag = directories.group_tag_of(str(data))
    assert directories.group_tag_of(str(tmp_path / "link")) == tag
    data.rename(tmp_path / "moved")
    data.mkdir()
    assert directories.group_tag_of(str(data)) != tag
    assert directories.group_tag_of(str(tmp_path / "moved")) == tag


def test_a_second_guardian_is_refused_with_the_pid_of_the_first(tmp_path: Path) -> None:
    """An flock belongs to the open file, so one process can play both guardians."""
    first = directories.take_guardian_lock(str(tmp_path))
    with pytest.raises(directories.LockedError, match=f"pid {os.getpid()} holds"):
        directories.take_guardian_lock(str(tmp_path))
    os.close(first)
    os.close(directories.take_guardian_lock(str(tmp_path)))


def test_the_lock_can_be_taken_on_a_full_disk(tmp_path: Path) -> None:
    """The pid in the file is only needed for an error message."""
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    handler = signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
    resource.setrlimit(resource.RLIMIT_FSIZE, (0, before[1]))
    try:
        first = directories.take_guardian_lock(str(tmp_path))
        with pytest.raises(directories.LockedError, match="pid unknown holds"):
            directories.take_guardian_lock(str(tmp_path))
        os.close(first)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)
        signal.signal(signal.SIGXFSZ, handler)


def test_a_lock_is_not_taken_through_a_link(tmp_path: Path) -> None:
    """The link may lead to any other file."""
    (tmp_path / directories.GUARDIAN_LOCK).symlink_to(tmp_path / "elsewhere")
    with pytest.raises(directories.LockedError, match="symbolic link"):
        directories.take_guardian_lock(str(tmp_path))


def test_a_second_guardian_in_the_same_run_directory_is_refused_with_a_remedy(
    tmp_path: Path,
) -> None:
    """Both would have the same control socket. The first one is not disturbed."""
    first = directories.take_run_lock(str(tmp_path), "/var/lib/one", is_shared=False)
    for is_shared in (False, True):
        with pytest.raises(directories.LockedError, match=r"another cluster\.run_dir") as refusal:
            directories.take_run_lock(str(tmp_path), "/var/lib/two", is_shared=is_shared)
        assert f"{tmp_path} is used by pid {os.getpid()}" in str(refusal.value)
        assert "/var/lib/one" in str(refusal.value)
    os.close(first)
    os.close(directories.take_run_lock(str(tmp_path), "/var/lib/two", is_shared=False))


def test_witnesses_share_a_run_directory(tmp_path: Path) -> None:
    """As in version 0.1.0. They have no VIPs, and their sockets differ by the port."""
    first = directories.take_run_lock(str(tmp_path), "/var/lib/one", is_shared=True)
    second = directories.take_run_lock(str(tmp_path), "/var/lib/two", is_shared=True)
    with pytest.raises(directories.LockedError):
        directories.take_run_lock(str(tmp_path), "/var/lib/three", is_shared=False)
    os.close(first)
    os.close(second)


def test_a_running_guardian_is_seen_and_not_disturbed(tmp_path: Path) -> None:
    """A mere check must not take the lock away from it."""
    assert not directories.is_running(str(tmp_path))
    first = directories.take_guardian_lock(str(tmp_path))
    assert directories.is_running(str(tmp_path))
    os.close(first)
    assert not directories.is_running(str(tmp_path))


def test_the_node_lock_is_free_at_first(tmp_path: Path) -> None:
    """There are no orphans, so nothing is killed."""
    fd, killed = directories.take_node_lock(str(tmp_path), str(tmp_path))
    os.close(fd)
    assert killed == []


def test_a_node_lock_held_by_an_unknown_process_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without a run record, it is unknown which process could be killed."""
    monkeypatch.setattr(directories, "WAITS_MAX", 2)
    fd, _ = directories.take_node_lock(str(tmp_path), str(tmp_path))
    with pytest.raises(directories.LockedError, match="fuser"):
        directories.take_node_lock(str(tmp_path), str(tmp_path))
    os.close(fd)


def test_a_vip_has_one_guardian_in_a_network_namespace() -> None:
    """The reservation is released when the first guardian exits."""
    vip = VipPlan("db", "10.77.1.1", 24, 4, "lo")
    first = directories.reserve_vips([vip])
    with pytest.raises(directories.LockedError, match=r"has the VIP 10\.77\.1\.1 \(\[vip\.db\]\)"):
        directories.reserve_vips([vip])
    for one in first:
        one.close()
    for one in directories.reserve_vips([vip]):
        one.close()


def test_a_vip_stays_reserved_however_often_another_guardian_tries() -> None:
    """A service manager starts it again every second, for days."""
    vip = VipPlan("db", "10.77.1.3", 24, 4, "lo")
    first = directories.reserve_vips([vip])
    for _ in range(300):
        with pytest.raises(directories.LockedError, match="has the VIP"):
            directories.reserve_vips([vip])
        directories.drain_connections(first)
    for one in first:
        one.close()


def test_a_link_local_vip_may_be_on_each_interface() -> None:
    """Every link has its own."""
    vips = [VipPlan("db", "fe80::77", 64, 6, name) for name in ("eth0", "eth1")]
    for one in [one for vip in vips for one in directories.reserve_vips([vip])]:
        one.close()


@pytest.mark.needs("other_users")
def test_a_socket_name_taken_by_another_user_does_not_block_the_guardian() -> None:
    """Any user can bind such a name; only a listener with the guardian's uid counts."""
    vip = VipPlan("db", "10.77.1.2", 24, 4, "lo")
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as stranger:
        stranger.bind(directories.name_of(vip))
        if not (child := os.fork()):
            try:
                os.setuid(65534)
                stranger.listen()  # the kernel records the credentials here
            finally:
                os._exit(0)
        os.waitpid(child, 0)
        assert stranger.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN)
        assert not directories.is_reserved(vip)
        for one in directories.reserve_vips([vip]):
            one.close()


def test_a_socket_name_without_a_listener_does_not_block_the_guardian() -> None:
    vip = VipPlan("db", "10.77.1.42", 24, 4, "lo")
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as stranger:
        stranger.bind(directories.name_of(vip))
        assert not directories.is_reserved(vip)
        for one in directories.reserve_vips([vip]):
            one.close()


MARK = 2**40 + 7
LIVING = """
import os, sys
from watchdog.guardian import directories
from watchdog.guardian.programs import processes
mark = processes.set_new_mark()
sentinel = os.fork()
if sentinel == 0:
    os.execv("/bin/sleep", ["sleep", "300"])
if sys.argv[3] == "earlier":
    start = processes.stat_of(sentinel).start
    with open(sys.argv[1] + "/sentinel", "w") as file:
        file.write(f"{sentinel} {start} {mark}\\n")
else:
    directories.write_run_record(sys.argv[1], sys.argv[2], mark, sentinel)
print(sentinel, flush=True)
input()
"""
"""A script that writes a run record, like a guardian with a sentinel."""


@contextmanager
def living(run: Path, data: Path, version: str = "") -> Iterator[tuple[subprocess.Popen[str], int]]:
    """Return a process that has written a run record, and its sentinel."""
    words = [sys.executable, "-c", LIVING, str(run), str(data), version]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen(words, **pipes) as guardian:
        assert guardian.stdout
        sentinel = int(guardian.stdout.readline())
        found = processes.stat_of(sentinel)
        assert found
        try:
            yield guardian, sentinel
        finally:
            guardian.kill()
            processes.kill(sentinel, found.start)


@pytest.mark.parametrize("version", ["", "earlier"])
def test_no_process_of_a_live_guardian_is_killed(tmp_path: Path, version: str) -> None:
    """Two daemons with one run directory must not kill each other."""
    with living(tmp_path, tmp_path, version) as (guardian, sentinel):
        assert directories.read_run_record(str(tmp_path), str(tmp_path)) is None
        fd, killed = directories.take_node_lock(str(tmp_path), str(tmp_path))
        os.close(fd)
        assert killed == []
        found = processes.stat_of(sentinel)
        assert found
        assert found.parent == guardian.pid


@pytest.mark.parametrize("version", ["", "earlier"])
def test_processes_of_a_dead_guardian_are_killed(tmp_path: Path, version: str) -> None:
    """Also if the guardian is still a zombie, or if release 0.1.0 wrote the record."""
    with living(tmp_path, tmp_path, version) as (guardian, sentinel):
        guardian.kill()
        os.waitid(os.P_PID, guardian.pid, os.WEXITED | os.WNOWAIT)
        fd, killed = directories.take_node_lock(str(tmp_path), str(tmp_path))
        os.close(fd)
        assert killed == [sentinel]


def test_the_record_of_another_data_directory_is_not_read(tmp_path: Path) -> None:
    """Only the next guardian of that directory may kill these processes."""
    one, other = tmp_path / "one", tmp_path / "other"
    for folder in (one, other):
        folder.mkdir()
    with living(tmp_path, one) as (guardian, _):
        guardian.kill()
        guardian.wait()
        assert directories.read_run_record(str(tmp_path), str(other)) is None
        assert directories.read_run_record(str(tmp_path), str(one)) is not None


def test_a_guardian_of_version_0_1_0_keeps_its_run_directory(tmp_path: Path) -> None:
    """It takes no lock there, and would lose its control socket."""
    with living(tmp_path, tmp_path, "earlier") as (guardian, _):
        with pytest.raises(directories.LockedError, match=f"used by pid {guardian.pid}"):
            directories.take_run_lock(str(tmp_path), str(tmp_path), is_shared=False)
        guardian.kill()
        guardian.wait()
        os.close(directories.take_run_lock(str(tmp_path), str(tmp_path), is_shared=False))


@pytest.mark.parametrize("text", ["", "x y\n", "1\n", "1 2 3\n", "-1 2 3 4 5\n", "1 2 3 4 ²\n"])
def test_an_invalid_record_is_ignored(tmp_path: Path, text: str) -> None:
    """An orphan that stays is better than killing a wrong process."""
    Path(directories.run_record_path(str(tmp_path), str(tmp_path))).write_text(
        text, encoding="utf-8"
    )
    assert directories.read_run_record(str(tmp_path), str(tmp_path)) is None


def test_a_missing_record_or_a_symbolic_link_is_ignored(tmp_path: Path) -> None:
    """The node process can write to this directory, but must not choose what is killed."""
    place = str(tmp_path)
    note = Path(directories.run_record_path(place, place))
    assert directories.read_run_record(place, place) is None
    (tmp_path / "true").write_text(f"{MARK} 0 0 0 0\n")
    note.symlink_to(tmp_path / "true")
    assert directories.read_run_record(place, place) is None


@pytest.mark.needs("other_users")
def test_a_record_that_another_user_owns_is_ignored(tmp_path: Path) -> None:
    place = str(tmp_path)
    note = Path(directories.run_record_path(place, place))
    note.write_text(f"{MARK} 0 0 0 0\n")
    assert directories.read_run_record(place, place) == (MARK, 0, 0, 0, 0)
    os.chown(note, 65534, 65534)
    assert directories.read_run_record(place, place) is None


def test_a_process_that_has_reused_the_pid_is_spared(tmp_path: Path) -> None:
    place = str(tmp_path)
    with subprocess.Popen(["/bin/sleep", "300"]) as stranger:
        text = f"{MARK} 0 0 {stranger.pid} 1\n"
        Path(directories.run_record_path(place, place)).write_text(text, encoding="ascii")
        fd, killed = directories.take_node_lock(place, place)
        os.close(fd)
        assert killed == []
        assert orphans.kill_marked(MARK) == []
        assert stranger.poll() is None
        stranger.kill()
