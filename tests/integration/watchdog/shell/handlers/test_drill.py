"""Drills and the record of who has served, on three nodes whose election is scripted."""

import asyncio
import selectors
from functools import partial
from types import SimpleNamespace

import pytest

from ipc.messages import Drill, bad, ok
from tests.unit.watchdog.shell import samples
from watchdog.core.events import FactReported
from watchdog.core.readiness import drill as rules
from watchdog.core.readiness.evidence import Evidence, Workloads
from watchdog.shell.handlers.drill import ClusterAccess, DrillHandler
from watchdog.shell.monitors.serving import ServingMonitor
from watchdog.status import facts
from watchdog.status.drill import SERVED, ServedFact
from watchdog.status.parse import normalize

pytestmark = pytest.mark.slow
NAMES = "abc"


class JumpingClock(selectors.SelectSelector):
    """Skips every wait, because these tests span minutes and no task waits for I/O."""

    now_s = 0.0

    def select(self, timeout=None):
        self.now_s += timeout
        return []

    def new_loop(self):
        loop = asyncio.SelectorEventLoop(self)
        loop.time = lambda: self.now_s
        return loop


class Cluster:
    """`after[name]` has a delay and what happens that long after `name` has taken over."""

    def __init__(self, folder) -> None:
        self.leaders, self.move, self.after = ["a"], None, {}
        self.problems, self.work, self.drained, self.refuses = [], [], "", ""
        self.failures = dict.fromkeys(NAMES, 0)
        self.facts = {name: {} for name in NAMES}
        self.on_retest, self.retested, self.retest_s = {}, [], 10
        self.monitors, self.handlers = {}, {}
        for name in NAMES:
            (folder / name).mkdir()
            inbox = SimpleNamespace(put_local=partial(self._publish, name))
            plan = samples.plan(name=name, data_dir=str(folder / name))
            self.monitors[name] = ServingMonitor(
                lambda plan=plan: plan,
                inbox,
                self.core,
                self.status,
                partial(asyncio.sleep, 0),
                partial(self._retest, name),
            )
            # Like a witness, the node that runs the drill does not see the services.
            access = ClusterAccess(
                inbox, self.core, lambda: self.status() | {"services": None}, lambda: None
            )
            self.handlers[name] = DrillHandler(access, SimpleNamespace(info=lambda *_, **__: None))

    def _publish(self, name, event) -> None:
        if isinstance(event, FactReported):
            self.facts[name][event.topic] = event.value
            for monitor in self.monitors.values():
                monitor.observe(event)

    async def _retest(self, name):
        self.retested.append(name)
        await asyncio.sleep(self.retest_s if name in self.on_retest else 0)
        return {"is_complete": True} | (self.on_retest.get(name, dict)() or {})

    def core(self):
        rows = [{"name": name, "reachable": True, "facts": self.facts[name]} for name in NAMES]
        return {"coordinator": self.leaders[-1], "nodes": rows}

    def status(self):
        body, others = self.core(), [name for name in NAMES if name != self.leaders[-1]]
        for row in body["nodes"]:
            row |= {"role": "member", "eligible": True, "drained": row["name"] in self.drained}
        counts = {name: {"fail_count": count} for name, count in self.failures.items()}
        body |= {"quorum": {"ok": True}, "term": len(self.leaders), "last_move": self.move}
        body |= {"planned_work": self.work, "services": {"list": [{"name": "x", "nodes": counts}]}}
        return normalize(body | {"failover": {"successors": others, "problems": self.problems}})

    def elect(self, name, code, reason="") -> None:
        self.move = {"from": self.leaders[-1], "to": name, "reason": reason, "reason_code": code}
        self.leaders.append(name)
        if name in self.after:
            asyncio.get_running_loop().call_later(*self.after.pop(name))

    async def hand_over(self, name, reason):
        if name in self.refuses:
            return bad("its replica is behind")
        self.elect(name, "switchover", reason)
        return ok()

    def block(self, name, code) -> None:
        self.problems.append({"node": name, "code": code, "text": code, "blocks_switchover": True})

    def crash_service(self) -> None:
        self.failures[self.leaders[-1]] += 1

    async def drill(self, at="c", poll_s=1, cancel_on="", denies=None):
        ask = partial(self.handlers[at].ask, self.hand_over)
        report = ask(Drill(has_test=denies is not None)).body
        while report["result"] == "running":
            await asyncio.sleep(poll_s)
            leader = self.leaders[-1]
            test = {"test": report["test"], "test_error": "was denied" * (leader == denies)}
            report = ask(Drill(id=report["id"], cancel=leader == cancel_on, **test)).body
        return report

    def run(self, *stories):
        async def main():
            async with asyncio.TaskGroup() as group:
                parts = (*self.monitors.values(), *self.handlers.values())
                tasks = [group.create_task(part.run()) for part in parts]
                await asyncio.sleep(1)
                results = await asyncio.gather(*stories)
                for task in tasks:
                    task.cancel()
            return results

        with asyncio.Runner(loop_factory=JumpingClock().new_loop) as runner:
            return runner.run(main())

    def outcome(self, **options):
        """Return the result of a drill, all coordinators, and the nodes marked as failed."""
        (self.report,) = self.run(self.drill(**options))
        records = {name: facts.read(self.facts[name], SERVED, ServedFact) for name in NAMES}
        failed = [name for name, record in records.items() if record and record["failure"]]
        return self.report["result"], "".join(self.leaders), "".join(failed)


@pytest.fixture
def cluster(tmp_path):
    return Cluster(tmp_path)


def test_each_standby_serves_in_turn_and_all_nodes_know_it(cluster) -> None:
    assert cluster.outcome() == ("passed", "abca", "")
    assert all({"b", "c"} <= monitor.times().keys() for monitor in cluster.monitors.values())


@pytest.mark.parametrize(("name", "route"), [("b", "aba"), ("c", "abca"), ("a", "abcab")])
def test_a_service_that_dies_after_its_start_moves_to_a_working_node(cluster, name, route) -> None:
    cluster.after[name] = 8, cluster.crash_service
    assert cluster.outcome() == ("failed", route, name)
    assert cluster.report["serving"] is True
    assert cluster.monitors["c"].times().keys() == set(route) - {name}


@pytest.mark.parametrize(
    ("to", "code", "outcome"),
    [
        ("c", "unhealthy", ("failed", "abca", "b")),
        ("a", "hook_failed", ("failed", "aba", "b")),
        ("a", "failback", ("passed", "abaca", "")),
        ("c", "switchover", ("interrupted", "abc", "")),
    ],
)
def test_only_an_unplanned_move_counts_against_a_node(cluster, to, code, outcome) -> None:
    cluster.after["b"] = 3, partial(cluster.elect, to, code)
    assert cluster.outcome() == outcome


@pytest.mark.parametrize("options", [{"cancel_on": "b"}, {"poll_s": 20}])
def test_a_cancelled_or_abandoned_drill_returns_and_blames_nobody(cluster, options) -> None:
    assert cluster.outcome(**options) == ("interrupted", "aba", "")


def test_a_drained_node_is_skipped_and_an_older_one_is_tested_with_a_caveat(cluster) -> None:
    cluster.drained = "c"
    del cluster.monitors["b"]
    assert cluster.outcome() == ("passed", "aba", "")
    assert "c, which is drained" in cluster.report["not_verified"]
    assert "b, which runs an earlier version" in str(cluster.report["not_verified"])


@pytest.mark.parametrize("kind", ["pause", "switchover", "drain"])
def test_planned_work_prevents_a_drill(cluster, kind) -> None:
    cluster.work = [{"kind": kind, "node": "a", "left_s": 60}]
    assert cluster.outcome() == ("refused", "a", "")


@pytest.mark.parametrize(("code", "result"), [("disk_hung", "refused"), ("drill_failed", "passed")])
def test_only_a_known_fault_prevents_another_attempt(cluster, code, result) -> None:
    cluster.block("c", code)
    assert cluster.outcome()[0] == result


def test_a_drill_waits_for_the_replica_before_it_returns_the_service(cluster) -> None:
    cluster.after["b"] = 0, partial(cluster.block, "a", "not_following")
    cluster.after["c"] = 20, cluster.problems.clear
    assert cluster.outcome() == ("passed", "abca", "")
    assert "waiting up to 120 s for a: not_following" in cluster.report["progress"]


def test_a_refused_switch_back_is_reported_and_never_forced(cluster) -> None:
    cluster.after["b"], cluster.refuses = (1, cluster.crash_service), "ac"
    assert cluster.outcome() == ("failed", "ab", "b")
    assert cluster.report["serving"] is False


def test_a_failed_node_is_cleared_once_it_has_served_without_an_outage(cluster) -> None:
    async def story():
        await cluster.drill()
        cluster.elect("b", "silent")
        for problems in ([{"severity": "outage"}], []):
            cluster.problems = problems
            await asyncio.sleep(40)
            record = facts.read(cluster.facts["b"], SERVED, ServedFact)
            assert bool(record["failure"]) == ("b" not in record["times"]) == bool(problems)

    cluster.after["b"] = 1, cluster.crash_service
    cluster.run(story())


def test_status_keeps_the_remedy_of_a_failed_drill_without_advising_another_move(cluster) -> None:
    outage = {"severity": "outage", "remedy": "reworded", "repair": "check the cable"}
    cluster.after["b"] = 1, partial(cluster.problems.append, outage)
    cluster.after["a"] = 0, cluster.problems.clear
    assert cluster.outcome() == ("failed", "aba", "b")
    assert cluster.report["failure"] == {"node": "b", "text": "", "remedy": "check the cable"}
    core = cluster.core()
    (problem,) = rules.problems(Evidence(core, core["nodes"], Workloads()))
    assert str(problem.remedy) == "check the cable; then run `quorumdog drill b`"


def test_status_does_not_refer_to_itself_for_a_node_that_never_got_ready(cluster) -> None:
    status = cluster.status
    cluster.status = lambda: status() | {"coordinator_ready": cluster.leaders[-1] != "b"}
    assert cluster.outcome() == ("failed", "aba", "b")
    assert "`quorumdog status`" in cluster.report["failure"]["remedy"]
    assert facts.read(cluster.facts["b"], SERVED, ServedFact)["failure"]["remedy"] == ""


def test_a_failover_to_the_original_node_replaces_the_switch_back(cluster) -> None:
    def fail() -> None:
        cluster.crash_service()
        asyncio.get_running_loop().call_later(3, cluster.elect, "a", "service_failed")

    cluster.after["b"], cluster.refuses = (1, fail), "a"
    assert cluster.outcome() == ("failed", "aba", "b")
    assert "cannot switch over" not in str(cluster.report["progress"])


def test_a_working_service_is_not_moved_back_to_a_node_that_has_broken(cluster) -> None:
    cluster.after["b"] = 0, partial(cluster.block, "a", "check_failed")
    assert cluster.outcome(cancel_on="b") == ("interrupted", "ab", "")
    assert cluster.report["serving"] is True


def test_an_untested_standby_is_better_than_a_broken_coordinator(cluster) -> None:
    cluster.after["b"], cluster.refuses = (1, cluster.crash_service), "a"
    assert cluster.outcome() == ("failed", "abc", "b")
    assert cluster.report["serving"] is True


def test_of_two_simultaneous_drills_exactly_one_runs(cluster) -> None:
    reports = cluster.run(cluster.drill("c"), cluster.drill("b"))
    assert sorted(report["result"] for report in reports) == ["passed", "refused"]
    assert "".join(cluster.leaders) == "abca"


@pytest.mark.parametrize(
    ("denies", "outcome"),
    [("", ("passed", "abca", "")), ("a", ("refused", "a", "")), ("c", ("failed", "abca", "c"))],
)
def test_the_operators_test_must_pass_on_each_node(cluster, denies, outcome) -> None:
    assert cluster.outcome(denies=denies) == outcome


def test_a_cancelled_drill_returns_without_the_operators_test(cluster) -> None:
    assert cluster.outcome(denies="", cancel_on="b") == ("interrupted", "aba", "")


def test_a_replica_that_never_follows_may_be_the_fault_of_its_primary(cluster) -> None:
    cluster.after["c"] = 0, partial(cluster.block, "a", "not_following")
    assert cluster.outcome() == ("failed", "abcb", "")
    assert "check that c admits replicas" in cluster.report["failure"]["remedy"]


@pytest.mark.parametrize("name", NAMES)
def test_a_fault_that_only_a_fresh_test_finds_prevents_every_move(cluster, name) -> None:
    fault = {
        "node": name,
        "code": "program_unusable",
        "severity": "problem",
        "blocks_switchover": name != "a",
    }
    cluster.on_retest[name] = partial(cluster.problems.append, fault)
    assert cluster.outcome() == ("refused", "a", "")


def test_a_server_that_could_not_start_again_is_not_stopped(cluster) -> None:
    cluster.on_retest["a"] = lambda: {"objection": "it could not start again"}
    assert cluster.outcome() == ("refused", "a", "")


@pytest.mark.parametrize("name", "ab")
def test_a_start_problem_in_the_status_counts_without_a_fresh_test(cluster, name) -> None:
    code = "postgresql_configuration_invalid"
    cluster.problems = [{"node": name, "code": code, "severity": "problem"}]
    assert (cluster.outcome(), cluster.retested) == (("refused", "a", ""), [])


def test_a_node_that_sends_no_result_of_its_self_tests_prevents_every_move(cluster) -> None:
    cluster.on_retest["b"], cluster.retest_s = dict, 600
    assert cluster.outcome() == ("refused", "a", "")


def test_self_tests_run_once_and_an_incomplete_one_is_not_verified(cluster) -> None:
    cluster.on_retest["b"] = lambda: {"is_complete": False}
    assert cluster.outcome() == ("passed", "abca", "")
    assert sorted(cluster.retested) == [*NAMES]
    assert "self-tests of b" in str(cluster.report["not_verified"])


@pytest.mark.parametrize(("names", "result"), [("b", "failed"), ("ab", "passed")])
def test_a_failing_notify_script_counts_unless_it_also_fails_where_the_service_works(
    cluster, names, result
) -> None:
    cluster.problems = [{"node": x, "code": "notify_failed", "severity": "warning"} for x in names]
    assert cluster.outcome()[0] == result


def lack_slot(cluster, name) -> None:
    code = "postgresql_failover_slot_not_synced"
    cluster.problems.append({"node": name, "code": code, "text": "no cdc", "severity": "warning"})


def test_the_move_back_waits_until_the_former_primary_has_the_failover_slots(cluster) -> None:
    cluster.after = {"b": (1, partial(lack_slot, cluster, "a")), "c": (60, cluster.problems.clear)}
    assert cluster.outcome() == ("passed", "abca", "")
    assert cluster.problems == []


def test_a_working_service_stays_with_its_failover_slots(cluster) -> None:
    cluster.after = {x: (1, partial(lack_slot, cluster, former)) for x, former in ("ba", "cb")}
    assert cluster.outcome() == ("failed", "abc", "")
    assert (cluster.report["failure"]["text"], cluster.report["serving"]) == ("no cdc", True)


def test_a_broken_service_moves_back_even_without_its_failover_slots(cluster) -> None:
    def fail() -> None:
        lack_slot(cluster, "a")
        lack_slot(cluster, "c")
        cluster.crash_service()

    cluster.after["b"] = 1, fail
    assert cluster.outcome() == ("failed", "aba", "b")


def test_a_loss_of_failover_slots_that_was_confirmed_does_not_stop_a_drill(cluster) -> None:
    lack_slot(cluster, "b")
    assert cluster.outcome() == ("passed", "abca", "")
