"""The nodes with a database server, as they change while the keeper runs."""

from collections.abc import Iterable

from watchdog.plan.model import MemberPlan


class ServerMembers:
    """Begins with the members of the plan, then follows the node process."""

    def __init__(self, members: Iterable[MemberPlan] = ()) -> None:
        self._planned = {m.name: m.address for m in members if not m.is_witness}
        self.addresses = dict(self._planned)
        """By name, in the order of preference. All parts of the keeper share this one object."""

    def use(self, servers: Iterable[tuple[str, str]]) -> None:
        """These names and addresses count from now on."""
        self.addresses.clear()
        self.addresses.update(servers)

    def for_guardian(self, node: str) -> str:
        """The name of a node if the guardian's plan has it at its address; else the address."""
        address = self.addresses.get(node)
        return node if address is None or address == self._planned.get(node) else address
