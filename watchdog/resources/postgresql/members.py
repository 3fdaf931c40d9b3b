"""The nodes with a database server, as they change while the keeper runs."""

from collections.abc import Iterable

from watchdog.plan.model import MemberPlan


class ServerMembers:
    """The nodes with a server: initially from the plan, then as the node process reports them."""

    def __init__(self, members: Iterable[MemberPlan] = ()) -> None:
        self._planned = {m.name: m.address for m in members if not m.is_witness}
        self.addresses = dict(self._planned)
        """Addresses by node name, in order of preference. The whole keeper shares this object."""

    def use(self, servers: Iterable[tuple[str, str]]) -> None:
        """Replace the members with these (name, address) pairs."""
        self.addresses.clear()
        self.addresses.update(servers)

    def for_guardian(self, node: str) -> str:
        """Return the node's name if the guardian's plan has its address, else the address."""
        address = self.addresses.get(node)
        return node if address is None or address == self._planned.get(node) else address
