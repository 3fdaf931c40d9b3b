"""The output of hooks: the first part is logged, the rest is discarded, and the pipe stays open."""

import contextlib
import os

from watchdog.guardian.loop import EventLoop
from watchdog.guardian.programs.hook_start import LINE_MAX, LINES_MAX, OUTPUT_MAX, HookOutput
from watchdog.timing import clock
from watchdog.timing.instant import MS


def drain(loop: EventLoop, turns: int = 20) -> None:
    """Run the loop a few times."""
    for _ in range(turns):
        loop.turn(clock.now().boot_ns + 5 * MS, lambda: None)


def test_lines_are_logged_as_written_including_an_unterminated_last_one() -> None:
    """A hook may die in the middle of a line."""
    loop = EventLoop()
    lines: list[str] = []
    readable, writable = os.pipe()
    HookOutput(readable, loop, lines.append)
    os.write(writable, b"one\ntwo\nthr")
    drain(loop, 2)
    assert lines == ["one", "two"]
    os.write(writable, b"ee \xff")
    os.close(writable)
    drain(loop, 3)
    assert lines[2] == "three \ufffd"


def test_hook_output_beyond_the_limit_is_read_and_discarded() -> None:
    """The hook can go on writing, and the log does not grow."""
    loop = EventLoop()
    lines: list[str] = []
    readable, writable = os.pipe()
    HookOutput(readable, loop, lines.append)
    os.set_blocking(writable, False)
    written = 0
    for _ in range(200):
        with contextlib.suppress(BlockingIOError):
            written += os.write(writable, (b"x" * 99 + b"\n") * 600)
        drain(loop, 1)
        if written > 4 * OUTPUT_MAX:
            break
    assert written > 4 * OUTPUT_MAX
    assert lines[-1].startswith("(only the first")
    assert sum(len(line) + 1 for line in lines) < OUTPUT_MAX + 200
    os.close(writable)
    drain(loop, 30)


def test_an_endless_line_is_truncated() -> None:
    loop = EventLoop()
    lines: list[str] = []
    readable, writable = os.pipe()
    HookOutput(readable, loop, lines.append)
    os.write(writable, b"x" * 5000)
    os.close(writable)
    drain(loop, 3)
    assert [len(line) for line in lines] == [LINE_MAX]


def test_the_number_of_logged_lines_is_limited() -> None:
    loop = EventLoop()
    lines: list[str] = []
    readable, writable = os.pipe()
    HookOutput(readable, loop, lines.append)
    os.write(writable, b"x\n" * 5_000)
    os.close(writable)
    drain(loop, 10)
    assert lines[:LINES_MAX] == ["x"] * LINES_MAX
    assert lines[LINES_MAX:] == [f"(only the first 64 KiB or {LINES_MAX} lines are kept)"]


def test_finish_reads_the_rest_and_closes_the_pipe_although_it_has_writers() -> None:
    """A process that the hook has left may hold the other end for ever."""
    loop = EventLoop()
    lines: list[str] = []
    readable, writable = os.pipe()
    output = HookOutput(readable, loop, lines.append)
    os.write(writable, b"many\n" * 400 + (b"y" * 900 + b"\n") * 40 + b"the end")
    output.finish()
    assert (lines[0], len(lines), lines[-1]) == ("many", 441, "the end")
    assert not output.is_open
    with contextlib.suppress(BrokenPipeError):
        os.write(writable, b"more")
        raise AssertionError("it is still open")
    output.finish()
    os.close(writable)


def test_an_output_closed_while_draining_does_not_watch_its_descriptor_again() -> None:
    """The descriptor number may have been reused."""
    loop = EventLoop()
    lines: list[str] = []
    readable, writable = os.pipe()
    output = HookOutput(readable, loop, lines.append)
    os.write(writable, b"x\n" * 30_000)
    drain(loop, 2)
    output.finish()
    other, feed = os.pipe()
    assert other == readable
    os.write(feed, b"of somebody else")
    drain(loop, 6)
    assert os.read(other, 100) == b"of somebody else"
    for fd in (writable, other, feed):
        os.close(fd)
