"""A running node takes the settings of a reload."""

from dataclasses import replace
from typing import Any

from tests.unit.watchdog.core.rig import Rig, elected, leader, notes, phase, standby
from tests.unit.watchdog.core.support import sent, settings, unchanged
from watchdog.core import events as ev
from watchdog.core.effects import Effect
from watchdog.core.health.local import LIFECHECK_START_NS
from watchdog.core.messages import Hello
from watchdog.timing.instant import MS, SECOND


def reload(rig: Rig, **changes: Any) -> list[Effect]:
    """Reload a file that differs in these settings."""
    return rig.step(replace(unchanged(rig.parts.ctx.settings), **changes))


def test_peers_hear_of_other_digests_immediately() -> None:
    """HELLO is cached, and otherwise waits for its interval."""
    rig, digests = leader(), (("check", b"12345678"),)
    hellos = sent(reload(rig, config_digests=digests), Hello)
    assert {peer: hello.config_digests for peer, hello in hellos} == {"b": digests, "c": digests}


def test_priorities_count_by_name_and_add_no_member() -> None:
    """The file may have other nodes than the cluster."""
    rig = leader()
    reload(rig, priorities=(("a", 4), ("c", 9), ("d", 7)))
    peers = {name: peer.member.priority for name, peer in rig.parts.roster.peers.items()}
    assert (rig.parts.eligibility.priority, peers) == (4, {"b": 0, "c": 9})
    assert phase(rig) == "escalated"


def test_a_new_location_check_stops_a_standby_but_not_the_coordinator() -> None:
    """Before its first result nothing says that the VIP is in the wrong place."""
    leading, waiting = leader(), standby()
    for rig in (leading, waiting):
        reload(rig, follows_service=True)
        rig.advance(1000)
    assert phase(leading) == "escalated"
    assert waiting.node.status()["unfit"].startswith("not here")
    reload(waiting, follows_service=False)
    assert waiting.node.status()["unfit"] == ""


def test_a_first_lifecheck_has_time_to_start() -> None:
    """A short deadtime is meant for a lifecheck that runs."""
    rig = leader()
    reload(rig, on_loss_release=True, lifecheck_deadtime_ns=200 * MS)
    rig.advance(LIFECHECK_START_NS / MS)
    assert notes(rig, "unhealthy") == []
    rig.advance(300)
    assert notes(rig, "unhealthy")


def test_a_lifecheck_that_has_reported_is_not_missed() -> None:
    """It repeats an unchanged report only to the shell."""
    rig = leader()
    rig.step(ev.LifecheckReported("a", ev.Verdict.ALIVE, ""))
    reload(rig, on_loss_release=True, lifecheck_deadtime_ns=200 * MS)
    rig.advance(LIFECHECK_START_NS / MS + 300)
    assert notes(rig, "unhealthy") == []


def test_a_lost_lifecheck_counts_until_the_file_says_otherwise() -> None:
    """A reload alone makes no node healthy."""
    rig = standby(settings(on_loss_release=True, lifecheck_deadtime_ns=SECOND))
    reload(rig)
    assert notes(rig, "healthy") == []
    reload(rig, on_loss_release=False)
    assert notes(rig, "healthy") == [{}]


def test_the_first_service_stops_a_standby_until_its_runner_reports() -> None:
    """The coordinator stays."""
    leading, waiting = leader(), standby()
    for rig in (leading, waiting):
        reload(rig, has_services=True, preparation_ns=90 * SECOND)
        rig.advance(1000)
        assert rig.parts.ctx.settings.preparation_ns == 90 * SECOND
    assert phase(leading) == "escalated"
    assert waiting.node.status()["unfit"].startswith("not here")
    waiting.step(ev.StandingReported("keeper", 0, "", ""))
    assert waiting.node.status()["unfit"] == ""


def test_the_first_service_does_not_let_a_new_coordinator_skip_its_keeper() -> None:
    rig = Rig(settings(has_keeper=True, consent_wait_ns=5 * SECOND))
    rig.step(ev.StandingReported("keeper", 0, "", ""))
    reload(elected(rig), has_services=True)
    rig.advance(1000)
    assert phase(rig) == "elected"
    assert rig.parts.ctx.settings.has_two_managers
