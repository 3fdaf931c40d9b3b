"""Which claims the provider nemesis counts as started without a lease."""

import pytest

from tests.nemesis.provider.verdict import unleased_claims
from watchdog.timing.instant import SECOND

CHANGES = [(1, "a", True), (3, "a", False), (5, "b", True), (7, "c", True), (9, "b", False)]
CASES = {
    "before any lease": (0.5, "a", False),
    "just before the observer has read the event": (0.95, "a", True),
    "under the lease": (2, "a", True),
    "by a standby": (2, "b", False),
    "while stepping down": (3.05, "a", True),
    "without a coordinator": (4, "a", False),
    "by a frozen node that still has the address": (8, "b", False),
    "after the address of the frozen node has expired": (10, "c", True),
}


@pytest.mark.parametrize(("at_s", "node", "is_leased"), CASES.values(), ids=CASES)
def test_a_claim_needs_the_newest_lease(at_s, node, is_leased) -> None:
    changes = [(at * SECOND, name, is_up) for at, name, is_up in CHANGES]
    claims = [(int(at_s * SECOND), node)]
    assert list(unleased_claims(claims, changes)) == ([] if is_leased else claims)
