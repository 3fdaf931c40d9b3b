"""The script runner's main loop: it follows the guardian's reports and reloads.

Unlike the other children of the guardian process, the runner is not killed with it. It reports a
guardian that has died or hangs as FAULT, and exits when the last notify script has finished.
"""

import asyncio
import contextlib
import signal
import socket
from collections.abc import Callable, Mapping
from typing import Final

from watchdog.child.packets import (
    PACKET_SIZE_MAX,
    MasterScriptsRan,
    NotifyState,
    pack,
    unpack_to_scripts,
)
from watchdog.child.script_activity import SANDBOXED_SCRIPTS, UNRESTRICTED_SCRIPTS, ScriptActivity
from watchdog.child.startup import read
from watchdog.log.history_sink import HistorySink
from watchdog.log.tracebacks import traceback_text
from watchdog.log.writer import LogWriter
from watchdog.plan.feed import PlanFeed, PlanUpdate, feed_of
from watchdog.plan.model import PLAN_SIZE_MAX, Plan, parse_plan
from watchdog.scripts.checks import CheckServer
from watchdog.scripts.notifier import Notification, Notifier
from watchdog.system import libc
from watchdog.timing.instant import SECOND

NAME: Final = "scripts"
SILENCE_S: Final = 2.0
"""The guardian repeats the state MASTER every second. If it sends nothing for the length of a lease
plus this time, it is assumed to hang, and the FAULT scripts run."""
TRACEBACK_SIZE_MAX: Final = 1900


class ScriptRunner:
    """Runs the scripts of `plan` whose `sandbox` option equals `is_sandboxed`."""

    def __init__(
        self,
        plan: Plan,
        guardian: socket.socket,
        log: LogWriter,
        activity_fd: int | None,
        *,
        is_sandboxed: bool,
    ) -> None:
        self.plan = plan
        self.log = log
        self.is_sandboxed = is_sandboxed
        self._guardian = guardian
        slot = SANDBOXED_SCRIPTS if is_sandboxed else UNRESTRICTED_SCRIPTS
        self._activity = ScriptActivity(activity_fd, slot)
        self._may_report = activity_fd is not None  # both need a guardian of 0.5.0 or later
        self._reported = ""
        self._tasks = asyncio.TaskGroup()
        self._checks = CheckServer(self._tasks, is_sandboxed=is_sandboxed)
        self._notifiers: dict[str, Notifier] = {}
        self._current = Notification(NotifyState.UNKNOWN, 0)
        self._silence: asyncio.TimerHandle | None = None
        self._closed = asyncio.Event()
        self.on_closed: Callable[[], None] = lambda: None

    async def run(self, feed: PlanFeed | None) -> None:
        """Return when the guardian has closed its socket and all notifications are delivered."""
        loop = asyncio.get_running_loop()
        async with self._tasks:
            self._update_notifiers()
            self._checks.apply_plan(self.plan)
            if feed:
                feed.listen(loop, self.apply_plan)
            loop.add_reader(self._guardian, self._receive)
            await self._closed.wait()
            self._checks.close()
            for notifier in self._notifiers.values():
                notifier.close()

    def apply_plan(self, update: PlanUpdate) -> None:
        if self._closed.is_set():
            return
        self.plan = update.plan
        self.log.use_json(is_json=self.plan.node.log_json)
        self._update_notifiers()
        self._checks.apply_plan(self.plan)

    def _update_notifiers(self) -> None:
        wanted = {one.name: one for one in self.plan.notify if one.sandbox == self.is_sandboxed}
        for name in self._notifiers.keys() - wanted.keys():
            self._notifiers.pop(name).close()
        for name, table in wanted.items():
            if name not in self._notifiers:
                new = Notifier(table, self.plan.node, self.log, self._activity)
                self._notifiers[name] = new
                new.on_result = self._report
                new.put(self._current)
                self._tasks.create_task(new.run())
            self._notifiers[name].table = table
        self._report()

    def _report(self) -> None:
        error = max((one.master_error for one in self._notifiers.values()), default="")
        if self._may_report and error != self._reported:
            with contextlib.suppress(OSError, UnicodeError):
                self._guardian.send(
                    pack(MasterScriptsRan(error)), socket.MSG_DONTWAIT | socket.MSG_NOSIGNAL
                )
                self._reported = error

    def _receive(self) -> None:
        """Read all waiting reports at once, so that no script starts for an outdated one."""
        try:
            while data := self._guardian.recv(PACKET_SIZE_MAX, socket.MSG_DONTWAIT):
                report = unpack_to_scripts(data)
                self._enter(Notification(NotifyState(report.state), report.priority))
        except (BlockingIOError, ConnectionResetError):
            return  # a reset precedes the end of the stream if the guardian left a packet unread
        asyncio.get_running_loop().remove_reader(self._guardian)
        if self._current.state not in (NotifyState.STOP, NotifyState.UNKNOWN):
            self._enter_fault()
        self._closed.set()
        self.on_closed()

    def _enter_fault(self) -> None:
        self._enter(self._current._replace(state=NotifyState.FAULT))

    def _enter(self, notification: Notification) -> None:
        self._current = notification
        for notifier in self._notifiers.values():
            notifier.put(notification)
        if self._silence:
            self._silence.cancel()
        if notification.state in (NotifyState.MASTER, NotifyState.RELEASING):
            # A guardian that hangs for this long has renewed no lease, so the VIPs are gone.
            limit_s = self.plan.timing.hard_ns / SECOND + SILENCE_S
            self._silence = asyncio.get_running_loop().call_later(limit_s, self._enter_fault)


def serve(fds: Mapping[str, int], *, is_sandboxed: bool) -> int:
    """Run the process with the descriptors from the guardian, and return its exit code."""
    libc.set_process_name(f"qd-{NAME}")
    for number in (signal.SIGTERM, signal.SIGHUP):
        # A signal to all of our processes must not lose STOP. Scripts would inherit SIG_IGN.
        signal.signal(number, lambda *_: None)
    plan = parse_plan(read(fds["plan"], PLAN_SIZE_MAX))
    entries = socket.socket(fileno=fds["history"])
    history = HistorySink(entries, NAME)
    log = LogWriter(plan.node.name, NAME, as_json=plan.node.log_json, also=history.put)
    guardian = socket.socket(fileno=fds["guard"])
    runner = ScriptRunner(plan, guardian, log, fds.get("activity"), is_sandboxed=is_sandboxed)
    runner.on_closed = entries.close  # or the history process would run beside its successor
    try:
        # Not asyncio.run, which would wait for a thread that hangs on a dead mount.
        asyncio.new_event_loop().run_until_complete(runner.run(feed_of(fds.get("reload"), plan)))
    except Exception as error:  # noqa: BLE001 a crash is logged, and the process exits
        why = traceback_text(error)[-TRACEBACK_SIZE_MAX:]
        log.error("crashed", why=why)  # noqa: TRY400 not the logging module
        return 1
    finally:
        log.close()
    return 0
