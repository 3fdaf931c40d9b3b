"""Supervises the script runners (`watchdog.scripts`), and tells them the node's keepalived state.

A script runner is the process that runs notify scripts, and check commands that have a `user`. A
node has up to two runners: one inside the restrictions of its systemd unit, and one in a unit of
its own. A runner is never killed, and neither is anything that it has started. It counts as running
while its socket is open, and finishes its scripts when the guardian closes that socket or dies.
"""

import contextlib
import os
import select
import socket
from collections.abc import Sequence
from typing import Final

from watchdog.child.packets import (
    PACKET_SIZE_MAX,
    NotifyState,
    PacketError,
    StateEntered,
    StateReported,
    pack,
    unpack_from_scripts,
)
from watchdog.guardian import scheduling
from watchdog.guardian.log import GuardianLog
from watchdog.guardian.loop import EventLoop, WakeupTimer
from watchdog.guardian.programs import children, processes
from watchdog.guardian.programs.children import PlanFeeds
from watchdog.guardian.programs.hook_start import in_group
from watchdog.guardian.programs.processes import HookGroup
from watchdog.guardian.resources.workloads import is_under_systemd
from watchdog.guardian.rules.deadline import Deadline
from watchdog.guardian.rules.policy import Due
from watchdog.guardian.rules.supervisors import HelperSupervisor
from watchdog.guardian.systemd_notify import SystemdNotifier
from watchdog.plan import feed as plan_feed
from watchdog.plan.model import NotifyPlan, Plan
from watchdog.timing import clock
from watchdog.timing.instant import MS, SECOND

SANDBOXED: Final = "scripts"
UNRESTRICTED: Final = "host-scripts"
COMMAND: Final = (*children.PYTHON, "-m", "watchdog.scripts")
PLAN_FD, GUARD_FD, HISTORY_FD, ACTIVITY_FD = 3, 4, 5, 6
REPEAT_NS: Final = SECOND
STATES_AT_STOP: Final = 4
"""The most state changes whose scripts can be pending at shutdown: the current one, BACKUP, FAULT
and STOP. Each gets its full timeout."""
START_NS: Final = 5 * SECOND
"""Extra time to wait for a script runner at shutdown, in case it is still starting up."""


def runners_of(plan: Plan) -> set[str]:
    return {SANDBOXED if sandbox else UNRESTRICTED for sandbox in plan.script_sandboxes}


def stop_limit_ns(tables: Sequence[NotifyPlan], *, is_restart: bool) -> int:
    """Return how long a shutdown waits for scripts. A restart must bring the vote back soon."""
    limit_ms = STATES_AT_STOP * max((one.timeout_ms for one in tables), default=0)
    if is_restart:
        limit_ms = min(limit_ms, max((one.master_timeout_ms for one in tables), default=0))
    return START_NS + limit_ms * MS


def next_state(
    last: NotifyState, reported: NotifyState, *, has_vips: bool, is_on: bool, is_stopping: bool
) -> NotifyState:
    """Return the keepalived state for the notify scripts, given the previous state `last`.

    The state that the node process `reported` may lag behind what this machine holds. MASTER
    therefore ends exactly when the VIPs are lost. The state is then RELEASING while a VIP, hook or
    service may be active (`is_on`), or the node process still reports MASTER. This keeps the BACKUP
    scripts from running just before those for FAULT or STOP.
    """
    if has_vips and NotifyState.MASTER in (last, reported):
        return NotifyState.MASTER
    is_outdated = reported is NotifyState.MASTER
    if last in (NotifyState.MASTER, NotifyState.RELEASING) and (is_on or is_outdated):
        return NotifyState.RELEASING
    if is_stopping:
        return NotifyState.STOP
    return last if is_outdated else reported


class ScriptRunners:
    def __init__(
        self,
        plan: Plan,
        loop: EventLoop,
        log: GuardianLog,
        feeds: PlanFeeds,
        activity_fd: int,
        tag: str,
    ) -> None:
        self._plan = plan
        self._loop = loop
        self._log = log
        self._feeds = feeds
        self._tag = tag
        self._inherited = {ACTIVITY_FD: activity_fd}
        self._supervisors: dict[str, HelperSupervisor] = {}
        self._links: dict[str, socket.socket] = {}
        self._state = self._reported = NotifyState.UNKNOWN
        self._priority = 0
        self._master_errors: dict[str, str] = {}
        self._repeat: Due | None = None
        self._wakeups = WakeupTimer(loop, self._dues, self._poll)
        # The cgroup prefix of restart actions, whose processes also outlive the guardian.
        self._group = HookGroup(
            f"{processes.KEPT_GROUP}scripts-{tag}", lambda _: True, is_used=False
        )

    def apply_plan(self, plan: Plan, handles: children.InheritedDescriptors) -> None:
        """Run exactly the runners that `plan` needs. Call at the start and after each reload."""
        self._plan = plan
        self._inherited |= {PLAN_FD: handles.plan.public, HISTORY_FD: handles.history}
        for name in self._supervisors.keys() - runners_of(plan):
            self.replace(name)
            del self._supervisors[name]
        if not plan.notify:
            self._state = self._reported = NotifyState.UNKNOWN
            self._send()
        for name in runners_of(plan):
            self._supervisors.setdefault(name, HelperSupervisor()).renew(clock.now())
        self._wakeups.arm()

    def replace(self, name: str) -> None:
        """Make the script runner `name` exit if it is running, and schedule its restart.

        It is first sent the state UNKNOWN, so that it does not mistake the closed socket for a
        crash of the guardian and run the FAULT scripts.
        """
        if link := self._links.get(name):
            with contextlib.suppress(OSError):
                link.send(pack(StateEntered(NotifyState.UNKNOWN, 0)), children.SEND_FLAGS)
            self._on_closed(name)

    def on_report(self, report: StateReported) -> None:
        with contextlib.suppress(ValueError):  # not a state
            self._reported, self._priority = NotifyState(report.state), report.priority

    def on_node_started(self) -> None:
        if any(self._master_errors.values()):
            self._send_master_error()

    def _send_master_error(self) -> None:
        if feed := self._feeds.ends.get(children.NODE):
            plan_feed.send(feed, {"master_error": max(self._master_errors.values(), default="")})

    def on_node_exited(self) -> None:
        if self._plan.notify and self._reported is not NotifyState.STOP:
            self._reported = NotifyState.FAULT

    def observe(self, deadline: Deadline) -> None:
        """Tell the script runners if the node's keepalived state has changed.

        Call this after executing the actions of each step of the lease state machine `deadline`.
        """
        if not self._plan.notify:
            return
        state = next_state(
            self._state,
            self._reported,
            has_vips=deadline.has_vips,
            is_on=deadline.is_on,
            is_stopping=deadline.is_stopping,
        )
        if state is not self._state:
            self._state = state
            self._send()

    def close(self, systemd: SystemdNotifier, *, is_restart: bool) -> None:
        """Send STOP to the script runners, and wait for their scripts to finish.

        If the guardian exited first, systemd or the container runtime would kill the scripts. Call
        this last during shutdown, so that a slow script cannot delay a failover.
        """
        self._state = NotifyState.STOP
        self._send()
        for link in self._links.values():
            link.shutdown(socket.SHUT_WR)
        for name, link in self._links.items():
            if is_restart and name == UNRESTRICTED and is_under_systemd():
                continue  # it survives, and the next runner waits for it
            tables = [one for one in self._plan.notify if one.sandbox == (name == SANDBOXED)]
            limit_ns = stop_limit_ns(tables, is_restart=is_restart)
            systemd.stopping(limit_ns)
            systemd.send("STATUS=stopping: waiting for scripts")
            poll = select.poll()
            poll.register(link, select.POLLRDHUP)
            if not poll.poll(limit_ns // MS) and tables:
                why = (
                    f"a script is still running after {limit_ns // SECOND} s, and may be killed "
                    "as the daemon exits; under systemd, `sandbox = false` lets it finish"
                )
                names = " ".join(one.name for one in tables)
                self._log.warning("notify_slow", name=names, state="STOP", why=why)

    def _send(self) -> None:
        # The runner takes silence after MASTER for a hung guardian.
        is_repeated = self._state is NotifyState.MASTER
        for link in self._links.values():
            try:
                link.send(pack(StateEntered(self._state, self._priority)), children.SEND_FLAGS)
            except OSError:
                is_repeated = True
        self._repeat = Due(clock.now(), REPEAT_NS) if is_repeated else None
        self._wakeups.arm()

    def _dues(self) -> list[Due]:
        dues = [due for supervisor in self._supervisors.values() for due in supervisor.dues]
        return [*dues, self._repeat] if self._repeat else dues

    def _poll(self) -> None:
        for name, supervisor in self._supervisors.items():
            if supervisor.poll(clock.now()):  # it is never asked to stop, so this is a start
                self._start(name)
        self._send()

    def _start(self, name: str) -> None:
        self._supervisors[name].on_started(clock.now())
        try:
            ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
            with theirs, self._feeds.opened(name) as feed:
                inherited = {**self._inherited, GUARD_FD: theirs.fileno()}
                pid = children.spawn(self._argv(name), inherited, children.ENVIRONMENT, feed=feed)
        except OSError as error:
            self._log.warning("helper_not_started", helper=name, why=str(error))
            self._supervisors[name].on_exited(clock.now(), 1)
            return
        processes.set_oom_score(pid, processes.KEPT_OOM_SCORE)  # before a teardown can see it
        scheduling.apply_to_hook(pid, self._plan.node.scheduling)
        self._links[name] = ours
        self._loop.watch(ours.fileno(), lambda: self._on_readable(name))
        self._log.info("helper_started", helper=name, pid=pid)

    def _argv(self, name: str) -> list[str]:
        argv = [*COMMAND, f"--plan-fd={PLAN_FD}", f"--guard-fd={GUARD_FD}"]
        argv += [f"--history-fd={HISTORY_FD}", f"--activity-fd={ACTIVITY_FD}"]
        if name == SANDBOXED:
            argv.append("--sandbox")
        elif is_under_systemd():
            # A new name each time, as the previous unit remains while its daemons run.
            argv.append(f"--unit=quorumdog-scripts-{self._tag}-{os.urandom(4).hex()}")
        self._group.use()
        return in_group(self._group, processes.KEPT_OOM_SCORE, argv)

    def _on_readable(self, name: str) -> None:
        try:
            data = self._links[name].recv(PACKET_SIZE_MAX, socket.MSG_DONTWAIT)
            self._master_errors[name] = unpack_from_scripts(data).error
        except BlockingIOError:
            return
        except (OSError, PacketError):
            pass  # it has exited
        else:
            self._send_master_error()
            return
        self._log.info("helper_exited", helper=name, again=f"in {self._on_closed(name)} ms")

    def _on_closed(self, name: str) -> int:
        """Forget the runner, and return the milliseconds until the next one starts."""
        if self._master_errors.pop(name, ""):
            self._send_master_error()
        link = self._links.pop(name)
        self._loop.forget(link.fileno())
        link.close()
        self._feeds.close(name)
        delay_ns = self._supervisors[name].on_exited(clock.now(), 1)
        self._wakeups.arm()
        return (delay_ns or 0) // MS
