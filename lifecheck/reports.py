"""Builds the node's health report, and the details of its checks for `status`. No I/O.

The health report combines all checks. If several checks are DOWN, the report gives the reason of
the first in the configuration file. However, checks that apply only while this node holds the VIPs
come last, because their verdicts become invalid when the node steps down.

The details have a row for each check and probe, with times in CLOCK_BOOTTIME. The reply must fit in
one frame of the control socket. If it is too long, texts are shortened first, then probe rows are
omitted, then checks; `cut` is the number of omitted checks.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from ipc.framing import FramingError, pack_request
from ipc.words import NATIVE
from lifecheck.check import REASON_MAX, CheckImpact, CheckState
from lifecheck.detector import Detector

VALID_MIN_MS: Final = 75
VALID_MAX_MS: Final = 5_000


class HealthSummary(NamedTuple):
    """The combined result of all checks. `verdict` is "alive", "dead" or "unknown".

    `veto` describes failed checks with `on_fail = "veto"`, and `handicap` is subtracted from the
    node's priority. `epoch` is not 0 if the failure counts only in that period of holding the VIPs.
    """

    verdict: str
    reason: str
    epoch: int
    veto: str
    handicap: int
    elsewhere: str | None = None
    """Why this node is ineligible for the VIP; "" if it is eligible, None if unknown."""


def node_health(checks: Sequence[CheckState]) -> HealthSummary:
    impacts = [(check, check.impact()) for check in checks]
    dead = sorted(
        ((check, impact) for check, impact in impacts if impact.is_dead),
        key=lambda pair: pair[1].epoch > 0,
    )
    unknown = [check for check, impact in impacts if impact.is_unknown]
    vetoes = [check for check, impact in impacts if impact.is_veto]
    handicap = sum(impact.handicap for _, impact in impacts)
    verdict, reason, epoch = "alive", "", 0
    if dead:
        verdict, reason = "dead", _texts([check for check, _ in dead])
        epoch = dead[0][1].epoch
    elif unknown:
        verdict, reason = "unknown", f"not decided: {unknown[0].plan.name}"
    return HealthSummary(verdict, reason, epoch, _texts(vetoes), handicap, _elsewhere(impacts))


def _elsewhere(impacts: Sequence[tuple[CheckState, CheckImpact]]) -> str | None:
    """Return why a check with on_fail="elsewhere" keeps this node from holding the VIPs.

    Return "" if all such checks are UP, and every check that a starting node waits for
    (`CheckPlan.is_awaited`) has a verdict. Return None while a verdict is missing, or if there are
    no checks of either kind. A starting node that has such checks cannot lead until it gets "".
    """
    deciding = [pair for pair in impacts if pair[0].plan.on_fail.kind == "elsewhere"]
    if absent := [check for check, impact in deciding if impact.elsewhere]:
        return _texts(absent)
    known = [impact.elsewhere is not None for _, impact in deciding]
    known += [not impact.is_unknown for check, impact in impacts if check.plan.is_awaited]
    return "" if known and all(known) else None


def _texts(checks: Sequence[CheckState]) -> str:
    if not checks:
        return ""
    more = ", ".join(check.plan.name for check in checks[1:])
    tail = f" (also: {more})" if more else ""
    tail = tail[: REASON_MAX // 2]
    return checks[0].text()[: REASON_MAX - len(tail)] + tail


def valid_ms(on_loss_ms: int) -> int:
    """Return how long the daemon may trust a health report that is not repeated.

    This is at most half of `on_loss_ms`, the time after which the daemon declares a silent
    health-check process dead (0 means never), so that the report expires first.
    """
    if not on_loss_ms:
        return VALID_MAX_MS
    return max(VALID_MIN_MS, min(VALID_MAX_MS, on_loss_ms // 2))


def report_body(health: HealthSummary, valid_ms: int) -> dict[str, object]:
    own = health._asdict()
    if health.elsewhere is None:
        del own["elsewhere"]
    # Peers on an older release expect lifecheck heartbeats, and the local daemon may be that old if
    # only the package was upgraded. "mute" makes that daemon announce that none will be sent.
    return {"verb": "report", "own": own, "peers": {}, "mute": 1, "valid_ms": valid_ms}


# --- details for `status`

SHORT: Final = 60
ROOM_BYTES: Final = 1024
"""Bytes reserved in the frame for the reply's other fields and the IPC key."""


def details(
    checks: Sequence[CheckState],
    accelerators: Sequence[str],
    now_ms: int,
) -> dict[str, object]:
    """Return the state of all checks for `quorumdog status`, shortened to fit one IPC message."""
    rows = [check_row(check, now_ms) for check in checks]
    others: dict[str, object] = {"accelerators": [*accelerators]}
    for shorten in (_as_is, _shortened, _without_probes):
        body: dict[str, object] = {"checks": [shorten(each) for each in rows], **others}
        if _fits(body):
            return body
    bare = [_without_probes(each) for each in rows]
    while bare:
        bare = bare[: len(bare) // 2]
        body = {"checks": bare, **others, "cut": len(rows) - len(bare)}
        if _fits(body):
            return body
    return {"checks": [], "accelerators": [], "cut": len(rows)}


def check_row(check: CheckState, now_ms: int) -> dict[str, object]:
    pairs = zip(check.probes, check.detectors, strict=True)
    last_runs = [_last_run_ms(probe.kind, detector, now_ms) for probe, detector in pairs]
    last_ms = [each for each in last_runs if each is not None]
    left_ms = check.overrides.left_ms(now_ms)
    return {
        "name": check.plan.name,
        "verdict": check.verdict.value,
        "reason": check.latest_detail(),
        "pending": check.pending(now_ms),
        "failing": check.is_failing,
        "overdue": check.is_overdue,
        "changed": str(check.overrides),
        "changed_left_s": None if left_ms is None else left_ms / 1000,
        "since_boot_s": check.since_ms / 1000,
        "last_boot_s": max(last_ms) / 1000 if last_ms else None,
        "fail_count": check.fail_count,
        "on_fail": _on_fail(check),
        "when": check.plan.when,
        "probes": [
            _probe(probe.kind, detector, each, now_ms)
            for probe, detector, each in zip(check.probes, check.detectors, last_runs, strict=True)
        ],
    }


def _last_run_ms(kind: str, detector: Detector, now_ms: int) -> int | None:
    """Return when a probe last ran, or None. A process probe counts as running all the time."""
    is_watched = kind == "process" and detector.last_ms is not None
    return now_ms if is_watched else detector.last_ms


def _probe(
    kind: str, detector: Detector, last_run_ms: int | None, now_ms: int
) -> dict[str, object]:
    return {
        "kind": kind,
        "verdict": detector.verdict.value,
        "reason": detector.detail,
        "pending": detector.pending(now_ms),
        "last_boot_s": None if last_run_ms is None else last_run_ms / 1000,
        "runs": detector.runs,
        "failures": detector.failures,
    }


def _on_fail(check: CheckState) -> str:
    on_fail = check.plan.on_fail
    if check.overrides.is_muted:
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


def _without_probes(each: dict[str, object]) -> dict[str, object]:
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
