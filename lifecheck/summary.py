"""Combines all checks into one health report for this node. No I/O.

If several checks are DOWN, the report gives the reason of the first in the configuration file.
However, checks that apply only while this node holds the VIPs come last, because their verdicts
become invalid when the node steps down.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from lifecheck.check import REASON_MAX, CheckImpact, CheckState

VALID_MIN_MS: Final = 75
VALID_MAX_MS: Final = 5_000


class HealthSummary(NamedTuple):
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
    """Return which checks with on_fail="elsewhere" are DOWN, as a text for the operator.

    Return "" if none is DOWN, and None if that is not known yet or there are no such checks.
    """
    deciding = [pair for pair in impacts if pair[0].plan.on_fail.kind == "elsewhere"]
    if absent := [check for check, impact in deciding if impact.elsewhere]:
        return _texts(absent)
    is_known = deciding and all(impact.elsewhere is not None for _, impact in deciding)
    return "" if is_known else None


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
