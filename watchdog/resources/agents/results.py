"""Interprets the exit code and the output of an agent action. No I/O.

A service is `stopped` only if its agent reports that. After a timeout, a signal or an unknown exit
code it is `failed`, which means that it may still be running. Secrets are masked in all texts.
"""

import re
from collections.abc import Iterable
from typing import Final, Literal, NamedTuple

from lifecheck.probes import messages, styles
from watchdog.masking import mask, secrets_in
from watchdog.plan.services import ServicePlan
from watchdog.resources.agents.calls import Action
from watchdog.resources.agents.unit_status import UnitStatus

State = Literal["running", "promoted", "stopped", "failed"]
OCF_STATES: Final[dict[int, State]] = {
    0: "running",
    7: "stopped",
    8: "promoted",
    190: "running",
    191: "promoted",
}
LSB_STATES: Final[dict[int, State]] = {0: "running", 1: "stopped", 2: "stopped", 3: "stopped"}
UNIT_STATES: Final[dict[str, State]] = {
    "active": "running",
    "reloading": "running",
    "refreshing": "running",
    "inactive": "stopped",
    "failed": "stopped",
}
GOALS: Final[dict[str, State]] = {"stop": "stopped", "promote": "promoted"}
NO_OP_CODES: Final = {("start", 8), ("stop", 7), ("demote", 7), ("promote", 8)}
"""Exit codes with which OCF agents report that the action had nothing to do."""
HARD_CODES: Final = range(2, 7)
"""OCF and LSB hard errors: bad arguments; not implemented, permitted, installed or configured."""
_REASONS: Final = (re.compile(r"ocf-exit-reason:(.+)"), re.compile(r"ERROR: (.+)"))


class CallExit(NamedTuple):
    code: int
    """The exit code, or the negated number of the fatal signal."""
    output: str
    took_ms: int
    error: str = ""
    """Why there is no exit code: the command could not be started, or it timed out."""


class AgentResult(NamedTuple):
    ok: bool
    state: State
    text: str
    took_ms: int = 0
    is_hard: bool = False
    """Another attempt on this node would fail in the same way."""
    advice: str = ""
    """A hint on how to fix the agent's exit codes; set only in the first result that shows the
    error."""


def result_of(service: ServicePlan, action: Action, exited: CallExit) -> AgentResult:
    """Interpret an agent's exit code or, when a systemd unit is monitored, its ActiveState."""
    code, is_ocf = exited.code, service.kind == "ocf"
    meaning = styles.CODES["ocf"][code].meaning if is_ocf and 0 < code < 10 else ""
    text = describe_exit(exited, secrets_of(service), meaning)
    state: State = "failed"
    if exited.error:
        return AgentResult(False, state, text, exited.took_ms)
    if action != "monitor":
        if code == 0:
            state = GOALS.get(action, "running")
        elif is_ocf and (action, code) in NO_OP_CODES:
            state = OCF_STATES[code]
        is_hard = service.kind != "program" and code in HARD_CODES
        return AgentResult(state != "failed", state, text, exited.took_ms, is_hard)
    if service.kind != "systemd":
        state = (OCF_STATES if is_ocf else LSB_STATES).get(code, state)
    elif code == 0:
        properties = unit_properties(exited.output)
        state = UNIT_STATES.get(properties.get("ActiveState", ""), state)
        now = f"is {properties.get('ActiveState')} ({properties.get('SubState')})"
        failure = "" if state == "running" else UnitStatus.parse(exited.output).failure
        text = messages.clean(f"{service.target} {failure or now}")
    is_hard = is_ocf and code in HARD_CODES
    return AgentResult(state in {"running", "promoted"}, state, text, exited.took_ms, is_hard)


def secrets_of(service: ServicePlan) -> list[str]:
    """Return the texts that must be masked in a service's output."""
    return [*(service.params[name] for name in service.secrets), *secrets_in(service.params)]


def describe_exit(exited: CallExit, secrets: Iterable[str], meaning: str = "") -> str:
    """Return one line with the call's exit status and the most informative line of its output."""
    output = mask(exited.output, secrets)
    reasons = next(filter(None, (pattern.findall(output) for pattern in _REASONS)), None)
    detail = reasons[-1] if reasons else messages.last_line(output)
    end = exited.error or styles.interpret("exit", exited.code, "").detail
    end = f"{end} ({meaning})" if meaning else end
    return messages.clean(f"{end}: {detail}" if detail else end)


def unit_properties(output: str) -> dict[str, str]:
    """Return the properties that `systemctl show` has printed."""
    return dict(line.split("=", 1) for line in output.splitlines() if "=" in line)


def unit_cgroup(properties: dict[str, str]) -> str:
    """Return the cgroup in which a unit runs, or will run; "" if it has none."""
    if properties.get("ControlGroup") or not properties.get("Slice") or "Id" not in properties:
        return properties.get("ControlGroup", "")
    names = [name for name in properties["Slice"].removesuffix(".slice").split("-") if name]
    slices = ["-".join(names[: depth + 1]) + ".slice" for depth in range(len(names))]
    return "/".join(["", *slices, properties["Id"]])
