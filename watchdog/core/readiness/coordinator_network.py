"""Reports what the coordinator's network has lost, and a standby's still has.

The rules are those of `network.compare`, with the roles exchanged. A standby does not serve, so it
is no proof that clients need what it has. A difference therefore counts only if it is also in the
coordinator's *baseline*: what that node, or a coordinator before it, has had since its daemon
started. A change that the operator makes on every node leaves no difference.
"""

from collections.abc import Iterable, Iterator
from enum import StrEnum
from typing import Final, NamedTuple

from watchdog.conditions import network as conditions
from watchdog.conditions.codes import Code
from watchdog.conditions.model import Problem
from watchdog.conditions.text import Text
from watchdog.core.readiness import network
from watchdog.core.readiness.evidence import Evidence
from watchdog.core.readiness.network import ELSEWHERE, LinkFact, NodeLink

REMEMBERED_ROUTES_MAX: Final = 64
CODES: Final = (
    Code.ARP_UNANSWERED,
    Code.ROUTER_SILENT,
    Code.ROUTE_MISSING,
    Code.ROUTE_DIFFERS,
    Code.FORWARDING_OFF,
    Code.MTU_SMALLER,
)


class Trait(StrEnum):
    """What an interface can lose, apart from routes. Peers receive the values."""

    ARP = "arp"
    ROUTERS = "routers"
    FORWARDING = "forwarding"
    LOOSE_RP_FILTER = "loose_rp_filter"
    MTU = "mtu"


class Baseline(NamedTuple):
    """The best of everything that has been seen on one VIP interface."""

    traits: frozenset[Trait] = frozenset()
    mtu: int = 0
    routes: tuple[tuple[str, str], ...] = ()
    discards: frozenset[str] | None = None
    """The networks that have always been discarded; None before the first sample."""

    def including(self, link: LinkFact, *, is_partial: bool = False) -> "Baseline":
        """If the sample `is_partial`, its routes may be unknown instead of absent."""
        routes = _merged([*self.routes, *link["routes"].items()])
        discards = frozenset(link["discards"])
        always = discards if self.discards is None else discards & self.discards
        return Baseline(
            self.traits | _traits(link),
            max(self.mtu, link["mtu"]),
            tuple(routes.items())[-REMEMBERED_ROUTES_MAX:],
            self.discards if is_partial else always,
        )

    def lost_by(self, link: LinkFact) -> list[str]:
        """Return the value for `link["lost"]`."""
        discarded = (to for to in link["discards"] if to not in (self.discards or ()))
        mtu = [Trait.MTU] if link["mtu"] < self.mtu else []
        return [*sorted(self.traits - _traits(link)), *mtu, *discarded]

    def needed_routes(self, standbys: Iterable[LinkFact]) -> dict[str, str]:
        """Return the routes of the baseline that a standby still has, with its next hop."""
        had = dict(self.routes)
        theirs = _merged(route for link in standbys for route in link["routes"].items())
        return {
            to: ELSEWHERE if had[to] == ELSEWHERE else hop
            for to, hop in theirs.items()
            if to in had
        }


def _traits(link: LinkFact) -> set[Trait]:
    present = {
        Trait.ARP: not link["arp_off"],
        Trait.ROUTERS: network.hears_routers(link),
        Trait.FORWARDING: link["is_router"],
        Trait.LOOSE_RP_FILTER: not link["rp_filter"],
    }
    return {trait for trait, is_present in present.items() if is_present}


def _merged(routes: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Keep one next hop for each network, preferably on the VIP's interface, the latest last."""
    merged: dict[str, str] = {}
    for to, hop in routes:
        earlier = merged.pop(to, hop)
        merged[to] = earlier if hop == ELSEWHERE else hop
    return merged


def problems(cluster: Evidence) -> Iterable[Problem]:
    # Both address families have the same MTU.
    return {one.text: one for _, one in by_interface(cluster)}.values()


def by_interface(cluster: Evidence) -> Iterator[tuple[str, Problem]]:
    """Yield each problem of the coordinator with the name of the affected interface."""
    leader = cluster.coordinator
    if leader is None or not leader["reachable"]:
        return
    others = {row["name"]: network.links_of(row["facts"]) for row in cluster.standbys}
    for vip, link in network.links_of(leader["facts"]).items():
        standbys = [NodeLink(name, links[vip]) for name, links in others.items() if vip in links]
        for problem in _losses(NodeLink(leader["name"], link), standbys):
            yield link["interface"], problem


def _losses(leader: NodeLink, standbys: list[NodeLink]) -> Iterator[Problem]:
    """Compare `leader` with the standby that has kept the most of what `leader` has lost."""
    is_heard = any(leader.fact["address"] in one.fact["answering"] for one in standbys)
    found = {one.node: _compare(leader, one, is_heard=is_heard) for one in standbys}
    most = max(found.values(), key=lambda listed: (_serious(listed), len(listed)), default=[])
    better = [name for name, listed in found.items() if _serious(listed) == _serious(most)]
    for one in most:
        moves = (
            (name, Text(conditions.MOVE_TO, {"standby": name, "repair": one.remedy}))
            for name in better
        )
        remedies = tuple(moves) if one.impact else ()
        yield one.without_impact()._replace(switchover_remedies=remedies)


def _serious(found: Iterable[Problem]) -> int:
    return sum(bool(one.impact) for one in found)


def _compare(leader: NodeLink, standby: NodeLink, *, is_heard: bool) -> list[Problem]:
    own, lost, reference = leader.fact, leader.fact["lost"], standby.fact.copy()
    # Remove each advantage of the standby that is not in the baseline.
    if Trait.ARP not in lost:
        reference["arp_off"] = own["arp_off"]
    if Trait.LOOSE_RP_FILTER not in lost:
        reference["rp_filter"] = own["rp_filter"]
    if Trait.MTU not in lost:
        reference["mtu"] = own["mtu"]
    if Trait.ROUTERS not in lost:
        reference["routers"], reference["answering"] = [], []
    reference["is_router"] = Trait.FORWARDING in lost and reference["forwards"]
    reference["discards"] = [*reference["discards"], *({*own["discards"]} - {*lost})]
    if is_heard or not standby.fact["answering"]:
        reference["silent"] = []  # the standby itself may be at fault
    found = network.compare(leader, NodeLink(standby.node, reference))
    return [one for one in found if one.code in CODES]
