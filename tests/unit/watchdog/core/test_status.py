"""What `status` contains.

`status` explains why the configured two-node mode is not in effect.
"""

import json

import pytest

from tests.unit.watchdog.core.rig import REACH_MS, Rig, alarms, leader, standby
from tests.unit.watchdog.core.support import (
    TIMING,
    beacon,
    hello,
    inc_of,
    members,
    pre_vote,
    settings,
)
from tests.unit.watchdog.core.two_node.pair import Pair, pair_leader
from watchdog.child import packets
from watchdog.child.packets import Escalate
from watchdog.child.resource_api import KEEPER, RUNNER
from watchdog.conditions.alarms import AlarmName
from watchdog.core import events as ev
from watchdog.core.messages import Release, Tenure, Vote
from watchdog.core.resources import pieces
from watchdog.resources.postgresql.rules import payload
from watchdog.resources.postgresql.rules.choice import Candidate
from watchdog.resources.postgresql.rules.payload import DetachedState, KeeperPayload
from watchdog.resources.postgresql.rules.server import PrimaryRecord
from watchdog.status.external import AWAITED
from watchdog.status.reasons import ReasonCode
from watchdog.timing.instant import MS, Instant


@pytest.mark.parametrize(
    ("table", "advice"),
    [
        ("cluster", "b runs a release without two_node. Upgrade it"),
        ("cluster.options", 'two_node is "manual" here, but "off" on b'),
    ],
)
def test_an_older_peer_is_distinguished_from_one_with_another_file(table, advice) -> None:
    rig = Rig(settings(names="ab", two_node="manual"))
    rig.hear("b", hello("b", config_digests=((table, bytes(8)),)))
    assert advice in alarms(rig)[AlarmName.TWO_NODE_MISMATCH]


@pytest.mark.parametrize(
    ("listed", "reason"),
    [
        (members("abc"), "it needs exactly two voters, and the cluster has 3"),
        (members("ab", a={"weight": 2}), "one vote outweighs the other"),
        (members("ab", b={"witness": True}), "it needs two members that can lead"),
    ],
)
def test_the_status_explains_why_the_members_are_not_a_pair(listed, reason) -> None:
    status = Rig(settings(members=listed, two_node="manual")).node.status()["two_node"]
    assert status["mode"] == "off"
    assert status["reason"].startswith(reason)


def test_a_new_mode_is_reported_as_pending_while_the_peer_is_absent() -> None:
    pair = Pair("manual")
    pair.do("crash b; tick 1s; two-node off a; tick 100ms; expect-one-coordinator a")
    status = pair.node("a").status()["two_node"]
    assert (status["configured"], status["mode"]) == ("off", "manual")
    assert status["reason"] == "the configured mode takes effect when b is back and agrees"


def test_a_mode_is_reported_as_not_agreed_until_the_peer_has_it_too() -> None:
    rig = Rig(settings(names="ab", two_node="manual"))
    status = rig.node.status()["two_node"]
    assert (status["mode"], status["reason"]) == (
        "off",
        "this node has not agreed on it with b yet",
    )
    rig.said_by["b"] = {"two_node": "manual", "two_node_stored": True}
    rig.advance(3000)
    status = rig.node.status()["two_node"]
    assert (status["mode"], status["reason"]) == ("manual", "")


def node(rig: Rig, name: str) -> dict[str, object]:
    """The entry of one member."""
    (found,) = (n for n in rig.node.status()["nodes"] if n["name"] == name)
    return dict(found)


def test_status_is_plain_data_and_changes_nothing() -> None:
    """It is sent as JSON."""
    rig = leader()
    first = json.dumps(rig.node.status(), sort_keys=True)
    assert first == json.dumps(rig.node.status(), sort_keys=True)


def test_reading_the_status_does_not_change_an_election() -> None:
    """Otherwise a recording could not be replayed."""
    lives = []
    for is_asked in (False, True):
        rig = Rig(settings(failback=True))
        rig.late_ms, rig.is_asked = 4.0, is_asked
        for cut in ("", "bc", "b", "", "c", "bc", ""):
            rig.cut = set(cut)
            rig.advance(4000)
        lives.append(rig.log)
    assert lives[0] == lives[1]


def test_a_coordinator_reports_term_epoch_quorum_and_lease() -> None:
    """An operator looks at these first."""
    status = leader().node.status()
    assert (status["state"], status["phase"]) == ("COORDINATOR", "escalated")
    assert (status["term"], status["epoch"], status["coordinator"]) == (8, 8, "a")
    assert status["quorum"] == {"have": 3, "need": 2, "ok": True}
    assert 0 < status["lease_left_ms"] <= TIMING.soft_ns // MS
    assert status["escalated"] is True


def test_a_blank_node_reports_for_which_nodes_it_waits() -> None:
    """Until there is a leader."""
    rig = Rig(amnesiac=True)
    status = rig.node.status()
    assert status["memory"] == "amnesiac"
    assert status["waiting_for"] == ["b", "c"]
    assert status["unfit_code"] is ReasonCode.STATE_LOST
    assert status["sitout_left_ms"] == TIMING.promise_ns // MS
    assert status["phase"] == "leaderless"


def test_roles_are_coordinator_witness_and_member() -> None:
    rig = standby(settings(members=members("abc", c={"witness": True})))
    rig.hear("b", beacon("b"))
    assert [n["role"] for n in rig.node.status()["nodes"]] == ["member", "coordinator", "witness"]
    assert [n["role"] for n in leader().node.status()["nodes"]] == [
        "coordinator",
        "member",
        "member",
    ]


def test_the_status_shows_the_phase_of_the_election() -> None:
    """prevote, candidate, following or leaderless."""
    rig = standby()
    assert rig.node.status()["phase"] == "prevote"
    rig.unanswered.add(Vote)
    rig.parts.candidacy.stand(rig.now)
    assert rig.node.status()["phase"] == "candidate"
    rig = standby()
    rig.hear("b", beacon("b"))
    assert rig.node.status()["phase"] == "following"


def test_a_lost_member_has_a_reason_and_no_state() -> None:
    """Its last state may be wrong by now."""
    rig = standby()
    rig.cut.update("bc")
    rig.advance(1000)
    assert (node(rig, "b")["reachable"], node(rig, "b")["reason"]) == (False, "silent")
    assert node(rig, "b")["state"] is None
    rig.step(ev.LinkClosed("c", inc_of("c"), "reset"))
    lost = node(rig, "c")
    assert (lost["reason"], lost["last_heard_ms"], lost["healthy"]) == (
        "connection closed",
        None,
        None,
    )


def test_a_member_with_another_file_is_marked() -> None:
    """Each part of the file is compared. Parts that only one node knows are not."""
    rig = standby(settings(config_digests=(("timing", b"1"), ("vip", b"2"), ("mine", b"3"))))
    rig.hear("b", hello("b", config_digests=(("timing", b"9"), ("vip", b"2"), ("new", b"4"))))
    assert node(rig, "b")["config_differs"] == ["timing"]


def test_a_member_with_another_hook_is_marked_for_as_long_as_it_has_it() -> None:
    """A node of an earlier version does not report its hooks, and is not marked."""
    rig = standby(settings(config_digests=(("vip", b"2"),)))
    rig.step(ev.HooksSeen((("hook.escalation", b"1"),)))
    rig.hear("b", hello("b", config_digests=(("vip", b"2"), ("hook.escalation", b"9"))))
    rig.hear("c", hello("c", config_digests=(("vip", b"2"),)))
    assert node(rig, "b")["config_differs"] == ["hook.escalation"]
    assert node(rig, "c")["config_differs"] == []
    rig.step(ev.HooksSeen((("hook.escalation", b"9"),)))
    assert node(rig, "b")["config_differs"] == []


def test_trouble_of_the_own_uplink_is_named() -> None:
    """It is the reason why this node does not lead."""
    rig = standby()
    assert rig.node.status()["uplink"] == ""
    rig.step(ev.UplinkChanged(up=False, why="carrier lost"))
    rig.advance(TIMING.reach_ns / MS)
    assert rig.node.status()["uplink"] == "carrier lost"
    assert rig.node.status()["state"] == "IN_NW_TROUBLE"


def test_a_member_that_stopped_is_shown_as_stopped() -> None:
    rig = standby()
    gone = Release(Tenure("b", inc_of("b"), 2**64 - 1), 0, None, gone=True)
    rig.hear("b", gone)
    rig.cut.add("b")
    rig.advance(1000)
    assert node(rig, "b")["reason"] == "stopped"


def test_the_summary_agrees_with_the_status() -> None:
    """Subscribers get the whole status whenever the summary has changed."""
    rig = leader()
    (escalate,) = (effect for effect in rig.log if isinstance(effect, Escalate))
    rig.step(packets.HookEnded(escalate.n, ok=True, detail=""))
    summary, status = rig.node.summary(), rig.node.status()
    assert (summary.state, summary.coordinator) == (status["state"], status["coordinator"])
    assert (summary.has_quorum, summary.is_on) == (True, True)
    assert summary.armed_epoch == status["armed_epoch"] == status["epoch"] == 8
    assert summary.states == ("STANDBY", "STANDBY")
    rig.cut.add("b")
    rig.advance(1000)
    assert rig.node.summary() == summary._replace(states=(None, "STANDBY"))


def test_the_end_of_the_lease_advances_only_while_a_quorum_renews_it() -> None:
    rig = leader()
    first_ns = rig.node.lease_end_ns()
    rig.advance(1000)
    renewed_ns = rig.node.lease_end_ns()
    assert renewed_ns > first_ns
    rig.cut.update("bc")
    rig.advance(250)
    assert rig.node.lease_end_ns() == renewed_ns
    rig.advance(1000)
    assert rig.node.lease_end_ns() is None


def test_the_summary_shows_a_candidate() -> None:
    """Clients of pgpool know a state for it."""
    rig = standby()
    assert not rig.node.summary().is_candidate
    rig.unanswered.add(Vote)
    rig.parts.candidacy.stand(rig.now)
    assert rig.node.summary().is_candidate
    assert rig.node.summary().armed_epoch == 0


def test_the_status_is_computed_at_the_time_of_the_request() -> None:
    """Otherwise a lease would look up to an interval longer than it is."""
    rig = leader()
    left_ms = rig.node.status()["lease_left_ms"]
    later = Instant(rig.now.boot_ns + 50 * MS, rig.now.raw_ns + 50 * MS)
    assert left_ms - 51 <= rig.node.status(later)["lease_left_ms"] <= left_ms - 50


def test_another_coordinator_is_ready_when_its_hello_says_so() -> None:
    """Its last HELLO may be from before its election."""
    rig = standby()
    rig.hear("b", beacon("b"))
    seen = [rig.node.status()["coordinator_ready"]]
    for runs in (True, False):
        rig.hear("b", hello("b", state="COORDINATOR", hook_runs=runs))
        seen.append(rig.node.status()["coordinator_ready"])
    assert seen == [False, False, True]


def test_the_keeper_gets_the_payloads_of_reachable_members() -> None:
    """The old payload of a lost member must not count."""
    rig = standby()
    rig.hear("b", hello("b", payload="line 2", term=9))
    rig.cut.add("c")
    rig.advance(2 * REACH_MS)
    election_view = rig.node.election_view()
    assert (election_view.epoch, election_view.weight, election_view.need) == (0, 1, 2)
    assert [(other.node, other.weight) for other in election_view.others] == [("b", 1)]


def test_the_keeper_gets_the_epoch_until_the_leader_resigns() -> None:
    """Its readiness applies to one epoch."""
    rig = leader()
    assert rig.node.election_view()[:2] == (8, "a")
    rig.mute.add(packets.Deescalate)
    rig.step(ev.LifecheckReported("a", ev.Verdict.DEAD, "x"))
    rig.advance(100)
    assert rig.node.election_view().epoch == 0


def test_the_hardware_watchdog_is_armed_only_while_the_node_holds_the_vips() -> None:
    rig = Rig()
    assert rig.node.status()["watchdog"] == "off"
    rig.step(packets.Welcome(0, off_clean=True, watchdog=True))
    assert rig.node.status()["watchdog"] == "ready"
    rig.advance(3000)
    assert rig.node.status()["watchdog"] == "armed"


@pytest.mark.parametrize(
    ("event", "is_serving", "expected"),
    [
        (ev.Ticked(), False, "BACKUP"),
        (ev.Ticked(), True, "MASTER"),
        (ev.VipLinksChanged(1, is_missing=False, why="no carrier"), False, "FAULT"),
        (ev.LifecheckReported("a", ev.Verdict.DEAD, "refused"), False, "FAULT"),
        (ev.LifecheckReported("a", ev.Verdict.DEAD, "refused"), True, "MASTER"),
        (ev.CommandReceived(1, ev.Command.STOP), True, "STOP"),
    ],
)
def test_notify_scripts_get_the_state_in_the_terms_of_keepalived(
    event, is_serving, expected
) -> None:
    rig = standby()
    rig.step(event)
    assert rig.node.notify_state(is_serving=is_serving).state == packets.NotifyState[expected]


def test_a_coordinator_that_awaits_an_external_address_is_not_ready_for_its_peers() -> None:
    rig = standby()
    rig.hear("b", beacon())
    rig.hear("b", hello("b", state="COORDINATOR"))
    assert rig.node.status()["coordinator_ready"]
    rig.hear("b", hello("b", state="COORDINATOR", facts=((AWAITED, b"{}"),)))
    assert not rig.node.status()["coordinator_ready"]


def test_an_unhealthy_survivor_of_a_pair_reports_that_it_cannot_take_over() -> None:
    pair = Pair("gateway")
    pair.do("verdict b b dead; crash a; tick 2s")
    assert "not ready to take over" in pair.node("b").status()["two_node"]["waiting"]


def test_a_peer_is_stale_while_its_datagrams_outlast_its_connection() -> None:
    rig = standby()
    rig.cut.add("b")
    rig.step(ev.LinkClosed("b", inc_of("b"), "timed out"))
    for number in range(4):
        assert rig.node.status()["stale"] == []
        rig.advance(0.4 * REACH_MS)
        rig.hear("b", beacon(number=2 + number))
    assert rig.node.status()["stale"] == ["b"]
    rig.hear("b", hello("b"))
    assert rig.node.status()["stale"] == []


def lose_connection(rig: Rig, **fields) -> None:
    """Close the connection to b after a last HELLO with `fields`. Its datagrams still arrive."""
    rig.cut.add("b")
    rig.hear("b", hello("b", **fields))
    rig.step(ev.LinkClosed("b", inc_of("b"), "timed out"))
    rig.hear("b", pre_vote("b"))


def payload_of_b(rig: Rig, manager: str = KEEPER) -> str:
    (found,) = (x.payload for x in rig.node.election_view(manager).others if x.node == "b")
    return found


@pytest.mark.parametrize(
    ("manager", "is_witness", "term", "expected"),
    [
        (KEEPER, False, 7, ""),
        (KEEPER, False, 8, "state"),
        (RUNNER, False, 7, "state"),
        (RUNNER, True, 7, ""),
        (RUNNER, True, 8, "state"),
    ],
)
def test_a_disconnected_peers_report_from_before_the_election_counts_only_among_runners(
    manager, is_witness, term, expected
) -> None:
    """It may lack the latest record. A runner, unlike a witness, must answer a probe anyway."""
    rig = leader(settings(members=members("abc", b={"witness": is_witness})))
    report = {"term": term, "payload": "state", "runner_payload": pieces("state")}
    rig.hear("b", hello("b", witness=is_witness, **report))
    assert payload_of_b(rig, manager) == "state"
    lose_connection(rig, witness=is_witness, **report)
    assert payload_of_b(rig, manager) == expected


RECORD = PrimaryRecord(1, 0xABC, 3, "b")
PRIMARY = KeeperPayload(RECORD, DetachedState(1, Candidate("b", 0xABC, 3, 0)), reached=99)


@pytest.mark.parametrize(
    ("report", "is_pair", "is_outdated"),
    [(PRIMARY, False, True), (PRIMARY, True, False), (KeeperPayload(RECORD), False, False)],
    ids=["primary", "primary of a pair", "no primary"],
)
def test_the_wal_position_of_a_stale_primary_is_outdated_except_in_a_pair(
    report, is_pair, is_outdated
) -> None:
    """The primary still accepts writes, but its new positions do not arrive."""
    rig = pair_leader("manual") if is_pair else standby()
    text = payload.write(report)
    lose_connection(rig, payload=text, **rig.said_by.get("b", {}), term=8)
    for _ in range(3):
        assert payload_of_b(rig) == text
        rig.advance(0.4 * REACH_MS)
        rig.hear("b", pre_vote("b"))
    assert rig.node.status()["stale"] == ["b"]
    seen = payload.read(payload_of_b(rig), "b")
    assert (seen.reached, seen.is_reached_outdated) == (report.reached, is_outdated)
