"""Describes the local server for the node table of `status`."""

import re
from collections.abc import Mapping
from enum import IntEnum
from typing import Any, Final

from watchdog.resources.postgresql.rules import actions
from watchdog.resources.postgresql.rules.server import HUNG_MS, ServerRole, ServerState, SetupState
from watchdog.status.postgresql import STANDBY, ServerFact

DETAIL_SIZE_MAX: Final = 100
LAG_POLLS: Final = 5
ROLE_WORDS: Final = {
    ServerRole.PRIMARY: "primary",
    ServerRole.STARTING: "not responding",
    ServerRole.REFUSING: "refusing logins",
    ServerRole.ABSENT: "stopped",
}
_report: Final = re.compile(r"step (\d): (.*)")


class RejoinStep(IntEnum):
    """A rejoin skips the steps that it does not need."""

    STOP = 1
    SAVE_WAL = 2
    COPY = 3
    START = 4

    def report(self, detail: str) -> str:
        """Return the line with which an admin job announces this step."""
        return f"step {self.value}: {detail}"


def summarize(
    server: ServerState,
    stats: Mapping[str, Any],
    action: actions.Action | None = None,
    progress: str = "",
    *,
    is_held: bool = False,
    has_successor: bool = False,
) -> ServerFact:
    """Return what all nodes show of `server`, on which `action` is running."""
    role, detail = _activity(action, progress)
    standbys, stalled_ms = stats.get("standbys", ()), server.disk.stalled_ms
    waits = stats.get("synchronous_commit") not in ("local", "off")
    is_stalled = server.disk.is_stalled
    left_s = max(1, (HUNG_MS - stalled_ms) // 1000)
    return {
        "role": role or _role(server, is_held=is_held),
        "detail": detail[:DETAIL_SIZE_MAX],
        "timeline": server.timeline or None,
        "lags": {row["node"]: int(row["behind_bytes"]) for row in standbys},
        "synchronous": [x["node"] for x in standbys if waits and x["sync"] in ("sync", "quorum")],
        "stalled_s": stalled_ms // 1000 if is_stalled else 0,
        "replaced_in_s": left_s if is_stalled and has_successor else None,
    }


def paced(fact: ServerFact, last: ServerFact | None, poll_count: int) -> ServerFact:
    """Update the lags only at every few polls, because each change is sent to all nodes."""
    if last and poll_count % LAG_POLLS and last["lags"].keys() == fact["lags"].keys():
        return {**fact, "lags": last["lags"]}
    return fact


def _activity(action: actions.Action | None, progress: str) -> tuple[str, str]:
    match action:
        case actions.Rejoin() | actions.StartStandby() if step := _report.fullmatch(progress):
            return f"rejoining (step {step[1]} of {len(RejoinStep)})", step[2]
        case actions.ShutDown():
            return "handing over", progress
        case actions.RestartPrimary() | actions.StartPrimary():
            return "starting", ""
        case actions.Promote():
            return "promoting", ""
    return "", ""


def _role(server: ServerState, *, is_held: bool) -> str:
    if server.setup is SetupState.UNPREPARED:
        return "not set up"
    if is_held:
        is_unfinished = server.origin.needs_recovery or server.origin.is_incomplete
        return "restoring" if is_unfinished else "restored"
    if server.role is not ServerRole.STANDBY:
        return ROLE_WORDS[server.role]
    if server.apply_delay:
        return f"delayed {STANDBY}"
    return STANDBY if server.is_streaming else f"disconnected {STANDBY}"
