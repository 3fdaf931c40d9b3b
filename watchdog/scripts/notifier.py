"""Runs the keepalived-style scripts of one `[notify.NAME]` table, one state at a time.

The scripts for a state start when those for the previous state have exited, even if an earlier run
of the daemon started them. So the last script to finish is that of the current state. No script is
ever killed: one that exceeds the timeout merely stops holding up the others. MASTER has a shorter
timeout, because its scripts often start the service, so waiting would prolong an outage.
"""

import asyncio
import contextlib
import fcntl
import os
import struct
from collections.abc import Callable, Iterable, Iterator
from typing import Final, NamedTuple

from watchdog.child.packets import NotifyState
from watchdog.child.script_activity import ScriptActivity
from watchdog.guardian.programs import processes
from watchdog.log.writer import LogWriter
from watchdog.masking import CREDENTIAL_MAX, mask
from watchdog.plan.model import NodePlan, NotifyPlan
from watchdog.scripts import programs
from watchdog.system.file_checks import open_own
from watchdog.timing import clock
from watchdog.timing.duration import format_ms

HEAD_START_S: Final = 0.2
"""How long the generic `notify` script waits for the state's specific script, such as
`notify_master`, to finish. keepalived also starts the specific script first."""
LINGER_MS: Final = 1000
"""How long after its exit a script may still stop a service, as `systemctl --no-block` does."""
POLL_S: Final = 0.05
LINES_MAX: Final = 20
LINE_MAX: Final = 1000
FLOCK: Final = struct.Struct("hhqqi4x")
RUNNING: Final = struct.Struct("iQ")
"""The pid and start time of a script."""
OVERTAKING: Final = 1 << 62
"""Added to a ticket, this gives the byte that a process locks when it stops waiting its turn."""
SANDBOX_HINT: Final = "; if the systemd unit's restrictions are the cause, set `sandbox = false`"


class Notification(NamedTuple):
    state: NotifyState
    priority: int


class NotificationQueue:
    """The state changes whose notify scripts have not been started yet.

    A queued MASTER is dropped when the node loses the VIPs. If a state is queued again, its earlier
    entry is dropped, so that flapping builds no backlog behind a slow script.
    """

    def __init__(self) -> None:
        self._waiting: list[Notification] = []
        self.current = NotifyState.UNKNOWN
        self.delivered = Notification(NotifyState.UNKNOWN, 0)

    def put(self, new: Notification) -> None:
        self.current = new.state
        outdated = (NotifyState.MASTER, new.state)
        self._waiting = [one for one in self._waiting if one.state not in outdated]
        if new.state not in (NotifyState.UNKNOWN, NotifyState.RELEASING):
            self._waiting.append(new)

    def take(self) -> Notification | None:
        while self._waiting:
            if (first := self._waiting.pop(0)).state is not self.delivered.state:
                self.delivered = first
                return first
        return None

    def is_master_behind(self, running: NotifyState) -> bool:
        """Return True if the node is MASTER, but scripts for another state must finish first.

        `running` is the state whose scripts are running now.
        """
        states = {running, *(one.state for one in self._waiting)}
        return self.current is NotifyState.MASTER and states != {NotifyState.MASTER}

    def master_skipped(self) -> None:
        """Record that a MASTER script was skipped, because the node had already lost the VIPs.

        The next change to MASTER must then run the scripts, and not be dropped as a duplicate.
        """
        if self.delivered.state is NotifyState.MASTER:
            self.delivered = self.delivered._replace(state=NotifyState.UNKNOWN)

    def script_exited(self, state: NotifyState) -> None:
        """Record that a script for `state` has exited.

        If it outlasted its timeout, it may have undone the work of a later state's scripts. The
        current state is then queued again.
        """
        if state is not self.delivered.state:
            if self.delivered.state is self.current:
                self.put(self.delivered)
            self.delivered = self.delivered._replace(state=state)


def commands(table: NotifyPlan, event: Notification) -> Iterator[tuple[str, ...]]:
    """Yield the commands for `event`, with keepalived's order and arguments."""
    if specific := table.scripts.get(f"notify_{event.state.name.lower()}"):
        yield tuple(specific)
    if generic := table.scripts.get("notify"):
        priority = 0 if table.type == "GROUP" else event.priority
        yield (*generic, table.type, table.name, event.state.name, str(priority))


class TicketLock:
    """A first-come, first-served lock for the processes that run one set of notify scripts.

    After a restart of the daemon, the new process must wait until the old one has finished its
    scripts. Each process locks one byte of a file, at the offset given by its arrival time, and
    waits until no lower byte is locked. The file also lists the pids of the latest scripts, because
    they keep running if the process that started them is killed.
    """

    def __init__(self, path: str) -> None:
        self._ticket = clock.boot_ns()
        self._fd = open_own(path)
        self._lock(fcntl.F_OFD_SETLK, self._ticket, 1)

    def has_predecessor(self) -> bool:
        return self._lock(fcntl.F_OFD_GETLK, 0, self._ticket) != fcntl.F_UNLCK

    def has_successor(self) -> bool:
        start = self._ticket + 1
        return self._lock(fcntl.F_OFD_GETLK, start, OVERTAKING - start) != fcntl.F_UNLCK

    def overtake(self) -> None:
        """Tell the predecessors to start no further script."""
        self._lock(fcntl.F_OFD_SETLK, OVERTAKING + self._ticket, 1)

    def is_overtaken(self) -> bool:
        return self._lock(fcntl.F_OFD_GETLK, OVERTAKING + self._ticket, 0) != fcntl.F_UNLCK

    def running_scripts(self) -> list[tuple[int, int]]:
        size = 2 * RUNNING.size
        listed = RUNNING.iter_unpack(os.pread(self._fd, size, 0).ljust(size, b"\0"))
        return [(pid, start) for pid, start in listed if processes.is_alive(pid, start)]

    def list_scripts(self, pids: Iterable[int]) -> None:
        rows = [RUNNING.pack(pid, stat.start) for pid in pids if (stat := processes.stat_of(pid))]
        with contextlib.suppress(OSError):  # a full disk must not stop the notifications
            os.pwrite(self._fd, b"".join(rows).ljust(2 * RUNNING.size, b"\0"), 0)

    def close(self) -> None:
        os.close(self._fd)

    def _lock(self, command: int, start: int, length: int) -> int:
        request = FLOCK.pack(fcntl.F_WRLCK, os.SEEK_SET, start, length, 0)
        return int(FLOCK.unpack(fcntl.fcntl(self._fd, command, request))[0])


class Notifier:
    """Runs the scripts of one `[notify.NAME]` table for each state that is passed to `put`.

    A reload may replace `table` at any time.
    """

    def __init__(
        self, table: NotifyPlan, node: NodePlan, log: LogWriter, activity: ScriptActivity
    ) -> None:
        self.table = table
        self.master_error = ""
        """Why a script failed at the latest change to MASTER."""
        self.on_result: Callable[[], None] = lambda: None
        self._node = node
        self._log = log
        self._activity = activity
        self._queue = NotificationQueue()
        self._changed = asyncio.Event()
        self._is_closed = False
        self._lock: TicketLock | None = None
        self._listing: asyncio.Future[None] | None = None
        self._scripts: set[asyncio.Task[None]] = set()

    def put(self, notification: Notification) -> None:
        self._queue.put(notification)
        self._changed.set()

    def close(self) -> None:
        """Make `run` return once the scripts for the queued states have run.

        A queued MASTER is dropped, because this notifier would no longer learn that the VIPs are
        gone.
        """
        self._is_closed = True
        self.put(Notification(NotifyState.UNKNOWN, 0))

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            try:
                self._lock = TicketLock(f"{self._node.data_dir}/guardian.notify.{self.table.name}")
                is_due = await self._wait_for_predecessors(self._lock, tasks)
            except OSError as error:
                why = f"scripts from before a restart may still be running: {error}"
                self._log.warning("notify_failed", name=self.table.name, why=why)
                is_due = True
            if is_due:
                await self._deliver_all(tasks)
        if self._listing:
            await self._listing
        if self._lock:
            self._lock.close()

    async def _wait_for_predecessors(self, lock: TicketLock, tasks: asyncio.TaskGroup) -> bool:
        """Wait for the notify scripts of earlier runs of the daemon to finish or time out.

        Return False if the daemon was restarted again meanwhile, which makes our queued states
        obsolete.
        """
        began_ms = orphaned_ms = clock.now_ms()
        while (has_predecessor := lock.has_predecessor()) or lock.running_scripts():
            now_ms = clock.now_ms()
            if has_predecessor:
                if self._is_closed and lock.has_successor():
                    return False
                orphaned_ms = now_ms  # a predecessor applies the timeout itself
            is_master = self._queue.current is NotifyState.MASTER
            is_urgent = is_master and now_ms - began_ms >= self.table.master_timeout_ms
            if is_urgent or now_ms - orphaned_ms > self.table.timeout_ms:
                lock.overtake()
                self._track(tasks.create_task(self._repeat_after(lock, lock.running_scripts())))
                why = "a script from before the restart is still running, and is not waited for"
                state = self._queue.current.name
                self._log.warning("notify_slow", name=self.table.name, state=state, why=why)
                break
            await asyncio.sleep(POLL_S)
        return True

    async def _repeat_after(self, lock: TicketLock, scripts: list[tuple[int, int]]) -> None:
        """Deliver the current state again when the overtaken `scripts` have exited."""
        while scripts or lock.has_predecessor():
            await asyncio.sleep(POLL_S)
            scripts = [one for one in scripts if processes.is_alive(*one)]
        self._queue.script_exited(NotifyState.UNKNOWN)

    async def _deliver_all(self, tasks: asyncio.TaskGroup) -> None:
        while (event := self._queue.take()) or not self._is_closed:
            if self._is_closed and self._lock and self._lock.is_overtaken():
                break
            if event:
                await self._deliver(event, tasks)
            else:
                self._changed.clear()
                await self._changed.wait()
        for overdue in self._scripts:
            overdue.cancel()

    async def _deliver(self, event: Notification, tasks: asyncio.TaskGroup) -> None:
        table = self.table
        self._log.info("notify", name=table.name, state=event.state.name)
        self._record(event.state, "")
        started: list[asyncio.Task[None]] = []
        pids: list[int] = []
        for argv in commands(table, event):
            if started:
                await asyncio.wait(started, timeout=HEAD_START_S)
            started.append(tasks.create_task(self._run_script(argv, table, event.state, pids)))
            self._track(started[-1])
        await self._wait_for_scripts(started, table, event.state)

    def _track(self, script: asyncio.Task[None]) -> None:
        self._scripts.add(script)
        self._activity.begin(script, self.table.timeout_ms)
        script.add_done_callback(self._on_done)

    def _on_done(self, script: asyncio.Task[None]) -> None:
        self._scripts.discard(script)
        self._activity.end(script, LINGER_MS)
        self._changed.set()

    async def _wait_for_scripts(
        self, scripts: list[asyncio.Task[None]], table: NotifyPlan, state: NotifyState
    ) -> None:
        loop = asyncio.get_running_loop()
        started_s = loop.time()
        while not all(script.done() for script in scripts):
            option, limit_ms = "timeout", table.timeout_ms
            if self._queue.is_master_behind(state) and table.master_timeout_ms < limit_ms:
                option, limit_ms = "master_timeout", table.master_timeout_ms
            self._changed.clear()
            try:
                async with asyncio.timeout_at(started_s + limit_ms / 1000):
                    await self._changed.wait()
            except TimeoutError:
                why = (
                    f"a script is still running after {format_ms(limit_ms)}, and later ones "
                    f"do not wait for it; raise `{option}` if they should"
                )
                self._log.warning("notify_slow", name=table.name, state=state.name, why=why)
                self._list_scripts([])
                return

    async def _run_script(
        self, argv: tuple[str, ...], table: NotifyPlan, state: NotifyState, pids: list[int]
    ) -> None:
        fields = {"name": table.name, "state": state.name}
        environment = {"QUORUMDOG_CLUSTER": self._node.cluster, "QUORUMDOG_NODE": self._node.name}
        try:
            program = await asyncio.to_thread(programs.prepare, argv, table.user)
            if state is NotifyState.MASTER and self._queue.current is not state:
                self._queue.master_skipped()
                return
            child = programs.start(program, environment, table.umask)
        except OSError as error:
            self._log.warning("notify_failed", **fields, why=str(error))
            self._record(state, str(error))
            return
        pids.append(child.pid)
        self._list_scripts([*pids])
        try:
            code = await child.wait()
        finally:
            child.forget()  # if it is overdue at the end, it keeps running
            output = programs.finish(child).decode(errors="replace")
        for line in output.splitlines()[-LINES_MAX:]:
            text = mask(line[: LINE_MAX + CREDENTIAL_MAX])[:LINE_MAX]
            self._log.info("hook_output", hook=f"notify.{table.name}", text=text)
        if code:
            how = f"exited with status {code}" if code > 0 else f"was killed by signal {-code}"
            why = f"{argv[0]} {how}{SANDBOX_HINT if table.sandbox else ''}"
            self._log.warning("notify_failed", **fields, why=why)
            self._record(state, f"{argv[0]} {how}")
        self._queue.script_exited(state)

    def _record(self, state: NotifyState, error: str) -> None:
        if state is NotifyState.MASTER:
            self.master_error = error
            self.on_result()

    def _list_scripts(self, pids: list[int]) -> None:
        """Write the pids of the running scripts to the lock file, for the next run of the daemon.

        The write runs in a thread, and is skipped if the previous write has not finished, so that a
        slow disk delays no script.
        """
        if self._lock and (self._listing is None or self._listing.done()):
            loop = asyncio.get_running_loop()
            self._listing = loop.run_in_executor(None, self._lock.list_scripts, pids)
