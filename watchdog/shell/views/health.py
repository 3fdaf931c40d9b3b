"""Builds the health-check section (`lifecheck`) of a status reply, without I/O.

The details come from the health-check process, with times in CLOCK_BOOTTIME seconds. Malformed
fields are dropped, because no reply from another process may crash the node process.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, cast

from watchdog.plan.model import LifecheckPlan
from watchdog.status.parse import converted
from watchdog.status.reply import CheckStatus, ClientStatus, HeartbeatStatus, LifecheckStatus
from watchdog.status.role import encode_checks

ROWS_MAX: Final = 256
NUMBER_MAX: Final = 10**15
"""The largest number accepted from the health-check process; larger ones may overflow a float."""
SINCE: Final = "since_boot_s"
LAST: Final = "last_boot_s"
NOT_RUNNING: Final = "the built-in lifecheck does not run here"
NO_RUNNER: Final = "the service runner does not answer, so no service is watched: see the log"
NO_KEEPER: Final = "PostgreSQL is not monitored, because its manager (keeper) is down; see the log"
NO_LIFECHECK: Final = f"{NOT_RUNNING}: its checks are not evaluated (see the guardian's log)"
LIFECHECK_LATE: Final = "the built-in lifecheck has not reported for too long: see its log"
SILENT_PROCESSES: Final = (NO_RUNNER, NO_KEEPER, NO_LIFECHECK, LIFECHECK_LATE)
"""The warnings for which the list of problems has an entry of its own."""


@dataclass(frozen=True, slots=True)
class LifecheckState:
    details: Mapping[str, object]
    is_running: bool = False
    is_starting: bool = False
    """Whether the health-check process has just started and has not reported yet."""
    is_answering: bool = False
    own: tuple[str | None, str] = (None, "")
    clients: Sequence[Mapping[str, Any]] = ()


NOTHING: Final = LifecheckState({})


def lifecheck(
    plan: LifecheckPlan,
    health: LifecheckState,
    now_s: float,
    heartbeat: Sequence[HeartbeatStatus] = (),
) -> LifecheckStatus:
    verdict, reason = health.own
    return {
        "method": plan.method,
        "expected": plan.is_expected,
        "running": health.is_running,
        "starting": health.is_starting,
        "answering": health.is_answering,
        "verdict": verdict,
        "reason": reason,
        "checks": list(checks(health, now_s).values()),
        "accelerators": _texts(health.details.get("accelerators")),
        "clients": [cast("ClientStatus", dict(client)) for client in health.clients],
        "heartbeat": list(heartbeat),
    }


def checks(health: LifecheckState, now_s: float) -> dict[str, CheckStatus]:
    """Return the local health checks by name, with timestamps converted to ages."""
    return {
        str(row["name"]): cast("CheckStatus", _aged(row, now_s) | {"probes": _probes(row, now_s)})
        for row in rows(health.details, "checks")
        if isinstance(row.get("name"), str)
    }


def validated(reported: Sequence[Mapping[str, object]]) -> list[CheckStatus]:
    return [*filter(None, (converted(CheckStatus, row) for row in reported))]


def checks_fact(plan: LifecheckPlan, details: Mapping[str, object], *, is_silent: bool) -> bytes:
    """Return the fact about the configured checks; those without a result are `unknown`."""
    known = {} if is_silent else {str(row.get("name")): row for row in rows(details, "checks")}
    found = [
        known.get(one.name)
        or {"name": one.name, "verdict": "unknown", "on_fail": one.on_fail.kind, "when": one.when}
        for one in plan.checks
    ]
    return encode_checks(validated(found), is_silent=is_silent) if found else b""


def rows(body: Mapping[str, object], field: str) -> list[dict[str, object]]:
    """Return the JSON objects in the list `body[field]`, ignoring any other values."""
    value = body.get(field)
    if not isinstance(value, list):
        return []
    return [row for row in value[:ROWS_MAX] if isinstance(row, dict)]


def _probes(row: Mapping[str, object], now_s: float) -> list[dict[str, object]]:
    return [_aged(probe, now_s) for probe in rows(row, "probes")]


def _aged(row: Mapping[str, object], now_s: float) -> dict[str, object]:
    """Return a check's status with its timestamps (last change, last run) turned into ages."""
    found = {key: value for key, value in _plain(row).items() if key not in (SINCE, LAST)}
    if SINCE in row:
        found["age_s"] = _ago(row[SINCE], now_s)
    found["last_s"] = _ago(row.get(LAST), now_s)
    return found


def _ago(stamp: object, now_s: float) -> float | None:
    if isinstance(stamp, bool) or not isinstance(stamp, int | float) or not _is_sane(stamp):
        return None
    return round(max(0.0, now_s - stamp), 1)


def _plain(row: Mapping[str, object]) -> dict[str, object]:
    """Return the fields of `row` that are strings, booleans, null or plausible numbers."""
    return {key: value for key, value in row.items() if _is_plain(value)}


def _is_plain(value: object) -> bool:
    if isinstance(value, int | float):
        return _is_sane(value)
    return value is None or isinstance(value, str)


def _is_sane(number: float) -> bool:
    return -NUMBER_MAX <= number <= NUMBER_MAX


def _texts(value: object) -> list[str]:
    return (
        [text for text in value[:ROWS_MAX] if isinstance(text, str)]
        if isinstance(value, list)
        else []
    )
