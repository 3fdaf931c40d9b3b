"""A member names the healthy candidates to which a failing coordinator can give way."""

import pytest

from tests.unit.watchdog.core.parts import hear
from tests.unit.watchdog.core.support import fit_parts, inc_of, ready, settings
from watchdog.conditions.alarms import AlarmName
from watchdog.conditions.codes import Code
from watchdog.core.election.cluster_start import StartPhase
from watchdog.core.election.relay import candidates_to_relay, has_indirect_candidate

CURRENT = {"startup": StartPhase.OVER, "findings": ()}
LATER_MS = 5000
"""By then, a peer that has not been heard again is unreachable."""


def roster_while_b_misses_c(**fields):
    parts = fit_parts()
    hear(parts, peer="b", **{**CURRENT, "unreachable": ("c",), **fields})
    hear(parts, peer="c", **CURRENT)
    return parts.roster


@pytest.mark.parametrize(
    ("fields", "is_named"),
    [
        ({}, True),
        ({"unreachable": ()}, False),
        ({"unreachable": ("a", "z")}, False),
        ({"eligible": False}, False),
        ({"vetoed": True}, False),
        ({"findings": None}, False),
        ({"findings": ((Code.DISK_HUNG, ""),)}, False),
        ({"findings": (("unknown", ""),)}, True),
        ({"alarms": (AlarmName.SERVICE_FAILED,)}, False),
        ({"alarms": (AlarmName.PROMISE_REFUSED,)}, True),
    ],
)
def test_only_a_healthy_candidate_that_misses_another_peer_is_named(fields, is_named):
    named = candidates_to_relay(roster_while_b_misses_c(**fields), ready(0))
    assert named == (("b",) if is_named else ())


def test_a_candidate_that_a_quorum_reports_dead_is_not_named():
    roster = roster_while_b_misses_c()
    roster.called_dead["b"] = ["a", "c"]
    assert not candidates_to_relay(roster, ready(0))


@pytest.mark.parametrize("state", ["silent", "disconnected", "old version"])
def test_a_candidate_is_not_named_for_a_peer_that_cannot_use_the_report(state):
    parts = fit_parts()
    hear(parts, LATER_MS, "b", unreachable=("c",), **CURRENT)
    hear(parts, 0, "c", **CURRENT)
    if state == "disconnected":
        parts.roster.link_closed("c", inc_of("c"))
    elif state == "old version":
        hear(parts, LATER_MS, "c")
    assert not candidates_to_relay(parts.roster, ready(LATER_MS))


@pytest.mark.parametrize(
    ("fields", "has_replicated_data", "gives_way"),
    [
        ({}, False, True),
        ({}, True, False),
        ({"relayed": ()}, False, False),
        ({"relayed": ("a",)}, False, False),
        ({"startup": ""}, False, False),
    ],
)
def test_a_coordinator_gives_way_only_without_replicated_data_and_old_voters(
    fields, has_replicated_data, gives_way
):
    parts = fit_parts(given=settings(has_replicated_data=has_replicated_data))
    hear(parts, peer="b", **{**CURRENT, "relayed": ("c",), **fields})
    parts.roster.link_closed("c", inc_of("c"))
    assert has_indirect_candidate(parts.ctx, ready(0)) is gives_way


@pytest.mark.parametrize("ms", [0, LATER_MS])
def test_a_candidate_is_not_indirect_if_it_is_heard_or_its_reporter_is_not(ms):
    parts = fit_parts()
    hear(parts, ms, "b", relayed=("c",), **CURRENT)
    hear(parts, ms, "c", **CURRENT)
    assert not has_indirect_candidate(parts.ctx, ready(LATER_MS))


@pytest.mark.parametrize(("startup", "gives_way"), [(StartPhase.OVER, True), ("", False)])
def test_one_voter_of_an_old_version_keeps_the_coordinator_from_giving_way(startup, gives_way):
    parts = fit_parts(given=settings(names="abcd"))
    hear(parts, peer="b", relayed=("c",), **CURRENT)
    hear(parts, peer="d", startup=startup)
    parts.roster.link_closed("c", inc_of("c"))
    assert has_indirect_candidate(parts.ctx, ready(0)) is gives_way
