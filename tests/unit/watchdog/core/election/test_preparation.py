"""A planned resignation waits until what runs on the node has stopped cleanly."""

from dataclasses import replace
from typing import Any

import pytest

from tests.unit.watchdog.core.rig import Rig, alarms, all_of, leader, notes, phase, standby
from tests.unit.watchdog.core.support import (
    BEACON_MS,
    PROMISE_MS,
    sent,
    settings,
    tenure,
    unchanged,
)
from watchdog.child import packets
from watchdog.core import effects as fx
from watchdog.core import events as ev
from watchdog.core.election.preparation import HANDOVER_FAILED, PAUSE_MIN_NS
from watchdog.core.events import PreparationReported
from watchdog.core.messages import Hello, MaintenanceEntry, Ready, Release, Transfer
from watchdog.timing.instant import MS, SECOND

HEIR = {"eligible": False, "heir": True, "unfit": "not here: a standby of a"}


def working(**given: Any) -> Rig:
    """A coordinator with work that must end in order; the others wait for that."""
    rig = leader(settings(**given))
    rig.step(PreparationReported(is_needed=True))
    rig.said_by = dict.fromkeys("bc", HEIR)
    rig.advance(2 * BEACON_MS)
    return rig


def ask(rig: Rig, target: str | None = "b") -> list[fx.Effect]:
    """An operator commands a switchover."""
    return rig.step(ev.CommandReceived(1, ev.Command.SWITCHOVER, target))


def report(rig: Rig, **said: Any) -> list[fx.Effect]:
    """The resource manager reports the end of the current preparation."""
    done = rig.node.cluster_view().preparation
    return rig.step(PreparationReported(is_needed=True, done=done, **said))


def successors(rig: Rig) -> set[tuple[str | None, int]]:
    """Successor and prepared epoch in every RELEASE of the tenure."""
    return {(r.successor, r.prepared) for _, r in sent(rig.log, Release) if r.was_on}


def test_the_node_remains_coordinator_until_its_workloads_have_stopped() -> None:
    """It keeps its VIPs and its lease, and the resource manager is given the successor."""
    rig = working()
    ask(rig)
    rig.advance(10 * PROMISE_MS)
    assert phase(rig) == "escalated"
    assert not all_of(rig.log, packets.Deescalate)
    council = rig.node.cluster_view()
    assert (council.preparation, council.successor, council.must) == (1, "b", False)


def test_the_node_resigns_once_the_successor_is_eligible() -> None:
    """The RELEASE names the epoch, so that the successor knows what it has."""
    rig = working()
    epoch = rig.node.cluster_view().epoch
    ask(rig)
    report(rig, successor="b")
    rig.advance(BEACON_MS)
    assert phase(rig) == "escalated", "b has not said yet that it is fit"
    rig.said_by["b"] = {"eligible": True}
    rig.advance(2 * BEACON_MS)
    assert successors(rig) == {("b", epoch)}


def test_the_resource_manager_chooses_the_successor_if_none_is_named() -> None:
    """It knows which node has everything."""
    rig = working()
    ask(rig, None)
    assert rig.node.cluster_view().successor == ""
    rig.said_by["c"] = {"eligible": True}
    rig.advance(2 * BEACON_MS)
    report(rig, successor="c")
    assert {name for name, _ in successors(rig)} == {"c"}


def test_a_failed_preparation_keeps_the_coordinator_and_raises_an_alarm() -> None:
    """The operator finds it in `status`."""
    rig = working()
    ask(rig)
    report(rig, failure="b lacks 12 MiB")
    assert phase(rig) == "escalated"
    assert rig.node.cluster_view().preparation == 0
    assert "the switchover was cancelled" in alarms(rig)[HANDOVER_FAILED]
    assert alarms(rig)[HANDOVER_FAILED].endswith("b lacks 12 MiB")
    ask(rig)
    assert HANDOVER_FAILED not in alarms(rig), "a new attempt ends the alarm"
    assert rig.node.cluster_view().preparation == 2


def test_the_alarm_ends_when_the_node_stops_being_the_coordinator() -> None:
    rig = working()
    ask(rig)
    report(rig, failure="b lacks 12 MiB")
    rig.step(ev.UplinkChanged(up=False, why="eth0 has no carrier"))
    rig.advance(2000)
    assert phase(rig) != "escalated"
    assert HANDOVER_FAILED not in alarms(rig)


def test_a_preparation_has_a_time_limit() -> None:
    """The resource manager may hang, or the successor may never be eligible."""
    rig = working(preparation_ns=5 * SECOND)
    ask(rig)
    report(rig, successor="b")
    rig.advance(4900)
    assert HANDOVER_FAILED not in alarms(rig)
    rig.advance(200)
    assert phase(rig) == "escalated"
    assert "not done within 5 s" in alarms(rig)[HANDOVER_FAILED]


def test_an_old_report_ends_no_later_preparation() -> None:
    """It is about the first attempt."""
    rig = working()
    ask(rig)
    report(rig, failure="b is slow")
    ask(rig)
    rig.said_by["b"] = {"eligible": True}
    rig.advance(2 * BEACON_MS)
    rig.step(PreparationReported(is_needed=True, done=1, successor="b"))
    assert (phase(rig), rig.node.cluster_view().preparation) == ("escalated", 2)


def test_a_lost_lease_waits_for_nothing() -> None:
    """The hard bound applies immediately, and nothing counts as prepared."""
    rig = working()
    ask(rig)
    rig.cut.update("bc")
    rig.advance(PROMISE_MS)
    assert notes(rig, "resigns")[0]["reason"].startswith("lease_lost")
    assert successors(rig) == {(None, 0)}
    assert rig.node.cluster_view().preparation == 0


def test_a_stopping_daemon_resigns_even_without_a_successor() -> None:
    """The resource manager still stops its workload cleanly."""
    rig = working()
    rig.said_by = {name: {"eligible": False} for name in "bc"}
    rig.advance(2 * BEACON_MS)
    rig.step(ev.CommandReceived(1, ev.Command.STOP))
    council = rig.node.cluster_view()
    assert (council.preparation, council.successor, council.must) == (1, "", True)
    assert not all_of(rig.log, fx.Exit)
    report(rig)
    assert [end.code for end in all_of(rig.log, fx.Exit)] == [0]


@pytest.mark.parametrize("is_late", [True, False])
def test_a_daemon_that_stops_does_not_stay_because_of_a_failure(is_late: bool) -> None:
    """The service manager would kill it."""
    rig = working(preparation_ns=5 * SECOND)
    rig.step(ev.CommandReceived(1, ev.Command.STOP))
    if is_late:
        rig.advance(5100)
    else:
        report(rig, failure="it hangs")
    assert successors(rig) == {(None, 0)}
    assert all_of(rig.log, fx.Exit)


def test_a_stop_during_a_switchover_uses_the_same_preparation() -> None:
    """It has begun already, but now the node leaves in any case."""
    rig = working()
    ask(rig)
    rig.step(ev.CommandReceived(2, ev.Command.STOP))
    council = rig.node.cluster_view()
    assert (council.preparation, council.successor, council.must) == (1, "b", True)


def test_a_check_that_makes_the_node_leave_waits_for_the_preparation() -> None:
    """The server is well, so nothing need be lost."""
    rig = working()
    rig.step(ev.LifecheckReported("a", ev.Verdict.DEAD, "web: down"))
    assert (phase(rig), rig.node.cluster_view().preparation) == ("escalated", 1)
    report(rig, failure="b lacks 12 MiB")
    rig.advance(PAUSE_MIN_NS / MS - 100)
    assert (phase(rig), rig.node.cluster_view().preparation) == ("escalated", 0)
    rig.advance(200)
    assert rig.node.cluster_view().preparation == 2


def test_a_second_switchover_is_refused_meanwhile() -> None:
    """The first one keeps its target."""
    rig = working()
    ask(rig)
    ask(rig, "c")
    last = all_of(rig.log, fx.CommandReply)[-1]
    assert (last.ok, last.text) == (False, "the coordinator is already handing over")
    assert rig.node.cluster_view().successor == "b"


def test_a_workload_that_dies_meanwhile_is_not_waited_for() -> None:
    """Nothing is left to stop cleanly, so the handover does not count as prepared."""
    rig = working()
    ask(rig)
    rig.step(PreparationReported(is_needed=False))
    assert successors(rig) == {(None, 0)}


def test_without_a_resource_manager_nothing_is_prepared() -> None:
    """A switchover keeps leadership here; a stop goes on immediately."""
    rig = working()
    rig.step(ev.LifecheckLost("keeper", "gone"))
    ask(rig)
    assert phase(rig) == "escalated"
    assert "its keeper does not answer" in alarms(rig)[HANDOVER_FAILED]
    rig.step(ev.CommandReceived(2, ev.Command.STOP))
    assert all_of(rig.log, fx.Exit)


def test_a_manager_that_dies_while_preparing_is_not_waited_for() -> None:
    """The next one does not know what was begun."""
    rig = working()
    ask(rig)
    rig.step(ev.LifecheckLost("keeper", "gone"))
    assert "its keeper has ended" in alarms(rig)[HANDOVER_FAILED]


# --- the successor


def waiting() -> Rig:
    """A standby whose keeper waits for the coordinator's preparation."""
    rig = standby(settings(has_keeper=True))
    rig.step(ev.StandingReported("keeper", 0, "", elsewhere="a standby of b"))
    rig.step(PreparationReported(is_heir=True))
    return rig


def test_a_standby_that_waits_for_the_preparation_is_ineligible_but_ready() -> None:
    """HELLO says so, and TRANSFER gets a READY."""
    rig = waiting()
    said = [hello for _, hello in sent(rig.log, Hello)][-1]
    assert (said.eligible, said.heir) == (False, True)
    answers = sent(rig.hear("b", Transfer(tenure("b"))), Ready)
    assert [answer.ok for _, answer in answers] == [True]


def test_a_standby_with_another_problem_cannot_be_a_successor() -> None:
    rig = waiting()
    rig.step(ev.StandingReported("lifecheck", 0, "", elsewhere="the service is elsewhere"))
    said = [hello for _, hello in sent(rig.log, Hello)][-1]
    assert (said.eligible, said.heir) == (False, False)


def test_the_successor_knows_what_was_prepared_for_it() -> None:
    """Its keeper need not ask the others then."""
    rig = waiting()
    ended = Release(tenure("b"), 8, "a", gone=False, was_on=True, prepared=8)
    rig.hear("b", ended)
    assert rig.node.cluster_view().inherited == 8


def pause(rig: Rig) -> None:
    """The node learns of a pause."""
    rig.step(
        ev.MaintenanceLoaded((MaintenanceEntry("pause", None, 1, "a", 60_000, 0, "root", ""),))
    )


def test_a_pause_ends_the_preparation_of_an_unhealthy_node() -> None:
    """The operator was told that no check moves the VIPs from now on."""
    rig = working()
    rig.step(ev.LifecheckReported("a", ev.Verdict.DEAD, "web"))
    assert rig.node.cluster_view().preparation == 1
    pause(rig)
    rig.advance(2 * BEACON_MS)
    assert (phase(rig), rig.node.cluster_view().preparation) == ("escalated", 0)


def test_a_pause_does_not_end_the_preparation_of_a_switchover() -> None:
    """An operator has ordered that, too."""
    rig = working()
    ask(rig)
    pause(rig)
    assert rig.node.cluster_view().preparation == 1


def test_a_reload_with_a_longer_limit_gives_a_pending_handover_more_time() -> None:
    rig = working(preparation_ns=SECOND)
    ask(rig)
    rig.step(replace(unchanged(rig.settings), preparation_ns=3 * SECOND))
    rig.advance(2999)
    assert HANDOVER_FAILED not in alarms(rig)
    rig.advance(1)
    assert alarms(rig)[HANDOVER_FAILED].endswith("not done within 3 s")
