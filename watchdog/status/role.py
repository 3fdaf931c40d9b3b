"""What each node tells its peers about its VIPs, hooks, services and health checks.

From these records (facts), every node can tell whether another one could be the coordinator.
"""

from collections.abc import Sequence
from functools import lru_cache
from typing import Final, TypedDict

from watchdog.status import facts
from watchdog.status.parse import converted
from watchdog.status.reply import CheckStatus
from watchdog.status.symptoms import is_failing

ROLE: Final = "role"
CHECKS: Final = "checks"
CHECK_COLUMNS: Final = ("name", "verdict", "on_fail", "when", "reason", "overdue")


class RoleFact(TypedDict):
    """The VIPs, hooks and services that a node would run as the coordinator.

    Settings that may differ between nodes, such as interfaces, are left out.
    """

    vips: list[str] | None
    """The node's VIPs as ADDRESS/PREFIX; None if the list is too long to send to the peers."""
    vip_count: int
    vip_digest: str
    hooks: list[str]
    services: dict[str, str]
    """The `where` option of each service: "coordinator", "everywhere" or "promoted"."""
    postgresql: bool


class ChecksFact(TypedDict):
    rows: list[list[str]]
    """One row for each health check, with its values in the order of CHECK_COLUMNS."""
    is_silent: bool
    """True if the process that runs the node's health checks has stopped reporting results."""


def encode_checks(checks: Sequence[CheckStatus], *, is_silent: bool) -> bytes:
    """Encode the results of this node's health checks for its peers.

    If they exceed the size limit, checks are omitted until the rest fits, passing checks first.
    """
    kept = [*checks]
    while True:
        rows = [
            [one["name"], one["verdict"], one["on_fail"], one["when"]]
            + ([one["reason"], "overdue" if one["overdue"] else ""] if is_failing(one) else [])
            for one in kept
        ]
        if data := facts.encode(ChecksFact(rows=rows, is_silent=is_silent)):
            return data
        kept.sort(key=lambda one: (not is_failing(one), one["verdict"] != "unknown"))
        last = kept.pop()
        if not kept and last["reason"]:
            kept = [last | {"reason": ""}]


def checks_of(published: facts.Facts) -> Sequence[CheckStatus]:
    """Return the checks that a node has published. Their ages and counters are not known."""
    return _decoded(published.get(CHECKS, b""))


def has_pending_check(published: facts.Facts) -> bool:
    """Return True if a check that can move the VIPs has not passed, but has no effect yet."""
    return any(
        one["verdict"] == "unknown"
        or (one["verdict"] == "down" and one["on_fail"].startswith("restart"))
        for one in checks_of(published)
        if one["when"] == "always" and one["on_fail"] != "report"
    )


@lru_cache(maxsize=64)
def _decoded(data: bytes) -> Sequence[CheckStatus]:
    fact = facts.read({CHECKS: data}, CHECKS, ChecksFact)
    rows = [dict(zip(CHECK_COLUMNS, row, strict=False)) for row in fact["rows"]] if fact else []
    checks = (converted(CheckStatus, {**row, "overdue": bool(row.get("overdue"))}) for row in rows)
    return [*filter(None, checks)]
