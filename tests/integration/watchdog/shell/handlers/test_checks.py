"""`check set --all`: every node has an outcome, and a peer can only set or reset a check."""

import asyncio
import json
from dataclasses import replace
from typing import Any

import pytest

from ipc.messages import CheckEverywhere, Reply, bad, ok, timed_out
from tests.integration.plans import plan_json
from watchdog.core.messages import CheckReply, CheckRequest, Message
from watchdog.plan.model import CheckPlan, OnFail, parse_plan
from watchdog.shell.handlers import checks as check_desk
from watchdog.wire import codec

NAMES = ("a", "b", "c")
SET = CheckEverywhere("db", {"every": "1s"})


class Node:
    """A CheckHandler with a fake lifecheck, links and log."""

    def __init__(self, name: str, world: "dict[str, Node]") -> None:
        self.name, self.world = name, world
        self.peers = {other: "" for other in NAMES if other != name}
        self.answer = ok({"changed": "every=1s", "changed_left_s": 1.5})
        self.asked, self.heard, self.logged = [], [], []
        plan = parse_plan(json.dumps(plan_json(name, list(NAMES), 9000)))
        checks = (CheckPlan("db", "always", OnFail("release"), ()),)
        node = replace(plan.node, lifecheck=replace(plan.node.lifecheck, checks=checks))
        self.handler = check_desk.CheckHandler(
            lambda: replace(plan, node=node), self._change, self._send, lambda: self.peers, self
        )

    def info(self, _: str, **fields: object) -> None:
        """Keep a log line."""
        self.logged.append(fields)

    async def _change(self, verb: str, fields: dict[str, object]) -> Reply:
        self.asked.append((verb, fields))
        return self.answer

    def _send(self, peer: str, message: Message) -> None:
        self.world[peer].heard.append(message)
        self.world[peer].handler.received(self.name, codec.decode(codec.encode(message), self.name))


@pytest.fixture
def world() -> dict[str, Node]:
    """Three nodes with the check `db`."""
    made: dict[str, Node] = {}
    made.update({name: Node(name, made) for name in NAMES})
    return made


def ask(world: dict[str, Node], wanted: CheckEverywhere, running: str = "bc") -> dict[str, Any]:
    """The outcomes of a command of uid 7 on a."""

    async def story() -> Reply:
        async with asyncio.TaskGroup() as tasks:
            desks = [tasks.create_task(world[name].handler.run()) for name in running]
            reply = await world["a"].handler.ask(wanted, 7)
            for handler in desks:
                handler.cancel()
        return reply

    body = asyncio.run(story()).body
    return body.get("nodes", body)


def test_every_lifecheck_is_asked_once(world: dict[str, Node]) -> None:
    """Each log says on which node the command was typed, and by whom."""
    done = {"outcome": "done", "changed": "every=1s", "changed_left_s": 1.5}
    assert ask(world, SET) == dict.fromkeys(NAMES, done)
    for node in world.values():
        assert node.asked == [("check_set", {"name": "db", "settings": {"every": "1s"}})]
        assert [(line["origin"], line["uid"]) for line in node.logged] == [("a", 7)]


def test_silent_and_outdated_nodes_are_reported(
    world: dict[str, Node], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The earlier one gets no message, and a late answer is dropped."""
    monkeypatch.setattr(check_desk, "ANSWER_S", 0)
    world["a"].peers["b"] = "earlier"
    rows = ask(world, SET, running="")
    assert [row["outcome"] for row in rows.values()] == ["done", "unasked", "silent"]
    assert world["b"].heard == []
    world["a"].handler.received("c", CheckReply(world["c"].heard[0].rid, "done", ""))


def test_a_refusal_of_one_node_does_not_stop_the_others(world: dict[str, Node]) -> None:
    """A long reason is cut, because it would not fit into the message."""
    world["a"].answer, world["b"].answer = timed_out("late"), bad("no" * 500)
    assert [row["outcome"] for row in ask(world, SET).values()] == ["silent", "refused", "done"]


@pytest.mark.parametrize(
    ("wanted", "outcome"),
    [(CheckEverywhere("db", {"every": "1s\n"}), "refused"), (CheckEverywhere("x", {}), "absent")],
)
def test_a_bad_request_reaches_no_lifecheck(
    world: dict[str, Node], wanted: CheckEverywhere, outcome: str
) -> None:
    """A peer's request is validated like one on the control socket."""
    assert ask(world, wanted)["b"]["outcome"] == outcome
    assert world["b"].asked == world["b"].logged == []


def test_settings_and_waiting_requests_are_limited(world: dict[str, Node]) -> None:
    """More settings would close the link, and more requests would fill the memory."""
    many = CheckEverywhere("db", {f"{number}.fails": "1" for number in range(17)})
    assert "at most 16" in ask(world, many)["MESSAGE"]
    for rid in range(check_desk.WAITING_MAX + 1):
        world["b"].handler.received("a", CheckRequest(rid, "db", (), 0))
    assert [reply.outcome for reply in world["a"].heard] == ["refused"]
