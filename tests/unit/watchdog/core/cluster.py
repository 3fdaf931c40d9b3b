"""Several nodes for the tests of membership, driven by the commands of the scenarios."""

from tests.scenarios.story import Story


class Cluster:
    """The members a, b and c, led by a, and the spare machines d and e."""

    def __init__(self, first="spare d e; start a b c") -> None:
        self.story = Story()
        self.do(f"nodes 5; {first}; settle; tick 300ms; expect-epoch a higher")

    def do(self, commands: str) -> str:
        """Run commands that semicolons separate. Returns what they caused."""
        self.story.world.said.clear()
        for command in commands.split(";"):
            self.story.tell(command)
        return "\n".join(self.story.world.said)

    def node(self, name: str):
        """The node that runs on a machine."""
        return self.story.machine(name).node

    def until_joint(self, name: str) -> None:
        """Let time pass until this node has a joint list."""
        for _ in range(10_000):
            if self.node(name).membership.before:
                return
            self.do("tick 0.5ms")
        raise AssertionError(f"{name} gets no joint list")
