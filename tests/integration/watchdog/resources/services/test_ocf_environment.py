"""The stand-ins for Pacemaker's tools and the notifications, on two nodes with a shell agent."""

import asyncio
import random
from pathlib import Path

import pytest

from ipc.requests import NOTE_MAX
from tests.integration.lifecheck_node import FakeLog
from tests.integration.watchdog.resources.agents.test_agent import script
from watchdog.plan.services import ServicePlan
from watchdog.quorum import Weights
from watchdog.resources.agents.agent import Agent
from watchdog.resources.agents.calls import AgentContext
from watchdog.resources.services.ocf_environment import PAYLOAD_SIZE_MAX, OcfEnvironment
from watchdog.resources.services.rules import events, payload, phases, summary
from watchdog.resources.services.rules.payload import (
    WHY_SIZE_MAX,
    RunnerInputs,
    RunnerPeer,
    ServiceRow,
    ServicesPayload,
)
from watchdog.resources.services.rules.planner import ServicePlanner
from watchdog.resources.services.rules.promotion import Observed, step
from watchdog.resources.services.rules.state import (
    AgentJob,
    ServiceState,
)
from watchdog.system.slot_format import RECORD_SIZE_MAX
from watchdog.timing import clock

SERVERS = {"a": "10.0.0.1", "b": "10.0.0.2", "c": "10.0.0.3"}
AGENT = """
me=$QUORUMDOG_NODE
if [ "$1" = notify ]; then
    [ $me = a ] || sleep 0.1
    crm_attribute -l reboot -n notified -v yes
    seen=$(crm_attribute -n last -G -q -d nothing)
    echo "$me $OCF_RESKEY_CRM_meta_notify_type-$OCF_RESKEY_CRM_meta_notify_operation $seen" >>log
    [ ! -e fail ]
elif [ "$1" = monitor ]; then
    sh ./command >output 2>&1
    echo "exit $?" >>output
else
    crm_attribute -n last -v "$1"
    echo "$me $1" >>log
fi
"""


class AgentOnly:
    """A worker without cgroups, and without the monitor that confirms an action."""

    def __init__(self, agent: Agent) -> None:
        self.agent, self.notify = agent, agent.notify

    async def execute(self, job, **_):
        result = await getattr(self.agent, job.verb)()
        return result.state, result.text


class Pair:
    """The nodes a and b, on which the service runs. The third member is unreachable."""

    def __init__(self, directory: Path, tasks: asyncio.TaskGroup) -> None:
        self.directory, self.tasks = directory, tasks
        target = script(directory, AGENT)
        self.plan = ServicePlan("db", "", "ocf", target, where="promoted", notify_timeout_ms=60_000)
        self.planners: dict[str, ServicePlanner] = {}
        self.nodes: dict[str, OcfEnvironment] = {}
        for name in "ab":
            self.restart(name)

    def restart(self, name: str) -> None:
        service, files = ServiceState(self.plan, phase=phases.Running()), str(self.directory / name)
        planner = ServicePlanner(name, SERVERS[name], [service], ServicesPayload(), has_fence=False)
        workers = {"db": AgentOnly(Agent(self.plan, AgentContext(name, SERVERS, files)))}
        self.planners[name] = planner
        self.nodes[name] = OcfEnvironment(
            planner, workers, files, {}, FakeLog(), self.tasks, lambda: None
        )

    def step(self) -> None:
        for name, other in ("ab", "ba", "ab"):
            sent = self.nodes[other].added_to(summary.payload_of(self.planners[other], 0))
            peers = (RunnerPeer(other, payload.read(sent.text)),)
            voters = Weights(dict.fromkeys(SERVERS, 1))
            election = RunnerInputs(int(name == "a"), "a", peers, voters, name, servers=SERVERS)
            self.planners[name].observe(election, clock.now_ms())
            self.nodes[name].step()

    async def run(self, node: str, job: AgentJob) -> None:
        self.planners[node].apply("db", job)
        self.step()
        task = self.tasks.create_task(self.nodes[node].execute("db", job))
        while not task.done():
            await asyncio.wait([task], timeout=0.01)
            self.step()
        self.planners[node].apply("db", events.JobEnded(*task.result(), clock.now_ms()))
        self.step()

    async def shell(self, node: str, command: str) -> str:
        (self.directory / "command").write_text(command)
        await self.run(node, AgentJob("monitor"))
        return " ".join((self.directory / "output").read_text().split())


def with_pair(directory, test):
    async def main():
        async with asyncio.timeout(60), asyncio.TaskGroup() as tasks:
            return await test(Pair(directory, tasks))

    return asyncio.run(main())


@pytest.mark.parametrize(
    ("on_a", "on_b", "printed"),
    [
        ("attrd_updater -p -n x -U 0-1-2", "attrd_updater -QN a -n x", 'host="a" value="0-1-2"'),
        ("attrd_updater -n x -U 1", "attrd_updater -n x -Q -A", 'name="x" host="a" value="1"'),
        ("attrd_updater -n x -U 1", "crm_attribute -N a -l forever -n x -G", "exit 105"),
        ("crm_attribute -N c -n x -v 1", "crm_attribute -N c -n x", "scope=nodes name=x value=1"),
        ("crm_attribute -t crm_config -n x -v 'h|f|4'", "crm_attribute -n x -Gq", "h|f|4 exit 0"),
        ("crm_attribute -n x -v 1; crm_attribute -n x -D", "crm_attribute -n x -G", "exit 105"),
        (
            "crm_attribute -n r_REPL_INFO -v a",
            "crm_attribute -qn r_REPL_INFO -s redis_replication",
            "10.0.0.1",
        ),
        (":", "crm_attribute -N b -l forever -n db_mysql_master_IP -q -G", "10.0.0.2 exit 0"),
        (
            ":",
            "crm_node -p; crm_node -q; crm_node -l | cut -d' ' -f2-",
            "a b 1 a member b member c lost",
        ),
        (":", 'crm_node -l | grep "^$(crm_node -i) "', " b member exit 0"),
        (":", "crm_resource -r db --locate -Q", "a b exit 0"),
        (":", "crm_mon -1 --output-as=xml | grep -c 'id=.db. role=.Unpromoted'", "2 exit 0"),
        (":", "crm_attribute -n x -v '$(id)'", "may only contain"),
        (":", "crm_attribute -n ../x -v 1", "invalid attribute name: ../x exit 64"),
        (":", "crm_attribute -N d -n x -v 1", "there is no node d exit 105"),
        (
            "for n in $(seq 9); do crm_attribute -n x$n -v $(printf %0256d 1); done",
            "crm_attribute -n y -v $(printf %0256d 1)",
            "no space is left for y",
        ),
    ],
)
def test_the_pacemaker_tools_report_on_all_nodes(on_a, on_b, printed, tmp_path) -> None:
    async def test(pair):
        await pair.shell("a", on_a)
        return await pair.shell("b", on_b)

    assert printed in with_pair(tmp_path, test)


def test_a_score_for_another_node_reaches_its_planner_and_outlasts_its_runner(tmp_path) -> None:
    async def test(pair):
        await pair.shell("a", "crm_master -v -INFINITY; crm_attribute -p -v 100 -N b")
        pair.restart("b")
        pair.step()
        assert [x.services["db"].agent.score for x in pair.planners.values()] == [-1_000_000, 100]
        await pair.shell("b", "crm_master -l reboot -D")
        assert pair.planners["b"].services["db"].agent.score is None

    with_pair(tmp_path, test)


def test_the_writes_of_a_notification_are_sent_as_soon_as_it_counts_as_handled(tmp_path) -> None:
    async def test(pair):
        pair.step()
        node, planner = pair.nodes["b"], pair.planners["b"]
        notifier = pair.nodes["a"].view.notifiers["db"]
        serial = notifier.announce("pre", "start", clock.now_ms(), 60_000)
        sent = pair.nodes["a"].added_to(summary.payload_of(pair.planners["a"], 0))
        planner.observe(planner.election._replace(peers=(RunnerPeer("a", sent),)), clock.now_ms())
        node.step()
        while node.view.notifiers["db"].queue:  # noqa: ASYNC110 there is no event for this
            await asyncio.sleep(0.01)
        node.step()
        own = node.added_to(ServicesPayload())
        assert own.notifications["db"].handled == (("a", serial),)
        assert "reboot:b:notified" in own.attributes

    with_pair(tmp_path, test)


def test_permanent_attributes_are_stored_only_if_they_fit_into_the_state_file(tmp_path) -> None:
    full = ServicesPayload(waiting=random.Random(0).randbytes(RECORD_SIZE_MAX).hex())

    async def test(pair):
        await pair.shell("a", "crm_attribute -n last -v promote")
        return [pair.nodes["a"].added_to_stored(x) for x in (ServicesPayload(), full)]

    with_room, without_room = with_pair(tmp_path, test)
    assert [value.text for value in with_room.attributes.values()] == ["promote"]
    assert without_room == full


def test_long_reasons_are_shortened_before_the_attributes_are_dropped(tmp_path) -> None:
    async def test(pair):
        await pair.shell("a", "crm_master -v 1")
        rows = {f"s{number}": ServiceRow(why="x" * WHY_SIZE_MAX) for number in range(16)}
        own = ServicesPayload(rows)
        own = own._replace(machine="m" * (NOTE_MAX + 1000 - len(own.text)))
        return pair.nodes["a"].added_to(own)

    sent = with_pair(tmp_path, test)
    assert len(sent.text) <= PAYLOAD_SIZE_MAX
    assert list(sent.attributes) == ["reboot:a:master-db"]


def test_the_failed_actions_displace_nothing_from_a_full_payload(tmp_path) -> None:
    async def test(pair):
        add = pair.nodes["a"].added_to
        own = add(ServicesPayload({"db": ServiceRow(why="x" * WHY_SIZE_MAX)}))
        full = own._replace(machine="m" * (PAYLOAD_SIZE_MAX - len(own.text)))
        return full, add(full._replace(failed_actions={"db": "start"}))

    full, sent = with_pair(tmp_path, test)
    assert sent == full


@pytest.mark.parametrize("is_forced", [False, True])
def test_a_failed_post_demote_is_repeated_and_holds_up_the_promotion(
    is_forced, tmp_path, monkeypatch
):
    monkeypatch.setattr("watchdog.resources.services.rules.ocf_exchange.RETRY_MS", 0)
    log = tmp_path / "log"
    log.touch()
    (tmp_path / "fail").touch()

    async def test(pair):
        pair.step()
        planner = pair.planners["a"]
        observed = Observed(planner.services, ["db"], planner.election, planner.now)
        planner.promotion = step(planner.promotion, observed)
        pair.nodes["a"].view.notifiers["db"].primary = "c"
        promotion = pair.tasks.create_task(pair.run("a", AgentJob("promote", epoch=1)))
        while log.read_text().count("a post-demote") < 3:
            assert not (await asyncio.wait([promotion], timeout=0.01))[0]
        planner.promotion = step(planner.promotion, observed)
        assert "failed notification post-demote of c" in planner.promotion.decisions["db"].why.text
        if is_forced:
            assert not planner.force("db")
        else:
            (tmp_path / "fail").unlink()
        await promotion

    with_pair(tmp_path, test)
    assert "a promote" in log.read_text()


def test_a_demotion_runs_between_its_notifications_which_see_its_attributes(tmp_path) -> None:
    async def test(pair):
        pair.planners["a"].apply("db", AgentJob("promote", epoch=1))
        pair.planners["a"].apply("db", events.JobEnded("promoted", "", 0))
        await pair.run("a", AgentJob("demote", epoch=1))

    with_pair(tmp_path, test)
    lines = (tmp_path / "log").read_text().splitlines()
    assert [sorted(lines[:2]), lines[2], sorted(lines[3:])] == [
        ["a pre-demote nothing", "b pre-demote nothing"],
        "a demote",
        ["a post-demote demote", "b post-demote demote"],
    ]


@pytest.mark.parametrize("method", ["added_to", "added_to_stored"])
def test_suspects_that_do_not_fit_are_logged_once_per_overflow(tmp_path, method) -> None:
    small = ServicesPayload(strays={"c": 1})
    full = small._replace(machine=random.Random(0).randbytes(NOTE_MAX + RECORD_SIZE_MAX).hex())

    async def test(pair):
        node = pair.nodes["a"]
        kept = [bool(getattr(node, method)(x).strays) for x in (full, full, small, full)]
        assert kept == [False, False, True, False]
        assert node._log.events == ["services_not_stored"] * 2

    with_pair(tmp_path, test)
