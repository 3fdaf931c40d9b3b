"""Which control socket a command uses if the configuration file is damaged, edited or missing."""

import json
import os
import subprocess
import sys
from contextlib import ExitStack

import pytest

from watchdog.cli.common import clusters, local
from watchdog.cli.common.local import LocateError, locate
from watchdog.system import libc

SOCKET = ".s.PGPOOLWD_CMD.9000"
DAMAGE = {
    "syntax error": lambda file: file.write_text(file.read_text() + "priority 5\n"),
    "half-written": lambda file: file.write_text('[cluster]\nname = "one"\n'),
    "new port": lambda file: file.write_text(file.read_text() + "port = 9001\n"),
    "empty": lambda file: file.write_text(""),
    "binary": lambda file: file.write_bytes(b"\0\xff" * 50),
    "deleted": lambda file: file.unlink(),
    "directory": lambda file: (file.unlink(), file.mkdir()),
}


@pytest.fixture
def start(tmp_path, monkeypatch):
    """Start a process with a daemon's command line and plan; return its file and its socket."""
    for module in (clusters, local):
        monkeypatch.setattr(module, "RUN_DIR", str(tmp_path / "default"))
    with ExitStack() as stack:

        def start(cluster, directory, node="a", key_file=None, prefix=()):
            file, run_dir = tmp_path / f"{cluster}.conf", tmp_path / directory
            run_dir.mkdir()
            file.write_text(f'[cluster]\nname = "{cluster}"\nrun_dir = "{run_dir}"\n')
            ipc = {"path": str(run_dir / SOCKET), "authkey_file": key_file}
            plan = {"cluster": cluster, "node": node, "node_process": {"ipc": ipc}}
            fd = libc.memfd_create("test")
            stack.callback(os.close, fd)
            os.write(fd, json.dumps(plan | {"config_file": str(file)}).encode())
            words = ["-c", "print(flush=True); input()", "-m", "watchdog.guardian", "--plan-fd"]
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
            command = [*prefix, sys.executable, *words, str(fd)]
            process = subprocess.Popen(command, pass_fds=[fd], **pipes)
            stack.enter_context(process)
            stack.callback(process.kill)
            process.stdout.readline()
            return file, run_dir / SOCKET

        yield start


@pytest.mark.parametrize("damage", DAMAGE)
def test_the_daemon_of_a_damaged_file_is_found_beside_another_cluster(start, damage):
    start("other", "default")
    file, socket = start("one", "own", key_file="/etc/key")
    DAMAGE[damage](file)
    assert locate(str(file), None, {}, None) == (socket, "/etc/key", "")
    assert locate(str(file), None, {}, str(socket)) == (socket, "/etc/key", "")


@pytest.mark.parametrize("text", ["", "[cluster\n", '[cluster]\nname = "one"\n', "[cluster]\n"])
def test_the_daemon_of_another_cluster_is_never_used_instead(start, tmp_path, text):
    start("other", "default")
    (tmp_path / "one.conf").write_text(text)
    with pytest.raises(LocateError):
        locate(str(tmp_path / "one.conf"), None, {}, None)


def test_a_copy_of_the_file_still_selects_the_daemon(start, tmp_path):
    file, socket = start("one", "own")
    (tmp_path / "copy").write_text(file.read_text())
    assert locate(str(tmp_path / "copy"), None, {}, None).socket == socket


def test_daemons_that_share_a_damaged_file_must_be_selected(start):
    (_, first), (file, second) = start("one", "a", "a"), start("one", "b", "b")
    assert locate(str(file), None, {}, None).socket == second
    file.write_text("[")
    assert locate(str(file), "a", {}, None).socket == first
    assert locate(str(file), None, {"cluster.run_dir": str(first.parent)}, None).socket == first
    with pytest.raises(LocateError, match="several daemons"):
        locate(str(file), None, {}, None)


def test_a_user_who_cannot_see_the_daemon_gets_the_socket_from_the_intact_lines(tmp_path):
    file = tmp_path / "file"
    file.write_text(
        f'[postgresql]\nport = 5432\n[cluster\nrun_dir = "{tmp_path}"\nport = 9001\noops\n'
        '[ipc]\nauthkey_file = "/etc/key"\n'
    )
    found = locate(str(file), None, {}, None)
    assert found[:2] == (tmp_path / ".s.PGPOOLWD_CMD.9001", "/etc/key")
    assert "line 3" in found.file_problem


def test_a_cluster_is_found_by_name_without_its_file(start, tmp_path):
    file, _ = start("one", "own")
    file.unlink()
    assert clusters.find("one", tmp_path) == file


@pytest.mark.needs("mounts")
def test_a_container_with_another_file_at_the_same_path_is_not_selected(start, tmp_path):
    """Its run directory is shared with the host, whose own daemon is stopped."""
    inner = tmp_path / "inner"
    inner.touch()
    mount = f'mount --bind {inner} {tmp_path / "one.conf"} && exec "$@"'
    file, socket = start("one", "shared", prefix=["unshare", "-m", "sh", "-c", mount, "sh"])
    file.write_text(f'[cluster]\nname = "host"\nrun_dir = "{tmp_path}"\n')
    assert locate(str(file), None, {}, None).socket == tmp_path / SOCKET
    assert locate(str(file), None, {}, str(socket)).socket == socket


def test_the_log_pipe_of_a_forked_daemon_is_not_read():
    """In a container, the sentinel has its log under the number that the plan had."""
    log, writer = os.pipe()
    os.write(writer, b"event=off\n")
    os.close(writer)  # so that a faulty reader fails this test instead of blocking it
    words = ["-c", "print(flush=True); input()", "-m", "watchdog.guardian", "--plan-fd", str(log)]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "pass_fds": [log]}
    with os.fdopen(log) as unread, subprocess.Popen([sys.executable, *words], **pipes) as fork:
        fork.stdout.readline()
        clusters.daemons()
        fork.communicate(b"\n")
        assert unread.read() == "event=off\n"
