"""Starts a hook with its configured command, a clean environment, and JSON on stdin.

The command line never contains data from a packet. The file is checked before each start. The hook
leads its own session, and joins its cgroup before any of its code runs. docs/hooks.md describes the
guarantees.
"""

import json
import os
from collections.abc import Mapping
from typing import Final, NamedTuple

from watchdog.guardian import scheduling
from watchdog.guardian.hooks import hook_files
from watchdog.guardian.hooks.hook_group import HookGroup
from watchdog.guardian.hooks.hook_output import HookOutput
from watchdog.guardian.log import GuardianLog
from watchdog.guardian.loop import EventLoop
from watchdog.guardian.programs import spawning, users
from watchdog.plan.model import Plan

PATH: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
JOIN: Final = (
    'echo 0 > "$1" || exit 126; echo "$2" 2>/dev/null > /proc/self/oom_score_adj; '
    '[ "$3" = 0 ] || ulimit -p "$3" 2>/dev/null || ulimit -u "$3" 2>/dev/null; '
    'shift 3; exec "$@"'
)
"""Fixed shell code that joins the cgroup, sets OOM score and process limit, and execs the hook."""
PROCESSES_MAX: Final = {"state_change": 4096}
"""RLIMIT_NPROC by hook event; it has no effect for root.

Only hooks that start no services are limited, because a service would inherit the limit.
"""
OUTPUTS_MAX: Final = 64
"""Maximum number of output pipes that processes left by earlier hooks may keep open."""
NOT_KEPT: Final = (
    f"(its output is not kept: processes left by earlier hooks still hold {OUTPUTS_MAX} pipes; "
    "redirect their output)"
)


class StartedHook(NamedTuple):
    """The main process of a running hook. `output` is None if its output is discarded."""

    pid: int
    output: HookOutput | None


class HookData(NamedTuple):
    """The event data that a hook receives, both in its environment and as JSON on stdin."""

    event: str
    epoch: int = 0
    deadline_ms: int = 0
    reason: str = ""
    old_state: str = ""
    new_state: str = ""
    old_coordinator: str = ""
    new_coordinator: str = ""
    check: str = ""
    when: str = ""


def in_group(group: HookGroup, oom_score: int, argv: list[str]) -> list[str]:
    """Return a command that joins `group` and execs `argv`. The shell never parses `argv`."""
    return ["/bin/sh", "-c", JOIN, "sh", group.join_file, str(oom_score), "0", *argv]


def user_of(plan: Plan) -> users.Account | None:
    """Look up the account that runs hooks; None for the guardian's own. May block."""
    return users.find(plan.hooks.user) if plan.hooks.user else None


def problem(plan: Plan, argv: tuple[str, ...], account: users.Account | None) -> str:
    """Return why a hook cannot be started, with the remedy, or ""."""
    if plan.hooks.user and not account:
        return f"hooks.user: there is no user {plan.hooks.user}"
    owners = {0, os.geteuid()} | ({account.uid} if account else set())
    return hook_files.problem(argv, owners, account)


def command(
    argv: tuple[str, ...],
    event: str,
    account: users.Account | None,
    join_file: str = "/dev/null",
    oom_score: int = 0,
) -> list[str]:
    """Return the command line that starts a hook in its cgroup, with its limits and user."""
    whose = users.prefix(account, keeps_nothing=False) if account else []
    numbers = [str(oom_score), str(PROCESSES_MAX.get(event, 0))]
    return ["/bin/sh", "-c", JOIN, "sh", join_file, *numbers, *whose, *argv]


def stdin_payload(plan: Plan, data: HookData) -> dict[str, str | int]:
    return {
        "schema": 1,
        **data._asdict(),
        "cluster": plan.node.cluster,
        "node": plan.node.name,
        "vips": " ".join(f"{vip.address}/{vip.prefix}" for vip in plan.held_vips),
        "interfaces": " ".join(vip.interface for vip in plan.held_vips),
    }


def environment(payload: Mapping[str, str | int]) -> dict[str, str]:
    values = {f"QUORUMDOG_{name.upper()}": str(value) for name, value in payload.items()}
    del values["QUORUMDOG_SCHEMA"]
    return {"PATH": PATH, "LC_ALL": "C.UTF-8", **values}


class HookStarter:
    """Spawns hooks as the configured user, and logs their output."""

    def __init__(self, plan: Plan, loop: EventLoop, log: GuardianLog) -> None:
        self._plan = plan
        self._loop = loop
        self._log = log
        self._account = user_of(plan)
        self._outputs: set[HookOutput] = set()

    def follow(self, plan: Plan, account: users.Account | None) -> None:
        """Switch to a new plan. `account` is the result of `user_of(plan)`."""
        self._plan, self._account = plan, account

    def problem(self, argv: tuple[str, ...]) -> str:
        return problem(self._plan, argv, self._account)

    @property
    def is_crowded(self) -> bool:
        return sum(output.is_open for output in self._outputs) >= OUTPUTS_MAX

    def start(
        self, argv: tuple[str, ...], data: HookData, group: HookGroup, oom_score: int = 0
    ) -> int:
        """Start a hook and return its pid. Its output is logged until EOF. Raises OSError."""
        return self.begin(argv, data, group, oom_score).pid

    def begin(
        self, argv: tuple[str, ...], data: HookData, group: HookGroup, oom_score: int = 0
    ) -> StartedHook:
        """Like `start`, but also return the output reader, so that the caller can close it."""
        why = self.problem(argv)
        if why:
            raise OSError(why)
        parts = command(argv, data.event, self._account, group.join_file, oom_score)
        output, stdout = self._pipe(data.event)
        try:
            pid = self._spawn(parts, data, stdout)
        except OSError:
            if output is not None:
                os.close(output)
            raise
        finally:
            os.close(stdout)
        scheduling.apply_to_hook(pid, self._plan.node.scheduling)
        return StartedHook(pid, None if output is None else self._capture(output, data.event))

    def _pipe(self, event: str) -> tuple[int | None, int]:
        """Return both ends of a hook's output pipe, or (None, /dev/null) at the pipe limit."""
        if self.is_crowded:
            self._log.info("hook_output", hook=event, text=NOT_KEPT)
            return None, os.open(os.devnull, os.O_WRONLY | os.O_CLOEXEC)
        return os.pipe2(os.O_CLOEXEC)

    def _spawn(self, parts: list[str], data: HookData, stdout: int) -> int:
        stdin, feed = os.pipe2(os.O_CLOEXEC)
        payload = stdin_payload(self._plan, data)
        try:
            os.write(feed, json.dumps(payload).encode() + b"\n")
            moves = [(stdin, 0), (stdout, 1), (stdout, 2)]
            return spawning.spawn(parts, environment(payload), moves)
        finally:
            os.close(stdin)
            os.close(feed)

    def _capture(self, fd: int, event: str) -> HookOutput:
        def line(text: str) -> None:
            self._log.info("hook_output", hook=event, text=text)

        output = HookOutput(fd, self._loop, line)
        self._outputs = {output, *(other for other in self._outputs if other.is_open)}
        return output
