"""Only zeros are removed, and only from the current log of the server's own account."""

import errno
import fcntl
import os
from types import SimpleNamespace

import pytest

from watchdog.resources.services.redis_log import BLOCK_SIZE, NotTrimmedError, trim

COMMAND = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$2\r\n\0\0\r\n"


@pytest.fixture
def log(tmp_path, monkeypatch):
    uids = {"redis": os.geteuid(), "daemon": os.geteuid() + 1}  # this user may have no name
    monkeypatch.setattr(
        "pwd.getpwnam", lambda name: SimpleNamespace(pw_name=name, pw_uid=uids[name], pw_gid=0)
    )
    (tmp_path / "conf").write_text(f"dir /nonexistent\ninclude {tmp_path}/*.more\n# dir /\n")
    (tmp_path / "a.more").write_text(f'DIR "{tmp_path}"\n appenddirname .\nappendfilename a \n')
    (tmp_path / "a.manifest").write_text("file old seq 1 type i\nfile log seq 2 type i\n")
    (tmp_path / "log").write_bytes(b"\0")
    return tmp_path / "log"


@pytest.mark.parametrize("commands", [0, 1, 5000])
@pytest.mark.parametrize("zeros", [0, 1, 2 * BLOCK_SIZE])
def test_the_zeros_after_the_last_command_are_removed(log, commands, zeros):
    log.write_bytes(COMMAND * commands + bytes(zeros))
    assert trim(log.with_name("conf"), "redis") == zeros
    assert log.read_bytes() == COMMAND * commands


@pytest.mark.parametrize("user", ["daemon", "no such user"])
def test_the_file_of_another_account_is_not_changed(log, user):
    with pytest.raises(NotTrimmedError, match="does not belong"):
        trim(log.with_name("conf"), user)
    assert log.read_bytes() == b"\0"


def test_a_refused_lease_is_an_error_only_if_there_are_zeros(log, monkeypatch):
    def refuse(_descriptor, command, _value):
        if command == fcntl.F_SETLEASE:
            raise OSError(errno.EACCES, "Permission denied")

    monkeypatch.setattr(fcntl, "fcntl", refuse)
    with pytest.raises(NotTrimmedError, match=r"CAP_LEASE.*redis-check-aof --fix"):
        trim(log.with_name("conf"), "redis")
    assert log.read_bytes() == b"\0"
    log.write_bytes(COMMAND)
    assert trim(log.with_name("conf"), "redis") == 0


def test_the_log_of_a_server_that_is_writing_a_value_of_zeros_is_not_changed(log):
    with log.open("wb", buffering=0) as server:
        server.write(COMMAND[:-2])
        with pytest.raises(NotTrimmedError, match="has it open"):
            trim(log.with_name("conf"), "redis")
    assert log.read_bytes() == COMMAND[:-2]


def test_a_server_that_starts_meanwhile_cannot_open_the_log(log, monkeypatch):
    def start(*_):
        with pytest.raises(BlockingIOError):
            os.open(log, os.O_WRONLY | os.O_NONBLOCK)

    monkeypatch.setattr(os, "ftruncate", start)
    assert trim(log.with_name("conf"), "redis") == 1


def test_a_binary_base_file_keeps_its_checksum_of_zeros(log):
    log.with_name("a.manifest").write_text("file log seq 1 type b\n")
    assert (trim(log.with_name("conf"), "redis"), log.read_bytes()) == (0, b"\0")


def test_a_link_is_not_followed(log):
    log.symlink_to(log.rename(log.with_name("other")))
    with pytest.raises(OSError, match="symbolic links"):
        trim(log.with_name("conf"), "redis")


@pytest.mark.parametrize("path", ["relative", "{}/conf"])
def test_the_directory_is_not_guessed_if_an_include_cannot_be_followed(log, path):
    log.with_name("b.more").write_text(f"include {path.format(log.parent)}\n")
    with pytest.raises(OSError, match="cannot follow"):
        trim(log.with_name("conf"), "redis")


@pytest.mark.parametrize("zeros", [0, 3, 100])
@pytest.mark.parametrize(
    "data",
    [COMMAND, b"REDIS\xff12345678" + COMMAND, b"REDIS\xff1234567\0", b"REDIS\xff" + bytes(8)],
)
def test_the_single_log_of_redis_6_is_trimmed_but_keeps_the_checksum(log, data, zeros):
    log.with_name("a.manifest").unlink()
    log.with_name("a").write_bytes(data + bytes(zeros))
    assert trim(log.with_name("conf"), "redis") == zeros
