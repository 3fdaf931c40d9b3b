"""What a node does about its own health."""

from typing import Any

import pytest

from tests.unit.watchdog.core.rig import (
    REACH_MS,
    VOTE_WAIT_MS,
    Rig,
    all_of,
    elected,
    leader,
    log_events,
    standby,
    state,
)
from tests.unit.watchdog.core.support import (
    BEACON_MS,
    PROMISE_MS,
    hello,
    members,
    sent,
    settings,
    tenure,
)
from watchdog.child import packets
from watchdog.child.resource_api import ResourceReport
from watchdog.conditions.alarms import AlarmName
from watchdog.core import effects as fx
from watchdog.core import events as ev
from watchdog.core.events import VipLinksChanged
from watchdog.core.health.eligibility import BACK_NS
from watchdog.core.health.local import (
    LINK_SETTLES_NS,
    LOST,
    OFFER_GAP_NS,
    VETO_SETTLES_NS,
)
from watchdog.core.messages import Beacon, Hello, Ready, Release, ResignRequest, Transfer
from watchdog.status.reasons import Reason, ReasonCode
from watchdog.timing.instant import MS, SECOND

DEAD = ev.Verdict.DEAD
ALIVE = ev.Verdict.ALIVE


def veto(rig: Rig, reason: str = "upstream: silent") -> list[fx.Effect]:
    """The ping targets of this node do not answer."""
    return rig.step(ev.StandingReported("lifecheck", 0, reason))


def phase(rig: Rig) -> str:
    """The phase of the tenure or candidacy, as in `status`."""
    return str(rig.node.status()["phase"])


# --- a sick coordinator


def test_an_unhealthy_coordinator_hands_over_to_the_best_node() -> None:
    """The request costs a round trip, and saves an election."""
    rig = leader()
    rig.said_by["c"] = {"priority": 9}
    rig.advance(BEACON_MS)
    effects = rig.step(ev.LifecheckReported("a", DEAD, "postgres: gone"))
    assert [peer for peer, _ in sent(effects, Transfer)] == ["c"]
    releases = [message for _, message in sent(effects, Release)]
    assert {message.successor for message in releases} == {"c"}
    assert {message.reason for message in releases} == {"unhealthy: postgres: gone"}


def test_an_unhealthy_coordinator_resigns_immediately_when_no_other_node_is_eligible() -> None:
    """The VIP must not stay where the service is dead."""
    rig = leader()
    rig.said_by = {name: {"eligible": False} for name in "bc"}
    rig.advance(2 * BEACON_MS)
    effects = rig.step(ev.LifecheckReported("a", DEAD, "x"))
    assert sent(effects, Transfer) == []
    assert {message.successor for _, message in sent(effects, Release)} == {None}


def test_an_unhealthy_coordinator_resigns_when_the_best_node_is_not_ready() -> None:
    """It asks one node only, not one after the other."""
    rig = leader()
    rig.unanswered.add(Transfer)
    rig.step(ev.LifecheckReported("a", DEAD, "x"))
    assert phase(rig) == "escalated"
    leadership = rig.parts.leadership
    assert leadership is not None
    effects = rig.hear("b", Ready(leadership.tenure, ok=False, reason="no hook"))
    assert sent(effects, Transfer) == []
    assert {message.successor for _, message in sent(effects, Release)} == {None}


def test_an_unhealthy_coordinator_waits_two_beacon_intervals_at_most() -> None:
    """A node that does not answer is no successor."""
    rig = leader()
    rig.unanswered.add(Transfer)
    rig.step(ev.LifecheckReported("a", DEAD, "x"))
    rig.advance(2 * BEACON_MS - 1)
    assert phase(rig) == "escalated"
    rig.advance(2)
    assert rig.parts.leadership is None


def test_an_unhealthy_coordinator_resigns_immediately_when_the_best_node_does_not_grant() -> None:
    """A node that does not answer beacons will not answer this request either."""
    rig = leader()
    rig.unanswered.add(Beacon)
    rig.advance(2 * BEACON_MS + 1)
    effects = rig.step(ev.LifecheckReported("a", DEAD, "x"))
    assert sent(effects, Transfer) == []
    assert rig.parts.leadership is None


def test_a_handover_under_way_is_waited_for_and_no_other_begun() -> None:
    """An operator may have ordered it just before."""
    rig = leader()
    rig.unanswered.add(Transfer)
    rig.step(ev.CommandReceived(1, ev.Command.SWITCHOVER, "c"))
    effects = rig.step(ev.LifecheckReported("a", DEAD, "x"))
    assert sent(effects, Transfer) == []
    effects = rig.advance(2 * BEACON_MS + 1)
    assert sent(effects, Transfer) == []
    assert rig.parts.leadership is None


def test_an_unhealthy_leader_that_is_not_on_yet_resigns_immediately() -> None:
    """There is nothing to hand over."""
    rig = Rig()
    rig.mute.add(packets.Escalate)
    for _ in range(300):
        if phase(rig) == "escalating":
            break
        rig.advance(10)
    assert phase(rig) == "escalating"
    effects = rig.step(ev.LifecheckReported("a", DEAD, "x"))
    assert sent(effects, Transfer) == []
    assert rig.parts.leadership is None


def test_a_change_of_health_is_logged_once() -> None:
    """Each change is one log line, and a repetition is none."""
    rig = standby()
    names: list[str] = []
    for verdict in (DEAD, DEAD, ALIVE, ALIVE):
        log_events = all_of(rig.step(ev.LifecheckReported("a", verdict, "x")), fx.LogEvent)
        names += [event.name for event in log_events]
    assert names == ["verdict", "unhealthy", "verdict", "healthy"]


def test_a_verdict_about_an_unknown_name_is_ignored() -> None:
    """The control socket checks names, and the core checks them again."""
    rig = standby()
    assert rig.step(ev.LifecheckReported("nobody", DEAD, "x")) == []


# --- other members


def test_a_restarted_member_is_not_reported_dead_by_an_operator_any_more() -> None:
    """The verdict was about its old process."""
    rig = standby()
    rig.step(ev.LifecheckReported("b", DEAD, "x", source=ev.INFORM))
    assert rig.parts.verdicts.dead == {"b"}
    rig.hear("b", hello("b"))
    assert rig.parts.verdicts.dead == {"b"}
    rig.hear("b", hello("b", life=2), life=2)
    assert rig.parts.verdicts.dead == set()


def test_a_lost_source_takes_its_verdicts_with_it() -> None:
    """They are UNKNOWN then, which never moves the VIP."""
    rig = standby()
    rig.step(ev.LifecheckReported("b", DEAD, "x", source="client 7"))
    rig.step(ev.LifecheckLost("client 7", "closed"))
    assert rig.parts.verdicts.dead == set()


def test_a_truncated_list_of_dead_verdicts_keeps_the_coordinator() -> None:
    """A HELLO has a limit, and the verdict about the coordinator matters most."""
    names = "abcdefghijklmnopqrstuvwxyz"
    rig = Rig(settings(members=members(names)))
    for name in names[1:]:
        rig.step(ev.LifecheckReported(name, DEAD, "x"))
    rig.hear("z", hello("z"))
    rig.parts.voter.give(tenure("z"), 1, rig.now)
    rig.advance(2 * BEACON_MS)
    said = [message for _, message in sent(rig.log, Hello)][-1]
    assert len(said.verdicts) == 16
    assert rig.parts.coordinator() is None or rig.parts.coordinator() in said.verdicts


# --- veto


def test_a_node_with_a_veto_leaves_leadership_to_another() -> None:
    """Only this node has lost its gateway, so clients can reach another one."""
    rig = leader()
    assert sent(veto(rig), Transfer) == []
    assert "upstream: silent" in rig.node.status()["unfit"]
    assert sent(rig.advance(VETO_SETTLES_NS / MS - 1), Transfer) == []
    effects = rig.advance(1)
    assert {message.successor for _, message in sent(effects, Release)} == {"b"}


def test_nodes_that_share_a_dead_gateway_do_not_pass_leadership_around() -> None:
    """They notice its loss and its return at different moments."""
    rig = leader()
    veto(rig)
    rig.advance(2500)
    rig.said_by = {name: {"vetoed": True} for name in "bc"}
    rig.advance(5000)
    rig.said_by = {}
    rig.advance(2500)
    veto(rig, "")
    rig.advance(5000)
    assert phase(rig) == "escalated"
    assert sent(rig.log, Release) == []


def test_a_veto_counts_for_nothing_while_all_have_one() -> None:
    """A gateway that is dead for all nodes only raises an alarm."""
    rig = leader()
    rig.said_by = {name: {"vetoed": True} for name in "bc"}
    rig.advance(2 * BEACON_MS)
    effects = veto(rig)
    assert phase(rig) == "escalated"
    assert AlarmName.TARGETS_SILENT in [alarm.name for alarm in all_of(effects, fx.Alarm)]
    veto(rig, "")
    assert AlarmName.TARGETS_SILENT not in rig.parts.out.alarms


def test_a_veto_begins_to_count_when_another_node_recovers() -> None:
    """The HELLO of that node shows it."""
    rig = leader()
    rig.said_by = {name: {"vetoed": True} for name in "bc"}
    rig.advance(2 * BEACON_MS)
    veto(rig)
    rig.said_by["c"] = {}
    rig.advance(BEACON_MS + 1)
    assert phase(rig) == "escalated"
    rig.advance(VETO_SETTLES_NS / MS)
    assert rig.parts.leadership is None


def test_a_node_with_a_veto_reports_it_and_still_votes() -> None:
    """So the cluster keeps its quorum."""
    rig = standby()
    effects = veto(rig)
    said = [message for _, message in sent(effects, Hello)]
    assert said
    assert all(h.vetoed and not h.eligible and h.unfit == "upstream: silent" for h in said)
    assert rig.node.status()["quorum"]["ok"]


# --- priority


def handicapped(**said: Any) -> Rig:
    """A coordinator with priority 3, beside b with 2 and c with 1."""
    rig = Rig(settings(members=members("abc", a={"priority": 3, "order": 9})))
    rig.said_by = {"b": {"priority": 2, **said}, "c": {"priority": 1}}
    rig.advance(3000)
    assert phase(rig) == "escalated"
    return rig


@pytest.mark.parametrize(("by", "moves"), [(1, False), (2, True)])
def test_a_lowered_priority_moves_leadership_to_a_node_with_a_higher_one(
    by: int, moves: bool
) -> None:
    """An equal priority is not enough."""
    rig = handicapped()
    rig.step(ev.StandingReported("lifecheck", by, ""))
    assert (rig.parts.leadership is None) is moves
    assert rig.node.status()["nodes"][0]["priority"] == 3 - by
    if moves:
        assert rig.parts.last_end == ("a", Reason(ReasonCode.PRIORITY_LOWERED, "priority lowered"))


def test_a_priority_never_falls_below_zero() -> None:
    """HELLO carries an unsigned number."""
    rig = handicapped()
    rig.step(ev.StandingReported("lifecheck", 100, ""))
    assert rig.parts.eligibility.priority == 0


def test_a_leader_with_a_lowered_priority_offers_a_handover_once_a_second() -> None:
    """A node that has refused is asked again later."""
    rig = handicapped()
    rig.unanswered.add(Transfer)
    rig.step(ev.StandingReported("lifecheck", 3, ""))
    effects = rig.advance(OFFER_GAP_NS / MS + BEACON_MS)
    assert [peer for peer, _ in sent(effects, Transfer)] == ["b"]


def test_an_unready_or_lower_priority_node_is_not_offered_leadership() -> None:
    """It must be eligible, and have a higher priority."""
    rig = handicapped(eligible=False)
    rig.unanswered.add(Transfer)
    effects = rig.step(ev.StandingReported("lifecheck", 2, ""))
    assert sent(effects, Transfer) == []


# --- what runs only where the VIP is


def on_epoch(rig: Rig) -> int:
    """The epoch in which this node is on."""
    return int(rig.node.status()["epoch"])


def test_a_dead_service_of_the_coordinator_causes_a_handover_and_a_penalty() -> None:
    """The fault may be on this node, so it waits before the next attempt, each time longer."""
    rig = leader()
    rig.step(packets.HookEnded(rig.parts.guardian._escalate_n, ok=True, detail=""))
    rig.step(ev.LifecheckReported("a", DEAD, "postgres: gone", epoch=on_epoch(rig)))
    assert rig.parts.leadership is None
    assert rig.parts.last_end == (
        "a",
        (ReasonCode.UNHEALTHY, "unhealthy: postgres: gone", "labelled"),
    )
    assert rig.parts.eligibility.is_healthy
    assert rig.node.status()["unfit_code"] is ReasonCode.ESCALATION_FAILED


def test_a_dead_service_does_not_count_against_a_standby_or_a_later_tenure() -> None:
    """The service is not meant to run there."""
    rig = leader()
    rig.step(packets.HookEnded(rig.parts.guardian._escalate_n, ok=True, detail=""))
    rig.step(ev.LifecheckReported("a", DEAD, "x", epoch=on_epoch(rig) - 1))
    assert phase(rig) == "escalated"
    rig = standby()
    rig.step(ev.LifecheckReported("a", DEAD, "x", epoch=7))
    assert rig.parts.eligibility.may_lead(rig.now)


def test_a_dead_service_does_not_count_before_the_hook_has_succeeded() -> None:
    """The hook starts the service."""
    rig = leader()
    rig.parts.leadership.is_armed = False  # type: ignore[union-attr]
    rig.step(ev.LifecheckReported("a", DEAD, "x", epoch=on_epoch(rig)))
    assert phase(rig) == "escalated"


# --- verdicts of a quorum


def test_a_coordinator_reported_dead_by_a_quorum_still_resigns() -> None:
    """The verdicts of the other nodes count as well."""
    rig = leader()
    leadership = rig.parts.leadership
    assert leadership is not None
    for peer in "bc":
        rig.hear(peer, ResignRequest(leadership.tenure.no, None, "called dead", by_verdict=True))
    assert rig.parts.leadership is None


def test_a_node_with_a_veto_ranks_behind_those_without() -> None:
    """Otherwise a successor could have the same reason to refuse."""
    rig = leader()
    rig.said_by = {"b": {"vetoed": True, "priority": 9}}
    rig.advance(2 * BEACON_MS)
    veto(rig)
    effects = rig.advance(VETO_SETTLES_NS / MS)
    assert [peer for peer, _ in sent(effects, Transfer)] == ["c"]
    assert rig.parts.eligibility.order(rig.now)[0] is False


# --- the interfaces of the VIPs

FINE = VipLinksChanged(0, is_missing=False, why="")
CUT = VipLinksChanged(1, is_missing=False, why="eth1 has no carrier (VIP vip1)")
SETTLES_MS = LINK_SETTLES_NS / MS


def said_by(effects: list[fx.Effect]) -> Hello:
    """The newest HELLO."""
    return [message for _, message in sent(effects, Hello)][-1]


def test_a_coordinator_whose_vip_interface_is_dead_hands_over() -> None:
    """Clients cannot reach the VIP there."""
    rig = leader()
    said = said_by(rig.step(CUT))
    assert (said.vips_down, said.vetoed, said.eligible, said.unfit) == (1, True, False, CUT.why)
    assert sent(rig.advance(SETTLES_MS - 1), Transfer) == []
    effects = rig.advance(BEACON_MS)
    assert {message.successor for _, message in sent(effects, Release)} == {"b"}
    assert rig.parts.last_end == ("a", Reason.of(ReasonCode.VIP_LINK_DOWN, CUT.why))
    assert rig.parts.out.alarms[AlarmName.VIP_LINK_DOWN] == CUT.why


def test_a_dead_vip_interface_of_a_standby_is_an_alarm_until_it_is_repaired() -> None:
    """It would matter at the next failover."""
    rig = standby()
    rig.step(CUT)
    assert AlarmName.VIP_LINK_DOWN not in rig.parts.out.alarms
    rig.advance(SETTLES_MS)
    assert rig.parts.out.alarms[AlarmName.VIP_LINK_DOWN] == CUT.why
    assert rig.node.status()["unfit"] == CUT.why
    rig.step(FINE)
    rig.advance(BACK_NS / MS)
    assert AlarmName.VIP_LINK_DOWN not in rig.parts.out.alarms
    assert rig.node.status()["unfit"] == ""


def test_a_bounce_of_the_interface_moves_nothing() -> None:
    """`ip link set eth1 down; ip link set eth1 up` is ordinary work."""
    rig = leader()
    for _ in range(3):
        rig.step(CUT)
        rig.advance(800)
        effects = rig.step(FINE)
        assert all_of(effects, packets.Reannounce)
        rig.advance(3000)
    assert phase(rig) == "escalated"
    assert sent(rig.log, Transfer) == []


def test_an_interface_that_flaps_without_end_loses_the_vip() -> None:
    """The VIP works better on a node with a stable link."""
    rig = leader()
    for _ in range(4):
        rig.step(CUT)
        rig.advance(500)
        rig.step(FINE)
        rig.advance(500)
    assert rig.parts.leadership is None


def test_a_switch_that_is_dead_for_all_nodes_moves_nothing() -> None:
    """The nodes notice its loss and its return up to two seconds apart."""
    rig = leader()
    rig.step(CUT)
    rig.advance(SETTLES_MS - 2 * BEACON_MS)
    rig.said_by = {name: {"vetoed": True, "vips_down": 1} for name in "bc"}
    rig.advance(10_000)
    assert rig.parts.eligibility.may_lead(rig.now)
    rig.said_by = {}
    rig.advance(SETTLES_MS - 2 * BEACON_MS)
    rig.step(FINE)
    rig.advance(10_000)
    assert phase(rig) == "escalated"
    assert sent(rig.log, Transfer) == []


def test_a_dead_vip_interface_weighs_more_than_silent_targets() -> None:
    """The gateway may be dead for all nodes, while one node has also lost its cable."""
    rig = leader()
    rig.said_by = {name: {"vetoed": True} for name in "bc"}
    veto(rig)
    rig.advance(5000)
    assert phase(rig) == "escalated"
    rig.step(CUT)
    rig.advance(SETTLES_MS + BEACON_MS)
    assert rig.parts.leadership is None


def test_a_leader_yields_to_a_node_with_fewer_dead_vip_interfaces() -> None:
    """One working VIP of two is worth a move."""
    rig = leader()
    rig.said_by = {name: {"vetoed": True, "vips_down": 1} for name in "bc"}
    rig.step(VipLinksChanged(2, is_missing=False, why="both"))
    rig.advance(SETTLES_MS + BEACON_MS)
    assert rig.parts.leadership is None


@pytest.mark.parametrize(("relayed", "moves"), [(("c",), True), ((), False)])
def test_a_coordinator_with_a_veto_yields_to_a_node_that_only_a_peer_reaches(
    relayed: tuple[str, ...], moves: bool
) -> None:
    """It cannot offer that node a handover, so it resigns without a successor."""
    rig = leader()
    rig.said_by["b"] = {"eligible": False, "startup": "over", "relayed": relayed}
    rig.said_by["c"] = {"startup": "over"}
    rig.advance(2 * BEACON_MS)
    rig.cut.add("c")
    rig.advance(2 * REACH_MS)
    veto(rig)
    rig.advance(VETO_SETTLES_NS / MS - 1)
    assert phase(rig) == "escalated"
    effects = rig.advance(2)
    assert (phase(rig) != "escalated") is moves
    assert sent(effects, Transfer) == []
    releases = {(message.successor, message.reason) for _, message in sent(effects, Release)}
    assert releases == ({(None, "unhealthy: upstream: silent")} if moves else set())


def test_a_coordinator_keeps_its_vip_while_no_other_node_is_ready() -> None:
    """Another node is better off but not ready. It is asked less often each time."""
    rig = leader()
    rig.ready_reason = "its hook is not executable"
    rig.step(CUT)
    effects = rig.advance(SETTLES_MS + 10_000)
    assert phase(rig) == "escalated"
    assert len(sent(effects, Transfer)) == 4
    rig.ready_reason = ""
    rig.advance(10_000)
    assert rig.parts.leadership is None


def test_a_missing_interface_makes_a_node_ineligible_even_if_no_other_is_better() -> None:
    """The guardian could not add the VIP, and every escalation would fail."""
    rig = standby()
    rig.said_by = {name: {"vetoed": True, "vips_down": 2} for name in "bc"}
    rig.advance(2 * BEACON_MS)
    rig.step(VipLinksChanged(1, is_missing=True, why="eth1 does not exist (VIP vip1)"))
    assert rig.node.status()["unfit_code"] is ReasonCode.VIP_LINK_DOWN
    rig.unanswered.clear()
    rig.advance(5000)
    assert log_events(rig, "stands") == []


def test_a_witness_has_no_vip_interface() -> None:
    """It never holds a VIP, so its machine need not have that interface."""
    rig = standby(settings(members=members("abc", a={"witness": True})))
    rig.step(VipLinksChanged(1, is_missing=True, why="eth1 does not exist (VIP vip1)"))
    rig.advance(5000)
    assert rig.parts.out.alarms == {}
    assert rig.node.status()["unfit_code"] is ReasonCode.WITNESS


# --- a service that other software moves


def elsewhere(rig: Rig, why: str | None) -> list[fx.Effect]:
    """Why the VIP belongs to another node; "": its service runs here."""
    return rig.step(ev.StandingReported("lifecheck", 0, "", elsewhere=why))


def test_a_coordinator_follows_its_service_and_stays_healthy() -> None:
    """The VIP moves to the node with the service, and no node counts as unhealthy."""
    rig = leader()
    effects = elsewhere(rig, "db: status 503")
    assert [peer for peer, _ in sent(effects, Transfer)] == ["b"]
    assert {message.reason for _, message in sent(effects, Release)} == {"not here: db: status 503"}
    (_, said) = sent(rig.log, Hello)[-1]
    assert (said.healthy, said.eligible, said.unfit) == (True, False, "not here: db: status 503")


def test_a_node_does_not_lead_before_it_knows_where_the_service_is() -> None:
    """After a start, the VIP must not come up while the service runs elsewhere."""
    rig = Rig(settings(follows_service=True))
    rig.advance(20_000)
    assert rig.node.status()["unfit_code"] is ReasonCode.ELSEWHERE
    elsewhere(rig, "")
    assert rig.node.status()["unfit"] == ""


def test_status_shows_on_which_nodes_the_service_is_elsewhere() -> None:
    """`status` uses this to tell a healthy cluster from an unhealthy one."""
    rig = leader()
    rig.said_by["c"] = {"eligible": False, "unfit": "not here: db: status 503"}
    rig.advance(2 * BEACON_MS)
    assert [row["elsewhere"] for row in rig.node.status()["nodes"]] == [False, False, True]


def test_a_winner_that_cannot_reach_its_clients_resigns_before_it_escalates() -> None:
    """Nothing is on yet, so the move interrupts nothing, and no escalation has failed."""
    rig = elected(Rig(settings(has_vip=True)), packets.ProbeVip)
    rig.step(CUT)
    assert rig.parts.leadership is None
    assert rig.parts.last_end == ("a", Reason.of(ReasonCode.VIP_LINK_DOWN, CUT.why))
    assert rig.node.status()["unfit"] == CUT.why


def test_a_lost_lifecheck_moves_nothing_unless_so_configured() -> None:
    """The default is on_loss = "ignore"."""
    rig = leader()
    rig.step(ev.LifecheckLost(ev.LIFECHECK, "closed"))
    rig.advance(60_000)
    assert rig.node.status()["phase"] == "escalated"


def test_a_lost_lifecheck_counts_as_unhealthy_after_its_deadtime_if_so_configured() -> None:
    """With on_loss = "release". A restart of the lifecheck within this time has no effect."""
    rig = leader(settings(on_loss_release=True, lifecheck_deadtime_ns=5 * SECOND))
    rig.step(ev.LifecheckReported("a", ALIVE, ""))
    rig.step(ev.LifecheckLost("client 3", "closed"))
    rig.advance(6000)
    rig.step(ev.LifecheckLost(ev.LIFECHECK, "closed"))
    rig.advance(2000)
    rig.step(ev.LifecheckLost(ev.LIFECHECK, "closed again"))
    rig.advance(2990)
    assert rig.node.status()["phase"] == "escalated"
    rig.advance(20)
    assert rig.parts.leadership is None
    assert rig.node.status()["unfit"] == LOST
    rig.step(ev.StandingReported(ev.LIFECHECK, 0, ""))
    rig.advance(1500)
    assert rig.node.status()["unfit"] == ""


def test_a_node_without_a_lifecheck_report_does_not_lead_if_so_configured() -> None:
    """The time counts from the start of the node."""
    rig = standby(settings(on_loss_release=True, lifecheck_deadtime_ns=2 * SECOND))
    assert rig.node.status()["unfit"] == LOST


# --- nodes of an earlier version


def test_every_node_reports_that_missing_heartbeats_mean_nothing() -> None:
    """This node sends none, and nodes of an earlier version would call it dead."""
    rig = leader()
    said = [message for _, message in sent(rig.log, Hello)]
    assert said
    assert all(hello.unwatched for hello in said)


# --- the keeper of a database server


def kept() -> Rig:
    """A node whose keeper has a server that takes writes."""
    rig = Rig(settings(has_keeper=True))
    rig.step(ev.StandingReported("keeper", 0, "", elsewhere=""))
    return rig


def test_the_vips_wait_until_the_keeper_is_ready() -> None:
    """It must first know that no other node has newer data."""
    rig = kept()
    rig.advance(PROMISE_MS + 100)
    assert (state(rig), phase(rig)) == ("COORDINATOR", "elected")
    epoch = rig.node.election_view().epoch
    rig.step(ev.ResourceReported(ResourceReport(ready_epoch=epoch - 1)))
    assert phase(rig) == "elected"
    rig.step(ev.ResourceReported(ResourceReport(ready_epoch=epoch)))
    assert phase(rig) == "escalated"


def test_a_coordinator_whose_keeper_is_not_ready_resigns() -> None:
    """Another node may have the data."""
    rig = kept()
    rig.advance(PROMISE_MS + 100 + VOTE_WAIT_MS)
    assert not all_of(rig.log, packets.Escalate)
    assert log_events(rig, "resigns")[0]["reason"] == "not_escalated"


def test_the_last_ready_epoch_counts_while_the_keeper_is_gone() -> None:
    """The death of a helper moves nothing."""
    rig = kept()
    rig.advance(PROMISE_MS + 100)
    rig.step(ev.ResourceReported(ResourceReport(ready_epoch=rig.node.election_view().epoch)))
    rig.step(ev.LifecheckLost("keeper", "gone"))
    rig.advance(10 * PROMISE_MS)
    assert phase(rig) == "escalated"


def test_a_node_whose_keeper_has_not_polled_yet_does_not_lead() -> None:
    """Its server may be a standby."""
    rig = Rig(settings(has_keeper=True))
    rig.advance(10 * PROMISE_MS)
    assert state(rig) == "STANDBY"


def test_a_node_may_wait_longer_while_its_server_becomes_the_primary() -> None:
    """A standby replays all WAL that it has before it takes writes."""
    rig = Rig(settings(has_keeper=True, ready_wait_ns=5 * SECOND))
    rig.step(ev.StandingReported("keeper", 0, "", elsewhere=""))
    rig.advance(PROMISE_MS + 100 + 4000)
    assert phase(rig) == "elected"
    rig.step(ev.ResourceReported(ResourceReport(ready_epoch=rig.node.election_view().epoch)))
    assert phase(rig) == "escalated"
