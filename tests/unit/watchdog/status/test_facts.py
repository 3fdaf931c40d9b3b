"""Facts reach every node, and those of another version are read as far as possible."""

from typing import TypedDict

import pytest

from tests.scenarios.story import Story
from watchdog.core.events import FactReported
from watchdog.status import facts


class Link(TypedDict):
    mtu: int
    name: str | None


LINK = {"mtu": 1500, "name": "eth0"}


def test_unknown_keys_are_dropped_and_missing_keys_are_empty():
    sent = {"link": facts.encode({"mtu": 1500, "speed": 10})}
    assert facts.read(sent, "link", Link) == {"mtu": 1500, "name": None}


@pytest.mark.parametrize("data", [b"{", b"\xff", b"[]", b"[" * facts.SIZE_MAX])
def test_a_malformed_fact_is_unknown(data):
    assert facts.read({"link": data}, "link", Link) is None


def test_all_nodes_see_a_fact_until_it_is_too_large_or_its_node_is_gone():
    story = Story()
    for command in ("nodes 3", "start a b c", "settle"):
        story.tell(command)

    def seen_after(value, command="tick 20ms"):
        story.machine("b").post(FactReported("link", facts.encode(value)))
        story.tell(command)
        rows = [row for name in "ac" for row in story.machine(name).node.status()["nodes"]]
        return [facts.read(row["facts"], "link", Link) for row in rows if row["name"] == "b"]

    assert seen_after(LINK) == [LINK, LINK]
    assert seen_after({"name": "x" * facts.SIZE_MAX}) == [None, None]
    assert seen_after(LINK) == [LINK, LINK]
    story.tell("partition b | a c")
    assert seen_after(LINK, "tick 5s") == [None, None]
