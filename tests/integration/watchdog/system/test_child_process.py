"""A spawned probe command: its process group, its output, and its clean-up."""

import asyncio
import os
import signal
import socket

import pytest

from lifecheck.probes.command import ENVIRONMENT, OUTPUT_MAX, spawn
from tests.integration.probing import children, descriptors, until
from watchdog.system import procfs
from watchdog.system.child_process import UNKNOWN_EXIT, ChildProcess


def _sh(text: str) -> ChildProcess:
    return spawn("/bin/sh", ("sh", "-c", text), ENVIRONMENT)


def _run(text: str) -> tuple[int, bytes]:
    async def story() -> tuple[int, bytes]:
        child = _sh(text)
        code = await child.wait()
        return code, child.release()

    return asyncio.run(story())


def _alive(pid: int) -> bool:
    stat = procfs.stat(pid)
    return stat is not None and stat.state != "Z"


def test_the_exit_code_and_output_of_a_command_are_returned() -> None:
    """Stdout and stderr, in their order."""
    assert _run("echo a; echo b >&2; exit 7") == (7, b"a\nb\n")
    assert _run("kill -TERM $$") == (-signal.SIGTERM, b"")


def test_a_command_gets_a_fixed_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    """It does not get the environment of lifecheck."""
    monkeypatch.setenv("SECRET", "x")
    code, output = _run("env")
    names = {line.partition(b"=")[0].decode() for line in output.splitlines()}
    assert (code, names - {"PWD", "SHLVL", "_"}) == (0, set(ENVIRONMENT))


def test_a_command_has_its_own_session_and_empty_stdin() -> None:
    """It gets no signals of a terminal, and cannot wait for input."""
    session, asked = (word for word in _run("cut -d' ' -f6 /proc/$$/stat; cat | wc -c")[1].split())
    assert int(session) != os.getsid(0)
    assert asked == b"0"


def test_a_command_inherits_no_descriptor_and_no_ignored_signal() -> None:
    """Python ignores SIGPIPE. A program that inherits this may never end in a pipe."""
    with socket.socket() as kept:
        kept.set_inheritable(True)
        listed, ignored = _run("ls -l /proc/$$/fd; grep SigIgn /proc/$$/status")[1].rsplit(None, 1)
    assert b"socket:" not in listed
    assert int(ignored, 16) & 0x7FFFFFFF == 0, "32 and 33 are the C library's own"


@pytest.mark.slow
def test_a_gigabyte_of_output_is_drained_and_discarded() -> None:
    """The memory stays small, and the program does not block on a full pipe."""
    code, output = _run("head -c 1073741824 /dev/zero; exit 3")
    assert (code, len(output)) == (3, OUTPUT_MAX)


def test_the_last_output_is_not_lost() -> None:
    """The end of the process may be seen before its last output."""
    for _ in range(30):
        assert _run("printf '%060000d' 7; exec true") == (0, b"0" * 59_999 + b"7")


def test_a_command_is_finished_when_its_main_process_exits() -> None:
    """A child that keeps the pipe open is killed with the group."""

    async def story() -> None:
        child = _sh("sleep 61 & echo $!")
        async with asyncio.timeout(2):
            assert await child.wait() == 0
        left = int(child.release())
        await until(lambda: not _alive(left))

    asyncio.run(story())


def test_a_child_in_its_own_session_survives() -> None:
    """It is a daemon that should stay. It may keep the pipe open."""

    async def story() -> None:
        child = _sh("(setsid sh -c 'echo $$; exec sleep 61' &) | head -n 1")
        async with asyncio.timeout(3):
            assert await child.wait() == 0
        left = int(child.release())
        assert _alive(left)
        os.kill(left, signal.SIGKILL)

    asyncio.run(story())


def test_abandoning_a_running_command_kills_its_whole_group() -> None:
    """Also processes that ignore SIGTERM. Lifecheck does not wait for their end."""

    async def story() -> None:
        child = _sh("trap '' TERM INT; sleep 62 & echo $!; sleep 63")
        await asyncio.sleep(0.2)
        left = int(child.release())
        await asyncio.wait_for(child.wait(), 2)
        assert child.hanging() == ""
        await until(lambda: not _alive(left))

    before = children()
    asyncio.run(story())
    assert children() == before


def test_abandoning_a_running_command_kills_the_other_groups_of_its_session() -> None:
    """timeout(1) moves to a process group of its own, so each run of a hung check would leak."""

    async def story() -> None:
        child = _sh("timeout 65 sh -c 'echo $$; exec sleep 65'; exit 1")
        await until(child.output)
        left = int(child.release())
        await child.wait()
        await until(lambda: not _alive(left))

    asyncio.run(story())


def test_a_killed_command_that_does_not_exit_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    """For example in state D, in which SIGKILL has no effect.

    Here the signal is blocked by the test.
    """
    left: list[int] = []

    async def story() -> None:
        child = _sh("exec sleep 64")
        left.append(child._pid)
        child.release()
        assert f"pid {child._pid}, killed 0 s ago" in child.hanging()
        child.forget()
        assert child.hanging() == ""

    with monkeypatch.context() as patched:
        patched.setattr(os, "killpg", lambda pid, number: None)
        asyncio.run(story())
    os.kill(left[0], signal.SIGKILL)
    os.waitpid(left[0], 0)


def test_a_command_that_was_reaped_elsewhere_counts_as_failed() -> None:
    """Then its exit code is unknown, which counts as a failure."""

    async def story() -> None:
        child = _sh("exit 0")
        asyncio.get_running_loop().remove_reader(child._pidfd)
        await asyncio.to_thread(os.waitpid, child._pid, 0)
        child.release()
        assert await child.wait() == UNKNOWN_EXIT

    asyncio.run(story())


def test_a_program_that_cannot_be_started_leaves_nothing_open() -> None:
    """Neither a pipe nor a process."""

    async def story() -> None:
        before = len(descriptors())
        with pytest.raises(OSError, match="No such file"):
            spawn("/nowhere", ("x",), ENVIRONMENT)
        assert len(descriptors()) == before

    asyncio.run(story())
