"""The failover readiness: every node gives the same verdict, and a failover confirms it."""

from dataclasses import replace

import pytest

from tests.scenarios.story import Story
from tests.unit.watchdog.core.support import unchanged
from watchdog.child.packets import ReadyChecked, Warned
from watchdog.child.resource_api import KEEPER
from watchdog.core import events
from watchdog.core.failover import Workloads, assess, voting_quorum
from watchdog.status.failover import headline, main_problem
from watchdog.status.legacy import RESET_REMEDY
from watchdog.status.postgresql import ConfirmingMembers, NodeProblem

THREE = "nodes 3"
WITNESSED = "nodes 3; witness c"
FIVE = "nodes 5"
PAIR = "nodes 2; two-node manual"
NO_WORKLOADS = Workloads()


class SelfTestedCluster:
    """Scripted nodes, led by a, that have passed their self-test unless they are `old`."""

    def __init__(self, shape, old="") -> None:
        self.story = Story()
        self.do(shape)
        self.names = [*self.story.world.machines]
        self.do(f"start {' '.join(self.names)}; settle; expect-one-coordinator a")
        for name in self.names:
            if name not in old:
                self.finds(name)

    def do(self, commands) -> None:
        for command in filter(None, commands.split(";")):
            self.story.tell(command)

    def post(self, name, event) -> None:
        self.story.machine(name).post(event)
        self.do("tick 20ms")

    def finds(self, name, *codes) -> None:
        self.post(name, events.SelfTested(tuple((code, "why") for code in codes)))

    def status(self, name):
        return self.story.machine(name).node.status()

    def verdict(self, workloads=NO_WORKLOADS):
        """Return the verdict, which must be the same on all nodes that follow the coordinator."""
        running = [name for name in self.names if self.story.machine(name).node]
        following = [x for x in map(self.status, running) if x["coordinator"] == "a"]
        first, *others = [assess(status, workloads) for status in following]
        assert others == [first] * len(others)
        return first

    def line(self, workloads=NO_WORKLOADS) -> str:
        return headline(self.verdict(workloads))

    def cause(self, workloads=NO_WORKLOADS):
        """Return the state, with the node and the code of the main problem."""
        verdict = self.verdict(workloads)
        problem = main_problem(verdict)
        return verdict["state"], problem["node"], problem["code"]

    def successor(self):
        self.do("crash a; tick 6s")
        return next(iter(self.story.world.vip_holders()), None)

    def follow_postgresql(self) -> None:
        """Make every other node report a standby that follows a."""
        for name in self.names:
            why = "" if name == "a" else "PostgreSQL: a standby of a"
            self.post(name, events.StandingReported(KEEPER, 0, "", why, "postgresql"))
            self.post(name, events.PreparationReported(is_needed=not why, can_succeed=bool(why)))


NO_QUORUM = "unavailable: the other members have no quorum without a"


@pytest.mark.parametrize(
    ("shape", "fault", "line"),
    [
        (THREE, "", "ready (b, c)"),
        (WITNESSED, "", "ready (b)"),
        (THREE, "crash c", "NOT READY: c is not reachable"),
        (WITNESSED, "crash c", "NOT READY: c is not reachable"),
        (THREE, "cut b c", "NOT READY: b and c cannot reach each other"),
        (FIVE, "crash e", "ready (b, c, d)"),
        (FIVE, "crash e; cut b c", "ready (d)"),
        (FIVE, "crash e; crash d", "NOT READY: d is not reachable"),
        (FIVE, "cut b d; cut b e; cut c d; cut c e", "NOT READY: b and d cannot reach each other"),
        (THREE, "verdict b b dead", "ready (c)"),
        (WITNESSED, "verdict b b dead", "NOT READY: b is not eligible: "),
        (THREE, "veto b gateway", "ready (c)"),
        (THREE, "verdict a b dead", "ready (b, c)"),
        (THREE, "others-call b dead", "ready (c)"),
        (FIVE, "others-call b dead; others-call c dead", "ready (d, e)"),
        (WITNESSED, "vip-link b missing", "NOT READY: b cannot serve a VIP: "),
        (WITNESSED, "freeze-guardian b; tick 11s", "NOT READY: b cannot take over: the guardian"),
        (WITNESSED, "uplink c down", "NOT READY: c cannot vote: its cluster address"),
        (WITNESSED, "drain b 100s", "maintenance: b is drained"),
        (THREE, "drain b 100s", "ready (c)"),
        (THREE, "drain b 100s; tick 1s; crash b", "maintenance: b is drained"),
        (WITNESSED, "drain b 100s; tick 1s; crash c", "NOT READY: c is not reachable"),
        (WITNESSED, "pause 100s", "ready (b)"),
        (WITNESSED, "service a", "unavailable: the VIPs move only after their service has moved"),
        (WITNESSED, "service a; crash c", "NOT READY: c is not reachable"),
        ("nodes 1", "", "unavailable: a is the only member that can be coordinator"),
        ("nodes 2", "", NO_QUORUM),
        (PAIR, "crash b", "NOT READY: b is not reachable"),
        (PAIR, "verdict b b dead", "NOT READY: b is not eligible: "),
        (PAIR, "drain b 100s", "maintenance: b is drained"),
        ("nodes 2; tie-breaker a", "", NO_QUORUM),
        ("nodes 2; tie-breaker b; priority a 9", "", "ready (b)"),
    ],
)
def test_the_verdict_predicts_the_failover(shape, fault, line) -> None:
    cluster = SelfTestedCluster(shape)
    cluster.do(f"{fault}; tick 3s")
    verdict = cluster.verdict()
    assert headline(verdict).startswith(line)
    assert cluster.successor() == (verdict["candidates"] or [None])[0]


def test_the_standby_of_a_manual_pair_takes_over_by_the_command_that_it_prints() -> None:
    cluster = SelfTestedCluster(PAIR)
    assert cluster.cause() == ("manual", None, "operator_needed")
    assert cluster.verdict()["candidates"] == ["b"]
    assert "--without a` on b" in main_problem(cluster.verdict())["remedy"]
    assert [cluster.status(name)["two_node"]["deciding_vote"] for name in "ab"] == ["a", "a"]
    assert cluster.status("b")["two_node"]["takeover_command"] is None
    assert cluster.successor() is None
    assert cluster.status("b")["two_node"]["takeover_command"] == "quorumdog form --without a"
    cluster.do("leave-out b a; tick 8s; expect-one-coordinator b")
    assert not cluster.status("b")["two_node"]["waiting"]


@pytest.mark.parametrize(
    ("mode", "fault", "repair", "why"),
    [
        ("manual", "uplink b down", "uplink b up", "this node has no network"),
        ("gateway", "uplink b down", "", "this node has no network"),
        ("gateway", "gateway down", "", "no gateway answers"),
    ],
)
def test_an_isolated_node_offers_no_takeover_command(mode, fault, repair, why) -> None:
    cluster = SelfTestedCluster(f"nodes 2; vip; two-node {mode}")
    cluster.do(f"partition a | b; {fault}; tick 6s")
    pair = cluster.status("b")["two_node"]
    assert (pair["waiting"], pair["takeover_command"]) == (why, None)
    assert cluster.story.machine("b").node.election_view().isolated
    if repair:
        cluster.do(f"{repair}; tick 10s")
        assert cluster.status("b")["two_node"]["takeover_command"]
        assert not cluster.story.machine("b").node.election_view().isolated


@pytest.mark.parametrize("code", ["disk_failing", "disk_hung"])
def test_a_node_that_cannot_write_is_not_counted(code) -> None:
    cluster = SelfTestedCluster(WITNESSED)
    cluster.finds("c", code)
    assert cluster.verdict()["state"] == "not_ready"
    assert cluster.verdict()["problems"][0]["code"] == code
    assert cluster.status("c")["alarms"] == [["SELF_TEST_FAILED", "why"]]
    assert voting_quorum(cluster.status("b")) == {"have": 2, "need": 2, "ok": True}
    cluster.finds("c")
    assert cluster.verdict() == {
        "state": "ready",
        "candidates": ["b"],
        "successors": ["b"],
        "problems": [],
    }
    assert cluster.status("c")["alarms"] == []


@pytest.mark.parametrize("code", ["disk_slow", "disk_full", "of_a_later_version"])
def test_a_harmless_finding_is_named_but_blocks_nothing(code) -> None:
    cluster = SelfTestedCluster(WITNESSED)
    cluster.finds("b", code)
    (problem,) = cluster.verdict()["problems"]
    assert (problem["node"], problem["code"], problem["blocking"]) == ("b", code, False)
    assert cluster.line() == "ready (b)"


def test_the_disk_of_the_coordinator_does_not_matter() -> None:
    cluster = SelfTestedCluster(WITNESSED)
    cluster.finds("a", "disk_failing")
    assert cluster.line() == "ready (b)"


def test_a_survivor_that_reaches_only_a_node_without_a_vote_has_no_quorum() -> None:
    cluster = SelfTestedCluster(WITNESSED)
    cluster.do("uplink c down; tick 2s; crash a; tick 3s")
    assert voting_quorum(cluster.status("b")) == {"have": 1, "need": 2, "ok": False}
    assert headline(assess(cluster.status("b"), NO_WORKLOADS)) == "unknown: this node has no quorum"


def test_the_verdict_agrees_with_a_switchover_after_a_check_has_recovered() -> None:
    cluster = SelfTestedCluster(WITNESSED)
    cluster.do("verdict b b dead; tick 1s; verdict b b alive; tick 100ms; switchover b; tick 200ms")
    assert cluster.line() == "NOT READY: b is not eligible: healthy for less than a second"
    cluster.do("tick 800ms")
    assert cluster.line() == "ready (b)"
    cluster.do("switchover b; tick 1s; expect-one-coordinator b")


@pytest.mark.parametrize(
    ("old", "detail"), [("", "hook /up: is missing"), ("b", "alarm NOT_READY")]
)
def test_a_broken_hook_is_reported_also_by_an_old_peer(old, detail) -> None:
    cluster = SelfTestedCluster(WITNESSED, old)
    cluster.post("b", ReadyChecked(0, ok=False, reason="hook /up: is missing"))
    assert cluster.cause() == ("not_ready", "b", "cannot_escalate")
    assert cluster.line().endswith(f": {detail}")


def test_a_broken_link_is_found_if_only_one_of_its_ends_reports_it() -> None:
    cluster = SelfTestedCluster(THREE, old="c")
    assert cluster.line() == "ready (b, c)"
    cluster.do("cut b c; tick 2s")
    assert cluster.cause() == ("not_ready", None, "link_down")
    assert "b and c" in cluster.line()


def test_an_arp_cache_blocks_every_candidate_but_costs_no_vote() -> None:
    cluster = SelfTestedCluster(THREE)
    cluster.post("a", Warned("arp_cache", "a switch answers"))
    assert cluster.cause() == ("not_ready", "a", "arp_cache")
    assert "a VIP" in cluster.line(), "the alarm names no address"
    assert voting_quorum(cluster.status("b"))["have"] == 3


@pytest.mark.parametrize("vip", ["10.0.0.101", "fd00::101"])
def test_a_conflict_names_the_vip_and_the_machine_once(vip: str) -> None:
    cluster, mac = SelfTestedCluster(THREE), "02:00:00:00:00:cc"
    text = f"another machine answers for the VIP: {vip} is claimed by {mac} on eth0"
    cluster.post("a", Warned("vip_conflict", text))
    (problem,) = cluster.verdict()["problems"]
    assert problem["text"] == f"{vip} is also used by the machine with MAC address {mac}"


def test_a_dead_runner_loses_its_vote_only_with_fencing() -> None:
    cluster = SelfTestedCluster(THREE)
    cluster.finds("c", "runner_down")
    assert cluster.line() == "ready (b)"
    assert cluster.cause(Workloads(has_fence=True)) == ("not_ready", "c", "runner_down")


def test_a_failover_needs_the_keeper_of_the_witness() -> None:
    cluster = SelfTestedCluster(WITNESSED)
    cluster.finds("c", "keeper_down")
    assert cluster.cause() == ("not_ready", "c", "keeper_down")
    assert cluster.line().endswith(": why")
    assert voting_quorum(cluster.status("b"))["have"] == 3


def test_a_joint_member_list_needs_both_quorums() -> None:
    status = SelfTestedCluster(THREE).status("a")
    status["votes"].append({"a": 1, "b": 1})
    verdict = assess(status, NO_WORKLOADS)
    assert (verdict["state"], main_problem(verdict)["code"]) == ("unavailable", "no_quorum")
    assert headline(verdict).endswith("without a")


@pytest.mark.parametrize(
    ("node", "code", "confirming", "candidates"),
    [
        ("b", "login_refused", 0, "c"),
        ("b", "slot_missing", 0, "bc"),
        ("b", "keeper_down", 0, ""),
        ("a", "disk_full", 0, "bc"),
        ("a", "synchronous_blocks_failover", 0, ""),
        ("b", "server_down", 1, ""),
        ("b", "server_down", 2, "c"),
        ("b", "not_streaming", 1, "c"),
    ],
)
def test_postgresql_problems_count_by_their_effect(node, code, confirming, candidates) -> None:
    cluster = SelfTestedCluster(THREE)
    cluster.follow_postgresql()
    workloads = Workloads(promotes=True, confirming=ConfirmingMembers(confirming, ("b", "c")))
    assert cluster.line(workloads) == "ready (b, c)"
    problems = [NodeProblem(node, code, "cause", "remedy")]
    workloads = workloads._replace(postgresql=problems)
    if candidates:
        verdict = cluster.verdict(workloads)
        assert (verdict["state"], verdict["candidates"]) == ("ready", [*candidates])
    else:
        assert cluster.cause(workloads) == ("not_ready", node, f"postgresql_{code}")
        assert cluster.line(workloads).endswith(f"{node}: cause")


@pytest.mark.parametrize("code", ["not_streaming", "replication_login_failed"])
def test_a_candidate_needs_a_standby_to_confirm_its_commits(code) -> None:
    cluster = SelfTestedCluster(THREE)
    cluster.follow_postgresql()
    workloads = Workloads(promotes=True, confirming=ConfirmingMembers(1, ("b", "c"), awaited=1))
    assert cluster.line(workloads) == "ready (b, c)"
    problems = [NodeProblem("b", code, "cause", "remedy")]
    workloads = workloads._replace(postgresql=problems)
    assert cluster.cause(workloads) == ("not_ready", "b", f"postgresql_{code}")
    assert cluster.line(workloads).endswith(": cause")


@pytest.mark.parametrize("listed", [("b",), ()])
def test_too_few_synchronous_standbys_are_not_called_a_lack_of_quorum(listed) -> None:
    """The primary reports them only after a grace period."""
    cluster = SelfTestedCluster(WITNESSED)
    cluster.follow_postgresql()
    workloads = Workloads(promotes=True, confirming=ConfirmingMembers(1, listed, awaited=1))
    assert cluster.line(workloads).endswith("too few synchronous standbys, so commits would hang")


def test_a_failover_that_would_wait_for_a_removed_standby_is_not_ready() -> None:
    cluster = SelfTestedCluster(THREE)
    cluster.follow_postgresql()
    workloads = Workloads(promotes=True, confirming=ConfirmingMembers(1, (*"bcx",), awaited=1))
    assert cluster.line(workloads).startswith("NOT READY: a failover would wait for x, which was")


def test_a_standby_reports_a_second_reason_for_being_ineligible() -> None:
    """Otherwise a witness would conclude that another program promotes the server."""
    cluster = SelfTestedCluster(WITNESSED)
    cluster.follow_postgresql()
    cluster.do("verdict b b dead; tick 1s; verdict b b alive; tick 100ms")
    assert cluster.line() == "NOT READY: b is not eligible: healthy for less than a second"


@pytest.mark.parametrize(("work", "state"), [("", "not_ready"), ("pause 100s", "maintenance")])
def test_a_stopped_standby_is_expected_only_during_a_pause(work, state) -> None:
    cluster = SelfTestedCluster(WITNESSED)
    cluster.follow_postgresql()
    context = cluster.story.machine("b").node._parts.ctx
    object.__setattr__(
        context, "settings", replace(context.settings, ready_wait_ns=1, has_keeper=True)
    )
    cluster.do(f"{work}; tick 1s")
    cluster.post("b", events.PreparationReported())
    verdict = cluster.verdict()
    assert (verdict["state"], verdict["problems"][0]["code"]) == (state, "not_following")


def test_a_standby_that_lacks_a_service_of_the_coordinator_is_no_candidate() -> None:
    """An empty list alone means that its service runner is restarting."""
    status = SelfTestedCluster(THREE).status("a")
    workloads = Workloads(services={"a": ["app"], "b": ["app", "more"], "c": []})
    assert assess(status, workloads)["candidates"] == ["b", "c"]
    for row in status["nodes"]:
        row["digests"] = {"service": row["name"].encode()}
    verdict = assess(status, workloads)
    assert verdict["candidates"] == ["b"]
    found = [(x["node"], x["code"]) for x in verdict["problems"]]
    assert found == [("b", "config_differs"), ("c", "services_missing")]


def test_the_verdict_is_unknown_until_the_only_candidate_has_run_its_check() -> None:
    cluster = SelfTestedCluster(WITNESSED)
    given = cluster.story.machine("b").node._parts.ctx.settings
    cluster.post("b", replace(unchanged(given), follows_service=True))
    verdict = cluster.verdict()
    assert (verdict["state"], verdict["problems"][0]["code"]) == ("unknown", "starting")
    cluster.post("b", events.StandingReported(events.LIFECHECK, 0, "", elsewhere=""))
    assert cluster.line() == "ready (b)"


def test_a_node_that_is_not_ready_still_takes_over_as_a_last_resort() -> None:
    cluster = SelfTestedCluster(WITNESSED)
    cluster.do("veto b gateway; tick 3s")
    assert cluster.cause() == ("not_ready", "b", "last_resort")
    assert cluster.line().endswith(": gateway")
    assert cluster.successor() == "b"


@pytest.mark.parametrize("veto", ["", "veto b banned"])
def test_a_failed_service_blocks_a_candidate_and_its_remedy_is_given_once(veto) -> None:
    cluster = SelfTestedCluster(WITNESSED)
    cluster.post("b", events.AlarmReported("SERVICE_FAILED", f"fs has failed here{RESET_REMEDY}fs"))
    cluster.do(f"{veto}; tick 20ms")
    assert cluster.line() == "NOT READY: fs has failed on b"


def test_an_arp_cache_that_a_standby_has_seen_blocks_nothing() -> None:
    cluster = SelfTestedCluster(THREE)
    cluster.post("b", Warned("arp_cache", "a switch answers"))
    (problem,) = cluster.verdict()["problems"]
    assert (problem["code"], problem["blocking"]) == ("arp_cache", False)
    assert cluster.line() == "ready (b, c)"


def test_a_coordinator_that_stays_although_a_quorum_calls_it_dead_is_an_outage() -> None:
    cluster = SelfTestedCluster(THREE)
    cluster.do("others-call b dead; others-call c dead; others-call a dead; tick 1s")
    assert [x["node"] for x in cluster.verdict()["problems"] if x["severity"] == "outage"] == ["a"]


def test_a_failed_coordinator_that_cannot_hand_over_is_not_ready() -> None:
    cluster = SelfTestedCluster(THREE)
    cluster.do("check a up; serve a; verdict a a dead; tick 1s; worked a b lag; tick 1s")
    assert cluster.cause() == ("not_ready", "a", "handover_failed")
