"""The rows of checks and probes that `status` shows, with times of the machine's clock. Pure.

The answer must fit into one frame of the control socket. If it is too long, texts are shortened
first, then the rows of probes are left out, then checks; `cut` is the number of missing checks.
"""

from collections.abc import Sequence
from typing import Final

from ipc.framing import FramingError, pack_request
from ipc.words import NATIVE
from lifecheck.check import CheckState
from lifecheck.detector import Detector

SHORT: Final = 60
ROOM_BYTES: Final = 1024
"""Space kept free in the frame for the other fields of the answer and the key."""


def details(
    checks: Sequence[CheckState],
    accelerators: Sequence[str],
    now_ms: int,
) -> dict[str, object]:
    """Return the body of the answer to `details`."""
    rows = [row(check, now_ms) for check in checks]
    others: dict[str, object] = {"accelerators": [*accelerators]}
    for shorten in (_as_is, _shortened, _bare):
        body: dict[str, object] = {"checks": [shorten(each) for each in rows], **others}
        if _fits(body):
            return body
    bare = [_bare(each) for each in rows]
    while bare:
        bare = bare[: len(bare) // 2]
        body = {"checks": bare, **others, "cut": len(rows) - len(bare)}
        if _fits(body):
            return body
    return {"checks": [], "accelerators": [], "cut": len(rows)}


def row(check: CheckState, now_ms: int) -> dict[str, object]:
    """Return the row of one check."""
    pairs = zip(check.probes, check.detectors, strict=True)
    looked = [_looked_ms(probe.kind, found, now_ms) for probe, found in pairs]
    last_ms = [each for each in looked if each is not None]
    left_ms = check.by_hand.left_ms(now_ms)
    return {
        "name": check.plan.name,
        "verdict": check.verdict.value,
        "reason": check.seen(),
        "pending": check.pending(now_ms),
        "overdue": check.is_overdue,
        "changed": str(check.by_hand),
        "changed_left_s": None if left_ms is None else left_ms / 1000,
        "since_boot_s": check.since_ms / 1000,
        "last_boot_s": max(last_ms) / 1000 if last_ms else None,
        "fail_count": check.fail_count,
        "on_fail": _on_fail(check),
        "when": check.plan.when,
        "probes": [
            _probe(probe.kind, found, each, now_ms)
            for probe, found, each in zip(check.probes, check.detectors, looked, strict=True)
        ],
    }


def _looked_ms(kind: str, found: Detector, now_ms: int) -> int | None:
    """Return the time of the last look. Processes are watched all the time, so theirs is now."""
    is_watched = kind == "process" and found.last_ms is not None
    return now_ms if is_watched else found.last_ms


def _probe(kind: str, found: Detector, looked_ms: int | None, now_ms: int) -> dict[str, object]:
    return {
        "kind": kind,
        "verdict": found.verdict.value,
        "reason": found.detail,
        "pending": found.pending(now_ms),
        "last_boot_s": None if looked_ms is None else looked_ms / 1000,
        "runs": found.runs,
        "failures": found.failures,
    }


def _on_fail(check: CheckState) -> str:
    on_fail = check.plan.on_fail
    if check.by_hand.is_muted:
        return "report"
    match on_fail.kind:
        case "priority":
            return f"priority:-{on_fail.by}"
        case "restart":
            return f"restart {check.restarts.count}/{on_fail.restarts}"
        case kind:
            return kind


def _as_is(each: dict[str, object]) -> dict[str, object]:
    return each


def _shortened(each: dict[str, object]) -> dict[str, object]:
    probes = each["probes"]
    assert isinstance(probes, list)
    short = [{**probe, "reason": str(probe["reason"])[:SHORT]} for probe in probes]
    return {**_short(each), "probes": short}


def _bare(each: dict[str, object]) -> dict[str, object]:
    return {**_short(each), "probes": []}


def _short(each: dict[str, object]) -> dict[str, object]:
    texts = {key: str(each[key])[:SHORT] for key in ("reason", "pending", "changed")}
    return {**each, **texts}


def _fits(body: dict[str, object]) -> bool:
    try:
        pack_request(NATIVE, {**body, "room": " " * ROOM_BYTES})
    except FramingError:
        return False
    return True
