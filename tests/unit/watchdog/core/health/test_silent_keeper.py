"""How a coordinator upholds `lag_max_mib` while the keeper of its primary measures nothing."""

from dataclasses import replace

import pytest

from tests.unit.watchdog.core.rig import leader, phase
from tests.unit.watchdog.core.support import grant_to, inc_of, release, sent
from tests.unit.watchdog.core.two_node.pair import pair_leader
from watchdog.child.resource_api import KEEPER, ResourceReport
from watchdog.core import events as ev
from watchdog.core.health.silent_keeper import UNKEPT_PROMISE
from watchdog.core.maintenance import PAUSE
from watchdog.core.messages import GONE_NO, Beacon, MaintenanceEntry
from watchdog.resources.postgresql.rules import payload
from watchdog.resources.postgresql.rules.payload import KeeperPayload
from watchdog.resources.postgresql.rules.server import PrimaryRecord
from watchdog.timing.instant import MS

PRIMARY = KeeperPayload(PrimaryRecord(1, 0xABC, 3, "a"), reached=99)
PAUSED = MaintenanceEntry(PAUSE, None, 5, "b", 60_000, 0, "root", "")


def acknowledge(rig):
    rig.hear("b", replace(grant_to(sent(rig.log, Beacon)[-1][1], "b"), two_node="manual"))


def leader_of_pair():
    """It has the deciding vote, so its lease does not depend on the peer."""
    rig = pair_leader("manual")
    acknowledge(rig)
    return rig


def report(rig, **fields):
    epoch = rig.node.election_view().epoch
    made = ResourceReport(payload=payload.write(PRIMARY), ready_epoch=epoch, **fields)
    rig.step(ev.ResourceReported(made))
    return rig


def measure(rig, promised_ms=0):
    now_ms = rig.now.boot_ns // MS
    return report(rig, measured_ms=now_ms, promised_until_ms=promised_ms and now_ms + promised_ms)


def published(rig):
    return payload.read(rig.node.hello().payload, "a")._replace(published=None)


def leads_after(rig, ms):
    rig.advance(ms)
    return phase(rig) == "escalated"


def test_the_position_is_outdated_from_five_seconds_after_a_measurement_until_the_next():
    rig = measure(leader())
    for _ in range(2):
        rig.advance(4999)
        assert published(rig) == PRIMARY
        rig.advance(1)
        assert published(rig) == PRIMARY._replace(is_reached_outdated=True)
        rig.advance(1234)
        assert published(rig).is_reached_outdated
        measure(rig)


def test_a_report_without_a_new_measurement_leaves_the_position_outdated():
    rig = leader()
    measured_ms = rig.now.boot_ns // MS
    measure(rig).advance(5000)
    assert published(report(rig, measured_ms=measured_ms)).is_reached_outdated


def test_the_position_of_a_synchronous_primary_needs_no_measurements():
    rig = report(leader(), measured_ms=0)
    rig.advance(10_000)
    assert published(rig) == PRIMARY


def test_the_leader_of_a_pair_resigns_after_eight_seconds_if_its_peer_is_unreachable():
    rig = measure(leader_of_pair(), promised_ms=60_000)
    rig.cut.add("b")
    assert leads_after(rig, 7999)
    assert not leads_after(rig, 500)
    assert rig.parts.last_end == ("a", UNKEPT_PROMISE)


@pytest.mark.parametrize("promised_ms", [0, 8000])
def test_the_leader_of_a_pair_stays_if_its_peer_relies_on_no_promise(promised_ms):
    rig = measure(leader_of_pair(), promised_ms)
    rig.cut.add("b")
    assert leads_after(rig, 12_000)


def test_the_leader_of_a_pair_stays_while_its_peer_learns_that_the_position_is_outdated():
    rig = measure(leader_of_pair(), promised_ms=60_000)
    assert leads_after(rig, 12_000)
    assert published(rig).is_reached_outdated


def test_the_leader_of_a_pair_resigns_if_only_the_datagrams_of_its_peer_arrive():
    rig = measure(leader_of_pair(), promised_ms=60_000)
    rig.cut.add("b")
    rig.step(ev.LinkClosed("b", inc_of("b"), "timed out"))
    for _ in range(79):
        acknowledge(rig)
        assert leads_after(rig, 100)
    assert rig.node.status()["stale"] == ["b"]
    acknowledge(rig)
    rig.advance(100)
    acknowledge(rig)
    assert not leads_after(rig, 1)
    assert rig.parts.last_end == ("a", UNKEPT_PROMISE)


def test_the_leader_of_a_pair_stays_if_its_peer_has_stopped():
    rig = measure(leader_of_pair(), promised_ms=60_000)
    rig.cut.add("b")
    rig.hear("b", replace(release("b", GONE_NO), gone=True))
    rig.step(ev.LinkClosed("b", inc_of("b"), "closed"))
    assert leads_after(rig, 12_000)


def test_the_leader_of_three_nodes_does_not_resign_for_an_unreachable_peer():
    rig = measure(leader(), promised_ms=60_000)
    rig.cut.add("b")
    assert leads_after(rig, 12_000)


@pytest.mark.parametrize(("ineligible", "stays"), [("cannot hold commits", False), ("", True)])
def test_a_pause_does_not_keep_a_primary_that_its_keeper_has_given_up(ineligible, stays):
    rig = measure(leader_of_pair(), promised_ms=60_000)
    rig.step(ev.MaintenanceLoaded((PAUSED,)))
    rig.step(ev.StandingReported(KEEPER, 0, "", elsewhere=ineligible))
    assert leads_after(rig, 1000)
    rig.cut.add("b")
    assert leads_after(rig, 3000) is stays
