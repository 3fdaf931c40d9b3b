"""Which Redis servers are admitted when some have restarted from a snapshot, or empty."""

import pytest

from tests.unit.watchdog.resources.services.rules.guards.support import (
    REDIS,
    G,
    at,
    cause,
    choice,
    live,
    restarted,
)
from watchdog.resources.services.rules import admission
from watchdog.resources.services.rules.choice import Doubt
from watchdog.resources.services.rules.payload import ServiceRecord

LOGGED, SNAPSHOT = restarted(), restarted(unlogged=G)
UNLISTED = live(G - 1, unlogged=G - 1)


def redis(*instances, primary="a", **changes):
    replicas = tuple(x for x in "bc" if x != primary)
    return choice(
        *instances, plan=REDIS, record=ServiceRecord(G, 1, G, primary, replicas), **changes
    )


def admitted(*instances, **changes):
    return admission.admit(redis(*instances, **changes), is_covered=True)[0]


def test_after_a_blackout_only_the_log_of_the_primary_spares_the_operator_a_choice():
    assert "a" in admitted(restarted(is_source=True), SNAPSHOT)
    assert not admitted(restarted(is_source=True, unlogged=G), LOGGED)


def test_the_only_server_of_a_cluster_resumes_from_its_snapshot():
    assert admitted(SNAPSHOT) == {"a"}
    assert not admitted(SNAPSHOT, absent={"b": 0})


@pytest.mark.parametrize(
    ("own", "primary", "named"),
    [(UNLISTED, "c", "c"), (UNLISTED, "x", "b"), (restarted(0), "a", "b")],
    ids=["the primary", "a removed primary", "a wiped primary"],
)
def test_the_operator_is_pointed_to_a_server_that_has_only_a_snapshot(own, primary, named):
    found = redis(own, SNAPSHOT, SNAPSHOT, primary=primary, admitted=(), doubt=Doubt.SNAPSHOT)
    why = admission.snapshot_in_doubt(found)
    assert (cause(why), why.node) == ("SNAPSHOT_IN_DOUBT", named)


def test_a_peer_that_sends_no_position_does_not_hide_one_that_has_data():
    empty, filled = restarted(G, at(0, is_empty=True)), restarted(G, at(9))
    assert admitted(empty, restarted(0), filled) == {"c"}
