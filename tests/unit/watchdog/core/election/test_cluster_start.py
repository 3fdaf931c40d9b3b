"""For whom a node waits in the first election, and what ends the wait."""

import pytest

from tests.unit.watchdog.core.parts import hear, lead, ns, taken
from tests.unit.watchdog.core.support import (
    READY,
    beacon,
    members,
    parts_of,
    ready,
    save_all,
    settings,
)
from watchdog.child.packets import Welcome
from watchdog.core.effects import LogEvent
from watchdog.core.election.cluster_start import ClusterStart, StartPhase
from watchdog.core.events import VipLinksChanged
from watchdog.core.health.verdicts import NOT_SEEN
from watchdog.core.members.roster import LostReason
from watchdog.core.messages import MaintenanceEntry
from watchdog.core.two_node.deciding_vote import VoteSource
from watchdog.status import facts, role
from watchdog.timing.instant import MS

NO_CARRIER = VipLinksChanged(1, is_missing=False, why="no carrier")
PENDING = facts.encode({"rows": [["db", "unknown", "failover", "always"]], "is_silent": False})


def starting(**member_c):
    """This node and b are ready. The preferred node c has not been heard yet."""
    listed = members(c={"priority": 9} | member_c)
    parts = parts_of(given=settings(members=listed, start_wait_ns=100 * MS))
    parts.guardian.welcomed(Welcome(0, off_clean=True))
    parts.store.touch()
    save_all(parts, READY)
    hear(parts, startup="candidate")
    return parts, ClusterStart(parts)


def awaited(start, ms=0):
    start.update(ready(ms))
    return "".join(start.awaited)


def test_the_wait_ends_at_a_deadline_that_is_set_once_and_never_begins_again():
    parts, start = starting()
    for ms in (0, 99):
        assert (awaited(start, ms), start.deadline_ns) == ("c", ns(100))
        assert parts.voter.free_since != ready(ms)
    for ms in (100, 101):
        assert (awaited(start, ms), start.deadline_ns, start.phase) == ("", None, StartPhase.OVER)
        assert parts.voter.free_since == ready(100)


def test_a_node_that_cannot_lead_does_not_use_up_its_wait():
    parts, start = starting()
    parts.eligibility.has_uplink = False
    assert (awaited(start), start.deadline_ns, start.phase) == ("", None, StartPhase.CANDIDATE)
    assert parts.voter.free_since != READY


@pytest.mark.parametrize("member", [{"priority": 0}, {"weight": 0}, {"witness": True}])
def test_a_missing_member_that_would_not_win_is_not_awaited(member):
    assert awaited(starting(**member)[1]) == ""


def test_a_member_that_is_reported_dead_is_not_awaited():
    parts, start = starting()
    parts.roster.called_dead["c"] = ["a", "b"]
    assert awaited(start) == ""


def test_a_member_whose_connection_is_rejected_is_not_awaited():
    parts, start = starting()
    parts.roster.peers["c"].refused = LostReason.OTHER_MEMBERS
    assert awaited(start) == ""


@pytest.mark.parametrize(
    ("status", "names"),
    [
        ({}, "c"),
        ({"priority": 0}, ""),
        ({"startup": "voter"}, ""),
        ({"vetoed": True}, ""),
        ({"vetoed": True, "eligible": False}, "c"),
        ({"vips_down": 1}, "c"),
        ({"facts": ((role.CHECKS, PENDING),)}, "c"),
    ],
)
def test_a_peer_has_its_best_possible_rank_until_it_is_ready(status, names):
    parts, start = starting()
    hear(parts, peer="c", **{"startup": "candidate", "priority": 9} | status)
    assert awaited(start) == names


@pytest.mark.parametrize(
    ("status", "phase"),
    [
        ({}, StartPhase.OVER),
        ({"witness": True}, StartPhase.CANDIDATE),
        ({"witness": True, "leader": "c"}, StartPhase.OVER),
    ],
)
def test_a_missing_node_is_not_awaited_beside_one_that_has_known_a_coordinator(status, phase):
    parts, start = starting()
    hear(parts, startup="over", **status)
    assert (awaited(start), start.phase) == ("", phase)


@pytest.mark.parametrize("cause", ["leads", "follows", "forced", "takeover"])
def test_a_coordinator_or_an_operator_ends_the_start(cause):
    parts, start = starting()
    if cause == "leads":
        lead(parts)
    parts.resources.followed = beacon() if cause == "follows" else None
    parts.bootstrap.is_forced = cause == "forced"
    parts.deciding_vote.source = VoteSource.OPERATOR if cause == "takeover" else None
    assert (awaited(start), start.phase) == ("", StartPhase.OVER)


@pytest.mark.parametrize(
    ("health", "has_carrier", "phase"),
    [
        ({"elsewhere": NOT_SEEN}, True, StartPhase.CANDIDATE),
        ({}, False, StartPhase.CANDIDATE),
        ({"veto": "a check fails"}, True, StartPhase.VOTER),
        ({"is_healthy": False}, False, StartPhase.VOTER),
    ],
)
def test_an_ineligible_node_lets_others_wait_only_for_a_transient_cause(health, has_carrier, phase):
    parts, start = starting()
    vars(parts.eligibility).update(health)
    if not has_carrier:
        parts.eligibility.vip_links.changed(NO_CARRIER, READY)
    assert (awaited(start), start.phase) == ("", phase)


def test_the_wait_is_logged_once():
    parts, start = starting()
    assert awaited(start) == awaited(start, 1)
    fields = ("waits_for", "c"), ("limit_ms", "100")
    assert taken(parts, LogEvent) == [LogEvent("candidacy_postponed", fields)]


def test_a_missing_member_that_is_drained_is_not_awaited():
    parts, start = starting()
    parts.maintenance.learn(MaintenanceEntry("drain", "c", 1, "b", 60_000, 0, "root", ""), READY)
    assert awaited(start) == ""


def test_a_silent_member_is_awaited_until_a_witness_has_known_a_coordinator():
    parts, start = starting()
    hear(parts, -60_000, "c", startup="candidate", priority=9)
    assert awaited(start) == "c"
    hear(parts, startup="over", witness=True)
    assert awaited(start) == ""
