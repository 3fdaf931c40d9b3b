"""Periodically tests whether this node could store a vote, and whether its resource managers work.

The disk is tested as a vote uses it: by overwriting one block of an open file in `data_dir` and
flushing it. The test runs in a thread, and at most one such thread exists. A coordinator does not
write: a process cannot exit while a thread waits for a disk, and a late exit delays a failover.
"""

import asyncio
import contextlib
import errno
import os
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Final, NamedTuple

from watchdog.conditions.codes import Code
from watchdog.core.events import SelfTested
from watchdog.shell.inbox import Inbox
from watchdog.shell.state_file import FILE_NAME
from watchdog.system.slot_file import DISK, Disk
from watchdog.timing import clock
from watchdog.timing.instant import MS

PERIOD_S: Final = 5.0
RETRY_S: Final = 1.0
"""The shorter interval between tests that applies while a problem is suspected or present."""
HUNG_RETRIES: Final = 6
"""The disk counts as hung if a test is still running after this many retry intervals."""
SLOW_MS: Final = 100
SLOW_SAMPLES: Final = 3
"""How many flushes in a row must be slow for a warning. One slow flush is normal under load."""
MANAGER_TEXTS: Final = {
    Code.KEEPER_DOWN: "the keeper process is not running or hangs",
    Code.RUNNER_DOWN: "the service runner is not running or hangs",
}
LOW_MIB: Final = 64
LOW_SHARE: Final = 0.02
"""A file system counts as full if its free space is below both limits."""
BLOCK_SIZE: Final = 512
NO_SPACE: Final = (errno.ENOSPC, errno.EDQUOT)
BAD_PATH: Final = (errno.ENOENT, errno.ENOTDIR, errno.EACCES, errno.ELOOP, errno.EISDIR)
"""The errors which mean that the state file cannot be opened by its path.

The running process keeps the file open, so they matter only after a restart.
"""
DISK_ERRORS: Final = (errno.EIO, errno.EROFS, errno.EPERM, errno.ESTALE, errno.EUCLEAN)


class DiskSample(NamedTuple):
    """The result of one test of the disk. `flush_ms` is 0 if nothing was written."""

    code: Code | None = None
    text: str = ""
    flush_ms: int = 0


class DiskProbe:
    """Tests the file system of the election state file in `directory`. `sample` may block."""

    def __init__(self, directory: Path, disk: Disk = DISK, run_dir: str = "") -> None:
        self._run_dir = run_dir
        self._directory = directory
        self._disk = disk
        self._fd: int | None = None
        """The descriptor of the unlinked test file. It stays open, so tests need no new space."""

    def sample(self, *, writes: bool) -> DiskSample:
        found = self._inspect()
        if not writes or found.code is Code.DISK_FAILING:
            return found
        is_new = self._fd is None
        try:
            return found._replace(flush_ms=self._write())
        except OSError as error:
            if error.errno in DISK_ERRORS or not is_new:  # a copy-on-write file system may be full
                return _failure(Code.DISK_FAILING, self._directory, error)
            self._close()
            if error.errno in NO_SPACE:
                return _failure(Code.DISK_FULL, self._directory, error)
            return found

    def _inspect(self) -> DiskSample:
        """Check that the state file could be opened for writing, and that some space is free."""
        path = self._directory / FILE_NAME
        try:
            space = os.statvfs(path)
            if not os.access(path, os.W_OK):  # only opening it gives the reason
                self._disk.close(self._disk.open(str(path), create=False))
        except OSError as error:
            if error.errno in BAD_PATH:
                return _failure(Code.STATE_FILE_UNUSABLE, path, error)
            if error.errno in DISK_ERRORS:
                return _failure(Code.DISK_FAILING, path, error)
            return DiskSample()
        if lack := _shortage(space):
            return DiskSample(Code.DISK_FULL, f"{self._directory} has {lack}")
        with contextlib.suppress(OSError):
            if self._run_dir and (lack := _shortage(os.statvfs(self._run_dir))):
                return DiskSample(Code.DISK_FULL, f"{self._run_dir} has {lack}")
        return DiskSample()

    def _write(self) -> int:
        if self._fd is None:
            self._fd = _open_nameless(self._directory)
        began_ns = clock.boot_ns()
        self._disk.write(self._fd, began_ns.to_bytes(BLOCK_SIZE), 0)
        self._disk.sync(self._fd)
        return (clock.boot_ns() - began_ns) // MS

    def _close(self) -> None:
        if self._fd is not None:
            with contextlib.suppress(OSError):
                self._disk.close(self._fd)
        self._fd = None


def _shortage(space: os.statvfs_result) -> str:
    """Describe what a file system is running out of. A total of 0 means that it has no limit."""
    if space.f_blocks and not space.f_bavail:
        return "no free space"
    if space.f_files and not space.f_favail:
        return "no free inodes"
    is_low = space.f_bavail * space.f_frsize < LOW_MIB << 20
    if is_low and space.f_bavail < space.f_blocks * LOW_SHARE:
        return f"less than {LOW_MIB} MiB left"
    return ""


def _open_nameless(directory: Path) -> int:
    """Create an unlinked file. The `tempfile` module is avoided, as its imports cost memory."""
    try:
        return os.open(directory, os.O_RDWR | os.O_TMPFILE, 0o600)
    except OSError as error:
        if error.errno != errno.EOPNOTSUPP:
            raise
    path = directory / f"self-test.{os.urandom(8).hex()}"
    fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600)
    with contextlib.suppress(OSError):
        path.unlink()
    return fd


def _failure(code: Code, path: Path, error: OSError) -> DiskSample:
    return DiskSample(code, f"{path}: {(error.strerror or str(error)).lower()}")


class SelfTestHistory:
    """Derives the problems to report from successive tests, ignoring brief ones. No I/O."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._sample = DiskSample()
        self._slow: list[int] = []
        """The durations in ms of the latest flushes, as long as all of them were slow."""
        self._shown_ms = 0
        self._overdue: list[Code] = []
        self._missing: list[Code] = []

    def sampled(self, sample: DiskSample) -> None:
        self._sample = sample
        is_slow = sample.flush_ms >= SLOW_MS
        self._slow = [*self._slow, sample.flush_ms][-SLOW_SAMPLES:] if is_slow else []
        least_ms = min(self._slow) if len(self._slow) == SLOW_SAMPLES else 0
        # Every change is sent to all peers, so the figure follows only large ones.
        if not self._shown_ms / 2 < least_ms < self._shown_ms * 2:
            self._shown_ms = round(least_ms, -1)

    def hung(self) -> None:
        text = f"a write to {self._directory} takes more than {HUNG_RETRIES * RETRY_S:g} s"
        self.sampled(DiskSample(Code.DISK_HUNG, text))

    def managers_seen(self, overdue: list[Code]) -> None:
        """Record which resource managers are late with their periodic report.

        A manager counts as missing only if it is late in two calls in a row. The first time, this
        process may have stalled and not yet have read the report.
        """
        self._missing = [code for code in overdue if code in self._overdue]
        self._overdue = overdue

    @property
    def is_settled(self) -> bool:
        """False if the self-test should run again soon, to confirm a problem or see it clear."""
        is_failing = self._sample.code not in (None, Code.DISK_FULL)
        return not (is_failing or self._overdue or 0 < len(self._slow) < SLOW_SAMPLES)

    @property
    def findings(self) -> tuple[tuple[str, str], ...]:
        found = [(self._sample.code, self._sample.text)] if self._sample.code else []
        if self._shown_ms:
            text = f"a flush in {self._directory} takes about {self._shown_ms} ms"
            found.append((Code.DISK_SLOW, text))
        found += [(code, MANAGER_TEXTS[code]) for code in self._missing]
        return tuple((code.value, text) for code, text in found)


class SelfTest:
    """Tests `directory` and the resource managers, and reports changed results to the core."""

    def __init__(
        self,
        directory: Path,
        inbox: Inbox,
        *,
        is_coordinator: Callable[[], bool],
        overdue_managers: Callable[[], list[Code]],
        disk: Disk = DISK,
        run_dir: str = "",
    ) -> None:
        self._probe = DiskProbe(directory, disk, run_dir)
        self._history = SelfTestHistory(directory)
        self._inbox = inbox
        self._is_coordinator = is_coordinator
        self._overdue_managers = overdue_managers
        self._last: SelfTested | None = None

    async def run(self) -> None:
        self._publish()
        await asyncio.sleep(RETRY_S)  # the first writes of the election state come first
        while True:
            await self._test_disk()
            self._publish()
            await asyncio.sleep(PERIOD_S if self._history.is_settled else RETRY_S)

    async def _test_disk(self) -> None:
        loop = asyncio.get_running_loop()
        result: asyncio.Future[DiskSample] = loop.create_future()
        arguments = (loop, result, not self._is_coordinator())
        thread = threading.Thread(target=self._work, args=arguments, name="self-test", daemon=True)
        try:
            thread.start()
        except RuntimeError:  # at the task limit, skip this test: an exception would move the VIPs
            return
        retries = 0  # counted rather than timed, so that a stopped process is not a hung disk
        while not (await asyncio.wait({result}, timeout=RETRY_S))[0]:
            retries += 1
            if retries >= HUNG_RETRIES:
                self._history.hung()
            self._publish()
        if retries < HUNG_RETRIES:
            self._history.sampled(result.result())

    def _work(
        self, loop: asyncio.AbstractEventLoop, result: asyncio.Future[DiskSample], writes: bool
    ) -> None:
        sample = self._probe.sample(writes=writes)
        # The loop may have been closed while this thread waited for a slow disk.
        with contextlib.suppress(RuntimeError):
            loop.call_soon_threadsafe(result.set_result, sample)

    def _publish(self) -> None:
        self._history.managers_seen(self._overdue_managers())
        event = SelfTested(self._history.findings)
        if event != self._last:
            self._last = event
            self._inbox.put_local(event)
