"""Two nodes with a `two_node` mode: a scripted cluster, or one node with a scripted peer."""

from dataclasses import replace

from tests.scenarios.story import Story
from tests.unit.watchdog.core.parts import hear
from tests.unit.watchdog.core.rig import Rig, phase
from tests.unit.watchdog.core.support import READY, fit_parts, record, settings
from watchdog.core.states import State


class Pair:
    """The members a and b with a VIP, led by a, and driven by the commands of the scenarios."""

    def __init__(self, mode: str) -> None:
        self.story = Story()
        self.do(f"nodes 2; vip; two-node {mode}; start; settle; tick 1s; expect-epoch a higher")

    def do(self, commands: str) -> str:
        """Run commands that semicolons separate. Return what they caused."""
        self.story.world.said.clear()
        for command in commands.split(";"):
            self.story.tell(command)
        return "\n".join(self.story.world.said)

    def node(self, name: str):
        return self.story.machine(name).node

    def post(self, name: str, event) -> str:
        """Deliver an event to a node. Return what it caused at once."""
        self.story.world.said.clear()
        self.story.machine(name).post(event)
        return "\n".join(self.story.world.said)

    def alarms(self, name: str) -> dict[str, str]:
        return dict(self.node(name).status()["alarms"])


def pair_leader(mode: str) -> Rig:
    """Node a as coordinator in term 8. The grants of b do not pass on the deciding vote."""
    rig = Rig(settings(names="ab", two_node=mode))
    rig.said_by["b"] = {"two_node": mode, "two_node_stored": True}
    rig.advance(3000)
    assert (phase(rig), rig.parts.deciding_vote.mode) == ("escalated", mode)
    return rig


def pair_parts(mode: str, me: str = "a", **changes):
    """The components of a standby that has agreed on `mode`, and last heard its peer at READY."""
    given = settings(me, "ab", two_node=mode, **changes)
    parts = fit_parts(me, given, replace(record(), two_node=mode))
    hear(parts, peer=parts.roster.pair_peer, two_node=mode, two_node_stored=True)
    parts.deciding_vote.expire(READY, has_uplink=True)
    parts.deciding_vote.update(READY)
    parts.state.now = State.STANDBY
    return parts
