"""Tells from its promotion score whether a secondary of ocf:linbit:drbd has the current data.

That agent's `monitor` and `notify` succeed whatever the state of the disk and the connection. Both
set one of the four scores in `adjust_master_score`. A secondary gets the last only if its disks
are UpToDate, and it knows the state of every peer's disks.

The death of the primary also lowers the score. So a lower one counts against a secondary only while
the instance from which it should replicate is known to run.
"""

import re
from typing import Final

from watchdog.plan.services import ServicePlan
from watchdog.resources.services.rules.ocf_exchange import INFINITY

DEFAULT_SCORES: Final = 0, 10, 1_000, 10_000
OCF_TRUE: Final = "yes", "true", "1", "ja", "on"
_four_numbers: Final = re.compile(r"\s*(\d{1,18}\s+){3}\d{1,18}\s*", re.ASCII).fullmatch


def may_be_behind(plan: ServicePlan, score: int | None) -> bool:
    """Return True if the service is DRBD, and `score` does not prove a current secondary."""
    if not plan.is_drbd:
        return False
    *lower, top = _scores(plan)
    return score != top or top in lower


def why_behind(plan: ServicePlan, score: int | None) -> str:
    """Explain `may_be_behind`, or return "". A StandAlone secondary never catches up by itself."""
    if not may_be_behind(plan, score):
        return ""
    if key := hiding_parameter(plan):
        return f"`{key}` hides whether DRBD is up to date"
    found = f"promotion score {'unset' if score is None else score} instead of {_scores(plan)[-1]}"
    return f"{found}: DRBD may be disconnected, see `drbdadm status`"


def hiding_parameter(plan: ServicePlan) -> str:
    """Return a parameter with which no secondary can prove that it is current, or ""."""
    key = "remove_master_score_if_peer_primary"
    if plan.params.get(key, "").lower() in OCF_TRUE:
        return key
    return "adjust_master_score" if may_be_behind(plan, _scores(plan)[-1]) else ""


def _scores(plan: ServicePlan) -> tuple[int, ...]:
    """The agent uses its default unless it is given four numbers in ascending order."""
    text = plan.params.get("adjust_master_score", "")
    if _four_numbers(text) and (given := [*map(int, text.split())]) == sorted(given):
        return tuple(min(score, INFINITY) for score in given)
    return DEFAULT_SCORES
