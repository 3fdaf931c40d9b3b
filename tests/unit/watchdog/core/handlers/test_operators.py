"""What a node does with the commands of operators."""

import pytest

from tests.unit.watchdog.core.rig import (
    Rig,
    alarms,
    all_of,
    elected,
    leader,
    log_events,
    standby,
    state,
)
from tests.unit.watchdog.core.support import (
    BEACON_MS,
    WALL_MS,
    beacon,
    hello,
    members,
    sent,
    settings,
)
from watchdog.child import packets
from watchdog.child.resource_api import ResourceReport
from watchdog.core import effects as fx
from watchdog.core import events as ev
from watchdog.core.election.handover import REASON_MAX
from watchdog.core.election.leadership import LeadershipPhase
from watchdog.core.handlers.operators import (
    ANSWER_WAIT_NS,
    JUST_MOVED_NS,
    LATE_MAX_NS,
    REPLICATION_WAIT_NS,
    TRY_GAP_NS,
    WAITING_MAX,
)
from watchdog.core.maintenance import DRAIN, FOREVER_MS, PAUSE, SWITCHOVER
from watchdog.core.messages import (
    MaintenanceEntry,
    PreVote,
    Release,
    ResignReply,
    ResignRequest,
    Transfer,
    WorkRequest,
)
from watchdog.status.reasons import NO_REASON, ReasonCode
from watchdog.timing.instant import MS


def command(
    rig: Rig, kind: ev.Command, rid: int = 1, target: str | None = None, reason: str = ""
) -> list[fx.Effect]:
    """A command of an operator."""
    return rig.step(ev.CommandReceived(rid, kind, target, reason))


def replies(rig: Rig) -> list[tuple[int, bool, str]]:
    """All replies to operators so far."""
    return [(r.rid, r.ok, r.text) for r in all_of(rig.log, fx.CommandReply)]


def following() -> Rig:
    """A node that follows b."""
    rig = standby()
    rig.hear("b", beacon("b"))
    assert rig.node.status()["coordinator"] == "b"
    return rig


# --- switchover


def test_a_switchover_without_a_target_chooses_the_best_node() -> None:
    rig = leader()
    command(rig, ev.Command.SWITCHOVER)
    assert [peer for peer, _ in sent(rig.log, Transfer)] == ["b"]


def test_without_an_eligible_member_there_is_nothing_to_choose() -> None:
    rig = leader()
    rig.said_by = {name: {"eligible": False} for name in "bc"}
    rig.advance(BEACON_MS)
    command(rig, ev.Command.SWITCHOVER)
    assert replies(rig) == [
        (1, False, "no other member is eligible to lead (see `quorumdog status`)")
    ]


def test_a_second_switchover_waits_for_the_first() -> None:
    """The second is refused, and the first goes on."""
    rig = leader()
    rig.unanswered.add(Transfer)
    command(rig, ev.Command.SWITCHOVER, 1, "b")
    command(rig, ev.Command.SWITCHOVER, 2, "c")
    assert replies(rig) == [(2, False, "a handover to b is under way")]


def test_a_leader_that_resigns_hands_nothing_over() -> None:
    """Its tenure is ending already."""
    rig = leader()
    rig.mute.add(packets.Deescalate)
    rig.step(ev.LifecheckReported("a", ev.Verdict.DEAD, "x"))
    command(rig, ev.Command.SWITCHOVER, 2, "c")
    assert replies(rig) == [(2, False, "the coordinator is already handing over")]


def test_a_follower_forwards_a_switchover_and_relays_the_reply() -> None:
    """The operator gets exactly one reply."""
    rig = following()
    effects = command(rig, ev.Command.SWITCHOVER, 7, "a", "maintenance")
    asked = [(peer, r) for peer, r in sent(effects, ResignRequest)]
    assert asked == [
        ("b", ResignRequest(7, "a", "maintenance", by_verdict=False, reason_form="plain"))
    ]
    rig.hear("b", ResignReply(7, ok=True, reason="handing over to a"))
    rig.hear("b", ResignReply(7, ok=True, reason="handing over to a"))
    rig.advance(3000)
    assert replies(rig) == [(7, True, "handing over to a")]


def test_a_coordinator_that_does_not_answer_is_waited_for_two_seconds() -> None:
    """Every wait has a limit."""
    rig = following()
    command(rig, ev.Command.SWITCHOVER, 7, "a")
    rig.advance(ANSWER_WAIT_NS / MS - 1)
    assert replies(rig) == []
    rig.advance(1)
    rig.hear("b", ResignReply(7, ok=True, reason="late"))
    assert replies(rig) == [(7, False, "the coordinator did not answer")]


def test_without_a_coordinator_a_switchover_is_refused() -> None:
    rig = standby()
    command(rig, ev.Command.SWITCHOVER)
    assert replies(rig) == [
        (1, False, "no coordinator is known here; `quorumdog status` shows why, and what to do")
    ]


def test_a_switchover_to_the_coordinator_itself_is_refused() -> None:
    rig = following()
    command(rig, ev.Command.SWITCHOVER, 1, "b")
    assert replies(rig) == [(1, False, "b is the coordinator already")]


def test_the_number_of_waiting_switchovers_is_limited() -> None:
    """So a client cannot fill the memory."""
    rig = following()
    for rid in range(WAITING_MAX + 1):
        command(rig, ev.Command.SWITCHOVER, rid, "a")
    assert replies(rig) == [(WAITING_MAX, False, "too many commands wait for the coordinator")]


def test_a_reason_is_cut_to_the_length_that_a_message_can_hold() -> None:
    """An operator may paste a very long text."""
    rig = following()
    effects = command(rig, ev.Command.SWITCHOVER, 1, "a", "x" * 1000)
    ((_, request),) = sent(effects, ResignRequest)
    assert request.reason == "x" * REASON_MAX


def test_the_leader_answers_the_node_that_asked() -> None:
    """The answer has the `rid` of the request."""
    rig = leader()
    effects = rig.hear("c", ResignRequest(31, "b", "switchover", by_verdict=False))
    assert sent(effects, ResignReply) == [
        ("c", ResignReply(31, ok=True, reason="handing over to b"))
    ]
    assert replies(rig) == []


def test_a_follower_forwards_that_a_switchover_precedes_a_removal() -> None:
    effects = following().step(ev.CommandReceived(7, ev.Command.SWITCHOVER, is_for_removal=True))
    assert [r.reason_form for _, r in sent(effects, ResignRequest)] == ["removal"]


def test_the_leader_announces_that_its_own_switchover_precedes_a_removal() -> None:
    rig = leader()
    rig.step(ev.CommandReceived(7, ev.Command.SWITCHOVER, "b", "reworded", is_for_removal=True))
    rig.advance(BEACON_MS)
    assert {r.reason_form for _, r in sent(rig.log, Release)} == {"removal"}


@pytest.mark.parametrize(
    ("text", "form", "announced"),
    [
        ("reworded", "removal", "removal"),
        ("a leaves the cluster", "plain", "plain"),
        ("a leaves the cluster", "", "removal"),
        ("c leaves the cluster", "", "plain"),
        ("not here: x", "", "plain"),
        ("x", "newer", "plain"),
    ],
)
def test_the_leader_reads_a_forwarded_reason_only_if_it_has_no_form(text, form, announced) -> None:
    rig = leader()
    rig.hear("c", ResignRequest(31, "b", text, by_verdict=False, reason_form=form))
    rig.advance(BEACON_MS)
    assert {(r.reason, r.reason_form) for _, r in sent(rig.log, Release)} == {(text, announced)}


def test_a_node_that_does_not_lead_refuses_to_hand_over() -> None:
    """The node that asked did not know this yet."""
    rig = following()
    effects = rig.hear("c", ResignRequest(31, "a", "switchover", by_verdict=False))
    assert sent(effects, ResignReply) == [
        ("c", ResignReply(31, ok=False, reason="this node does not lead"))
    ]


# --- verdicts


def test_a_leader_resigns_when_a_quorum_requests_it() -> None:
    """RESIGN_REQ has come from voters of quorum weight."""
    rig = leader()
    leadership = rig.parts.leadership
    assert leadership is not None
    request = ResignRequest(leadership.tenure.no, None, "called dead", by_verdict=True)
    rig.hear("b", request)
    assert rig.node.status()["phase"] == "escalated"
    rig.hear("c", request)
    assert rig.parts.leadership is None
    assert rig.hear("c", request) == []


def test_a_request_for_an_older_tenure_is_stale() -> None:
    rig = leader()
    for peer in "bc":
        rig.hear(peer, ResignRequest(99, None, "called dead", by_verdict=True))
    assert rig.node.status()["phase"] == "escalated"


# --- form and stop


def test_form_in_a_new_pair_is_refused_with_the_command_that_works() -> None:
    rig = Rig(settings(names="ab", two_node="manual"), amnesiac=True)
    command(rig, ev.Command.FORM)
    ((_, is_done, text),) = replies(rig)
    assert not is_done
    assert "`quorumdog form --without b`" in text


def test_form_is_for_a_node_that_lost_its_state() -> None:
    """The command goes to the running node, once."""
    rig = Rig(amnesiac=True)
    rig.cut.add("c")
    rig.said_by["b"] = {"term": 0}
    rig.unanswered.update(set())
    command(rig, ev.Command.FORM)
    forms = "the cluster will form as soon as a quorum of its members has answered"
    assert replies(rig) == [(1, True, forms)]
    rig = standby()
    command(rig, ev.Command.FORM)
    ((_, is_done, text),) = replies(rig)
    assert not is_done
    assert text.startswith("this node has its state; nothing to form")


def test_a_follower_that_stops_releases_its_incarnation() -> None:
    """It sends a RELEASE of its whole incarnation, and exits with 0."""
    rig = following()
    effects = command(rig, ev.Command.STOP)
    assert [(peer, r.gone) for peer, r in sent(effects, Release)] == [("b", True), ("c", True)]
    assert all_of(effects, fx.Exit) == [fx.Exit(0, "stopped")]
    assert replies(rig) == [(1, True, "stopping")]


def test_stopping_twice_exits_once() -> None:
    """Both commands get a reply."""
    rig = following()
    command(rig, ev.Command.STOP, 1)
    command(rig, ev.Command.STOP, 2)
    rig.advance(1000)
    assert len(all_of(rig.log, fx.Exit)) == 1
    assert [rid for rid, _, _ in replies(rig)] == [1, 2]


def test_a_candidate_that_stops_releases_its_tenure() -> None:
    """So that its voters are free immediately."""
    rig = Rig()
    rig.mute.add(packets.OpenRound)
    rig.advance(2000)
    assert rig.node.status()["phase"] == "candidate"
    effects = command(rig, ev.Command.STOP)
    assert {r.gone for _, r in sent(effects, Release)} == {False, True}


def test_a_leader_that_stops_hands_over_first() -> None:
    """It resigns to the best node, says that it is gone, and exits."""
    rig = leader()
    effects = command(rig, ev.Command.STOP)
    named = [r.successor for _, r in sent(effects, Release)]
    assert named == ["b", "b", None, None]
    assert all_of(effects, fx.Exit) == [fx.Exit(0, "stopped")]


def test_a_leader_without_a_successor_just_leaves() -> None:
    """For example the last node of a cluster."""
    rig = leader()
    rig.said_by = {name: {"eligible": False} for name in "bc"}
    rig.advance(BEACON_MS)
    effects = command(rig, ev.Command.STOP)
    assert sent(effects, Transfer) == []
    assert len(all_of(effects, fx.Exit)) == 1


@pytest.mark.parametrize("how", ["refuses", "is silent"])
def test_a_leader_stops_even_if_its_successor_does_not_take_over(how: str) -> None:
    """The operator asked for a stop, not for a handover."""
    rig = leader()
    if how == "refuses":
        rig.ready_reason = "hook is missing"
    else:
        rig.unanswered.add(Transfer)
    rig.unanswered.add(PreVote)
    command(rig, ev.Command.STOP)
    rig.advance(2 * BEACON_MS)
    assert len(all_of(rig.log, fx.Exit)) == 1
    assert {r.gone for _, r in sent(rig.log, Release)} == {False, True}


def test_a_stop_answers_the_operator_who_waits_for_a_handover() -> None:
    """Every command gets exactly one reply."""
    rig = leader()
    rig.unanswered.add(Transfer)
    command(rig, ev.Command.SWITCHOVER, 1, "c")
    command(rig, ev.Command.STOP, 2)
    rig.advance(2 * BEACON_MS)
    assert sorted(rid for rid, _, _ in replies(rig)) == [1, 2]


def test_a_leader_that_is_resigning_deescalates_only_once() -> None:
    """The guardian is told only once to de-escalate."""
    rig = leader()
    rig.mute.add(packets.Deescalate)
    rig.step(ev.LifecheckReported("a", ev.Verdict.DEAD, "x"))
    start = len(rig.log)
    command(rig, ev.Command.STOP)
    assert all_of(rig.log[start:], packets.Deescalate) == []
    assert all_of(rig.log[start:], fx.Exit) == []
    assert state(rig) == "COORDINATOR"


def test_a_stop_without_confirmed_teardown_exits_with_1_and_sends_no_release() -> None:
    """It must not say that it is off."""
    rig = Rig(settings(), off_clean=False)
    rig.advance(100)
    effects = command(rig, ev.Command.STOP)
    assert all_of(effects, fx.Exit) == [fx.Exit(1, "stopped")]
    assert sent(effects, Release) == []


# --- planned work: an order is given out


def order(
    kind: str, node: str | None, for_ms: int = 60_000, stamp: int = WALL_MS
) -> MaintenanceEntry:
    """What an operator types on a."""
    return MaintenanceEntry(kind, node, stamp, "a", for_ms, 0, "root", "new disk")


def plan(rig: Rig, work: MaintenanceEntry, rid: int = 1) -> list[fx.Effect]:
    """A command is typed here. All peers learn it immediately and say so."""
    effects = rig.step(ev.CommandReceived(rid, ev.Command.PLAN, work=work))
    confirm(rig)
    return effects


def confirm(rig: Rig, names: str = "bc") -> None:
    """These peers have the commands of this node in their HELLO from now on."""
    for name in names:
        rig.said_by[name] = {**rig.said_by.get(name, {}), "work": rig.parts.maintenance.announced}
    rig.advance(BEACON_MS)


def answer(rig: Rig) -> tuple[bool, str]:
    """The last reply to an operator."""
    return replies(rig)[-1][1:]


def test_a_drained_standby_does_not_lead() -> None:
    """The operator is answered when all nodes know it."""
    rig = leader()
    rig.step(ev.CommandReceived(1, ev.Command.PLAN, work=order(DRAIN, "b")))
    assert replies(rig) == []
    confirm(rig, "b")
    assert replies(rig) == []
    confirm(rig, "c")
    assert replies(rig) == [(1, True, "b is drained for 1 min")]
    assert all_of(rig.log, fx.SaveMaintenance)[-1].work[0].node == "b"
    assert sent(rig.log, Transfer) == []


def test_a_node_that_does_not_confirm_is_named() -> None:
    """The order is valid all the same."""
    rig = leader()
    rig.step(ev.CommandReceived(1, ev.Command.PLAN, work=order(PAUSE, None)))
    confirm(rig, "b")
    rig.advance(REPLICATION_WAIT_NS / MS)
    assert answer(rig) == (True, "paused for 1 min; c did not confirm it yet")


def test_a_drained_coordinator_asks_until_another_node_is_ready() -> None:
    """The one that was not ready is asked last."""
    rig = leader()
    rig.ready_reason = "its hook is broken"
    plan(rig, order(DRAIN, "a"))
    assert answer(rig) == (True, "a is drained for 1 min; it hands over first")
    rig.advance(2.5 * TRY_GAP_NS / MS)
    assert [peer for peer, _ in sent(rig.log, Transfer)] == ["b", "c", "b"]
    assert rig.node.status()["phase"] == "escalated"
    rig.ready_reason = ""
    rig.advance(TRY_GAP_NS / MS)
    assert log_events(rig, "resigns")[-1]["reason"] == "drained by root: new disk"
    assert log_events(rig, "resigns")[-1]["successor"] == "c"
    rig.advance(5000)
    assert state(rig) == "STANDBY"


def test_a_drain_ends_a_tenure_that_has_not_escalated() -> None:
    """So there is nothing to hand over."""
    rig = elected(Rig(), packets.Escalate, packets.ProbeVip)
    rig.parts.leadership.phase = LeadershipPhase.ELECTED
    rig.hear("b", hello("b", work=(order(DRAIN, "a"),)))
    assert log_events(rig, "resigns")[-1]["successor"] == "none"


def test_a_drain_lets_a_running_escalation_finish_first() -> None:
    """It hands over as soon as the VIPs are up."""
    rig = elected(Rig(), packets.Escalate)
    assert rig.parts.leadership.phase is LeadershipPhase.ESCALATING
    rig.hear("b", hello("b", work=(order(DRAIN, "a"),)))
    assert log_events(rig, "resigns") == []


@pytest.mark.parametrize(
    ("work", "others", "text"),
    [
        (order(DRAIN, "a"), {"eligible": False, "unfit": "postgres"}, "is not eligible: postgres"),
        (order(DRAIN, "x"), {}, "no node is called x"),
        (order(PAUSE, None), {"work": None}, "b, c run an earlier version"),
        (order(DRAIN, "b"), {"work": None}, "upgrade it first"),
    ],
)
def test_an_impossible_command_is_refused(
    work: MaintenanceEntry, others: dict[str, object], text: str
) -> None:
    """At once, and nothing is stored."""
    rig = leader()
    rig.said_by = {name: dict(others) for name in "bc"}
    rig.advance(BEACON_MS)
    rig.step(ev.CommandReceived(1, ev.Command.PLAN, work=work))
    assert not answer(rig)[0]
    assert text in answer(rig)[1]
    assert rig.parts.maintenance.announced == ()


def test_one_older_node_is_enough_to_refuse_a_command() -> None:
    """It would move the VIP in a pause."""
    rig = leader()
    rig.said_by = {"c": {"work": None}}
    rig.advance(BEACON_MS)
    plan(rig, order(PAUSE, None))
    assert answer(rig)[1].startswith("c runs an earlier version")


def test_a_witness_is_not_drained() -> None:
    rig = leader(settings(members=members("abc", c={"witness": True})))
    plan(rig, order(DRAIN, "c"))
    assert answer(rig) == (False, "c is a witness, and never leads")


def test_an_unreachable_node_can_be_drained() -> None:
    """And the last node that could take over is named."""
    rig = leader()
    rig.cut = {"b"}
    rig.advance(3000)
    rig.step(ev.CommandReceived(1, ev.Command.PLAN, work=order(DRAIN, "b")))
    confirm(rig, "c")
    assert answer(rig)[1].endswith("it is not reachable, and learns this when it is back")
    rig.step(ev.CommandReceived(2, ev.Command.PLAN, work=order(DRAIN, "c")))
    confirm(rig, "c")
    assert answer(rig)[1].endswith("then no node is left that could take over from a")
    rig.step(ev.CommandReceived(3, ev.Command.PLAN, work=order(DRAIN, "a")))
    confirm(rig, "c")


def test_the_number_of_active_commands_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    """HELLO has room for only so many."""
    monkeypatch.setattr("watchdog.core.handlers.operators.WORK_MAX", 2)
    rig = leader()
    for name in "bc":
        rig.parts.maintenance.learn(order(DRAIN, name), rig.now)
    plan(rig, order(PAUSE, None))
    assert answer(rig)[1].startswith("there are 2 active commands")


def test_a_new_command_replaces_the_previous_one_and_names_its_author() -> None:
    """Of two operators at the same time, the second learns of the first."""
    rig = leader()
    plan(rig, order(PAUSE, None)._replace(by="eve", reason="new version"))
    plan(rig, order(PAUSE, None, 120_000))
    assert answer(rig) == (
        True,
        "paused for 2 min; this replaces the command by eve: new version",
    )


def test_a_cancellation_reports_what_was_cancelled() -> None:
    """If there is nothing to end, this is no error for a script."""
    rig = leader()
    for kind, node, nothing, named in (
        (DRAIN, "b", "b is not drained", "the drain of b"),
        (PAUSE, None, "the cluster is not paused", "the pause"),
        (SWITCHOVER, None, "no switchover is planned", "the planned switchover"),
    ):
        plan(rig, order(kind, node, 0))
        assert answer(rig) == (True, f"nothing to end: {nothing}")
        plan(rig, order(kind, node))
        plan(rig, order(kind, node, 0))
        assert answer(rig)[1] == f"{named} is cancelled; it was ordered by root: new disk"
    assert log_events(rig, "planned_work_over")[-1]["why"] == "ended by root on a"


def test_a_follower_forwards_a_maintenance_command() -> None:
    """The coordinator decides, and its answer is returned."""
    rig = following()
    rig.step(ev.CommandReceived(3, ev.Command.PLAN, work=order(PAUSE, None)))
    ((peer, request),) = sent(rig.log, WorkRequest)
    assert (peer, request.rid) == ("b", 3)
    rig.hear("b", ResignReply(3, True, "paused"))
    assert replies(rig) == [(3, True, "paused")]


def test_a_coordinator_of_an_earlier_version_is_not_asked() -> None:
    """It would close the connection."""
    rig = following()
    rig.said_by = {"b": {"work": None}}
    rig.advance(BEACON_MS)
    rig.hear("b", beacon("b", number=3))
    plan(rig, order(PAUSE, None))
    assert sent(rig.log, WorkRequest) == []
    assert answer(rig)[1].startswith("b runs an earlier version")


def test_a_cancellation_works_under_a_coordinator_of_an_earlier_version() -> None:
    """After a downgrade of the coordinator, a drained node would stay drained."""
    rig = following()
    rig.parts.maintenance.learn(order(DRAIN, "a"), rig.now)
    rig.said_by = {"b": {"work": None}}
    rig.advance(BEACON_MS)
    rig.hear("b", beacon("b", number=3))
    plan(rig, order(DRAIN, "a", 0))
    assert sent(rig.log, WorkRequest) == []
    assert answer(rig)[0]
    assert rig.parts.maintenance.drain is None


def test_the_number_of_waiting_commands_is_limited() -> None:
    """As for switchovers."""
    rig = following()
    for rid in range(WAITING_MAX + 1):
        rig.step(ev.CommandReceived(rid, ev.Command.PLAN, work=order(PAUSE, None)))
    assert answer(rig) == (False, "too many commands wait for the coordinator")


def test_without_a_coordinator_only_a_cancellation_is_accepted() -> None:
    """It may be what lets a node lead again."""
    rig = standby()
    rig.parts.maintenance.learn(order(DRAIN, "b"), rig.now)
    plan(rig, order(DRAIN, "a"))
    assert answer(rig) == (
        False,
        "no coordinator is known here; `quorumdog status` shows why, and what to do",
    )
    plan(rig, order(DRAIN, "b", 0))
    assert answer(rig)[0]
    assert rig.parts.maintenance.valid(rig.now) == []


def test_the_coordinator_replies_to_the_node_that_forwarded_the_command() -> None:
    """That node is the author."""
    rig = leader()
    rig.hear("b", WorkRequest(7, order(PAUSE, None)))
    confirm(rig)
    ((peer, reply),) = sent(rig.log, ResignReply)
    assert (peer, reply) == ("b", ResignReply(7, True, "paused for 1 min"))
    assert rig.parts.maintenance.announced[0].author == "b"


def test_a_node_that_does_not_lead_refuses_a_forwarded_command() -> None:
    """Leadership has moved meanwhile."""
    rig = standby()
    rig.hear("b", WorkRequest(7, order(PAUSE, None)))
    ((_, reply),) = sent(rig.log, ResignReply)
    assert reply == ResignReply(7, False, "this node does not lead")


def test_stored_commands_are_applied_and_not_logged_again() -> None:
    """The log of the process before has them."""
    rig = Rig()
    rig.step(ev.MaintenanceLoaded((order(DRAIN, "a", FOREVER_MS),)))
    rig.advance(4000)
    assert state(rig) == "STANDBY"
    assert rig.node.status()["unfit"] == "drained by root: new disk"
    assert rig.node.status()["planned_work"][0].for_ms >= FOREVER_MS
    assert log_events(rig, "planned_work") == []
    assert all_of(rig.log, fx.SaveMaintenance) == []


# --- planned work: a later switchover


def switched(rig: Rig) -> list[str]:
    """Who was asked to take over."""
    return [peer for peer, _ in sent(rig.log, Transfer)]


def test_a_planned_switchover_comes_at_its_time() -> None:
    """The reason of the move says so."""
    rig = leader()
    plan(rig, order(SWITCHOVER, "c", 5000))
    rig.advance(4000)
    assert switched(rig) == []
    rig.advance(1000)
    assert switched(rig) == ["c"]
    assert log_events(rig, "resigns")[-1]["reason"] == "planned switchover by root: new disk"


def test_a_node_that_is_the_target_or_does_not_lead_does_nothing() -> None:
    """Every node notices that the time has come."""
    for rig in (leader(), standby()):
        rig.parts.maintenance.learn(order(SWITCHOVER, "a", 1000), rig.now)
        rig.advance(3000)
        assert switched(rig) == []
        assert rig.parts.maintenance.valid(rig.now) == []


def test_a_new_coordinator_does_not_hand_leadership_back() -> None:
    """It leads because of this very switchover, and its clock is a little slower."""
    rig = leader()
    rig.parts.maintenance.learn(order(SWITCHOVER, None, 1000), rig.now)
    rig.advance(3000)
    assert switched(rig) == []
    rig.advance(JUST_MOVED_NS / MS)
    rig.parts.maintenance.learn(order(SWITCHOVER, None, 1000, WALL_MS + 1), rig.now)
    rig.advance(3000)
    assert switched(rig) == ["b"]


def test_a_planned_switchover_is_tried_for_a_minute() -> None:
    """Then there is an alarm with the reason."""
    rig = leader()
    rig.ready_reason = "its hook is broken"
    rig.parts.maintenance.learn(order(SWITCHOVER, "c", 1000), rig.now)
    rig.advance(LATE_MAX_NS / MS / 2)
    rig.said_by["c"] = {"eligible": False, "unfit": "postgres"}
    rig.advance(LATE_MAX_NS / MS)
    assert set(switched(rig)) == {"c"}
    assert "is not eligible: postgres" in alarms(rig)["SWITCHOVER_FAILED"]
    assert rig.node.status()["phase"] == "escalated"


def test_a_drain_is_not_kept_waiting_by_an_earlier_failure() -> None:
    """An operator has ordered it. If its own preparation fails, the next one waits as usual."""
    rig = leader(settings(has_keeper=False, preparation_ns=5000 * MS))
    rig.step(ev.PreparationReported(is_needed=True))
    rig.parts.preparation._paused_until_ns = rig.now.boot_ns + 10**13
    plan(rig, order(DRAIN, "a"))
    rig.advance(2000)
    assert len(log_events(rig, "prepares")) == 1
    assert rig.node.status()["phase"] == "escalated"
    rig.advance(20_000)
    assert "HANDOVER_FAILED" in alarms(rig)
    assert len(log_events(rig, "prepares")) == 1


# --- a pause


def test_during_a_pause_no_verdict_makes_a_coordinator_resign() -> None:
    """Neither its own checks nor voters that do not know of the pause yet."""
    rig = leader(settings(failback=True, members=members("abc", c={"priority": 5})))
    rig.said_by["c"] = {"priority": 5}
    plan(rig, order(PAUSE, None, 600_000))
    rig.step(ev.LifecheckReported("a", ev.Verdict.DEAD, "postgres"))
    leadership = rig.parts.leadership
    for peer in "bc":
        rig.hear(peer, ResignRequest(leadership.tenure.no, None, "called dead", by_verdict=True))
    rig.step(ev.StandingReported("lifecheck", 50, "silent", elsewhere="on b"))
    rig.advance(rig.settings.timing.failback_delay_ns / MS + 10_000)
    assert log_events(rig, "resigns") == []
    plan(rig, order(PAUSE, None, 0))
    assert log_events(rig, "resigns")[-1]["reason_code"] == ReasonCode.UNHEALTHY


def test_in_a_pause_a_node_with_a_failed_check_leads_if_no_better_one_can() -> None:
    """With a keeper it needs its server all the same."""
    for has_keeper, unfit in ((False, ""), (True, "not here: on b")):
        rig = standby(settings(has_keeper=has_keeper))
        rig.step(ev.ResourceReported(ResourceReport()))
        rig.parts.maintenance.learn(order(PAUSE, None), rig.now)
        rig.step(ev.StandingReported("keeper", 0, "", elsewhere="on b"))
        rig.said_by = {name: {"vetoed": True} for name in "bc"}
        rig.advance(BEACON_MS)
        assert (rig.parts.eligibility.ineligibility_reason(rig.now) or NO_REASON).text == unfit


def test_form_is_refused_in_a_new_pair_until_both_nodes_have_met() -> None:
    rig = Rig(settings(names="ab"), amnesiac=True)
    (reply,) = all_of(rig.step(ev.CommandReceived(1, ev.Command.FORM)), fx.CommandReply)
    assert not reply.ok
    assert "quorumdog form --without b" in reply.text
