"""Starting a program through the C library."""

import os
import signal
from pathlib import Path

import pytest

from watchdog.system.spawn import posix_spawn


def output_of(argv, environment, **options):
    readable, writable = os.pipe()
    actions = [(os.POSIX_SPAWN_DUP2, writable, 1), *options.pop("file_actions", ())]
    pid = posix_spawn(argv[0], argv, environment, file_actions=actions, **options)
    os.close(writable)
    with os.fdopen(readable, "rb") as pipe:
        output = pipe.read()
    assert os.waitpid(pid, 0)[1] == 0
    return pid, output


@pytest.mark.parametrize(
    ("options", "leads"),
    [({}, (False, False)), ({"setpgroup": 0}, (True, False)), ({"setsid": True}, (True, True))],
    ids=str,
)
def test_a_program_leads_a_group_or_a_session_only_on_request(options, leads):
    pid, stat = output_of(["/bin/cat", "/proc/self/stat"], {}, **options)
    group, session = map(int, stat.split()[4:6])
    assert (group == pid, session == pid) == leads


def test_arguments_and_variables_arrive_unchanged_even_if_they_are_not_utf_8():
    argv = ["/bin/cat", "/proc/self/environ", "/proc/self/cmdline"]
    _, output = output_of(argv, {"A": "x=\udcff y", "B": ""})
    assert output == b"A=x=\xff y\0B=\0" + "\0".join(argv).encode() + b"\0"


def test_descriptors_are_opened_and_closed_in_the_given_order(tmp_path: Path):
    (tmp_path / "input").write_text("text")
    actions = [
        (os.POSIX_SPAWN_OPEN, 7, str(tmp_path / "input"), os.O_RDONLY, 0),
        (os.POSIX_SPAWN_DUP2, 7, 0),
        (os.POSIX_SPAWN_CLOSE, 7),
    ]
    argv = ["/bin/sh", "-c", "test ! -e /proc/self/fd/7 && /bin/cat"]
    assert output_of(argv, {}, file_actions=actions)[1] == b"text"


@pytest.mark.parametrize("is_reset", [False, True])
def test_an_ignored_signal_is_reset_on_request_and_a_blocked_one_always(is_reset):
    blocked = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
    try:
        reset = [signal.SIGPIPE] * is_reset  # Python ignores it
        _, status = output_of(["/bin/cat", "/proc/self/status"], {}, setsigdef=reset)
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, blocked)
    fields = dict(line.split(":", 1) for line in status.decode().splitlines())
    assert int(fields["SigBlk"], 16) == 0
    assert bool(int(fields["SigIgn"], 16) & 1 << signal.SIGPIPE - 1) != is_reset


def test_the_error_for_a_missing_program_names_it():
    with pytest.raises(FileNotFoundError, match="No such file or directory: '/no/such/file'"):
        posix_spawn("/no/such/file", ["x"], {})


@pytest.mark.parametrize(
    ("argv", "environment"),
    [([], {}), (["a\0b"], {}), (["a"], {"A": "b\0c"}), (["a"], {"A=": "b"}), (["a"], {"": "b"})],
    ids=repr,
)
def test_text_that_the_program_would_misread_is_refused(argv, environment):
    with pytest.raises(ValueError, match=r"null byte|illegal"):
        posix_spawn("/bin/true", argv, environment)
