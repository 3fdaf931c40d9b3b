"""How this host is attached to the network of each VIP, and who answers ARP or NDP there."""

import asyncio
import ipaddress
import secrets
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from watchdog.child.packets import AddressResolved, ResolveAddress
from watchdog.core.readiness.probe_facts import mask_of
from watchdog.plan.model import VipPlan
from watchdog.shell.monitors.interfaces import Link

MACS_SIZE_MAX: Final = 480
SEND_TRIES: Final = 20
SEND_RETRY_S: Final = 0.01
REPLY_S: Final = 2.0


class Attachment(NamedTuple):
    """The local interface of a VIP. `link` is None if it does not exist."""

    link: Link | None
    sources: tuple[str, ...] = ()
    """The interface's own addresses whose subnet contains the VIP."""
    has_node_address: bool = False

    @property
    def is_up(self) -> bool:
        return self.link is not None and self.link.is_up

    @property
    def can_ask(self) -> bool:
        return self.link is not None and self.link.is_up and self.link.uses_arp


def attachments(
    vips: Sequence[VipPlan], link_of: Callable[[str], Link | None], node_address: str
) -> list[Attachment]:
    virtual = {vip.address for vip in vips}
    links = {name: link_of(name) for name in {vip.interface for vip in vips}}
    subnets = {
        name: {
            own: ipaddress.ip_network((own, prefix), strict=False)
            for own, prefix in (link.addresses if link else ())
            if own not in virtual
        }
        for name, link in links.items()
    }
    found = []
    for vip in vips:
        address, own = ipaddress.ip_address(vip.address), subnets[vip.interface]
        sources = tuple(source for source, subnet in own.items() if address in subnet)
        found.append(Attachment(links[vip.interface], sources, node_address in own))
    return found


def offered_macs(attached: Sequence[Attachment], links: Sequence[Link]) -> dict[str, str]:
    """Return this host's MAC addresses, each with the VIPs for which it should answer.

    Linux answers ARP for a VIP on every interface, so an answer from another one proves nothing.
    A bond that balances its load answers with the addresses of its ports.
    """
    vips: dict[str, list[int]] = {}
    for vip, (link, *_) in enumerate(attached):
        if link and link.uses_arp:
            vips.setdefault(link.mac, []).append(vip)
    bonded = [link.mac for link in links if link.is_bond_port]
    on_bonds = [vip for mac in bonded for vip in vips.get(mac, ())]
    for link in links:
        if link.is_bond_port:
            vips.setdefault(link.mac, on_bonds)
        elif link.uses_arp and any(not own.startswith("fe80:") for own, _ in link.addresses):
            vips.setdefault(link.mac, [])
    offered, size = {}, 0
    for mac, numbers in vips.items():
        mask = mask_of(numbers)
        size += len(f'"{mac}":"{mask}",')
        if size <= MACS_SIZE_MAX:
            offered[mac] = mask
    return offered


class ResolverClient:
    """Has the guardian send ARP and NDP requests. `send` must give way to lease packets."""

    def __init__(self, send: Callable[[ResolveAddress], bool]) -> None:
        self._send = send
        self._rid = secrets.randbits(62)  # the guardian may still reply to the previous process
        self._waiting: dict[int, asyncio.Future[AddressResolved]] = {}

    def received(self, reply: AddressResolved) -> None:
        waiting = self._waiting.get(reply.rid)
        if waiting is not None and not waiting.done():
            waiting.set_result(reply)

    async def ask(
        self, interface: str, address: str, wait_ms: int, *, is_routed: bool
    ) -> set[str] | None:
        """Return the MAC addresses that answer for `address`; None if no request was sent."""
        rid = self._rid = self._rid + 1
        for _ in range(SEND_TRIES):
            if self._send(ResolveAddress(rid, interface, address, is_routed, wait_ms)):
                break
            await asyncio.sleep(SEND_RETRY_S)
        else:
            return None
        self._waiting[rid] = asyncio.get_running_loop().create_future()
        try:
            async with asyncio.timeout(REPLY_S):
                reply = await self._waiting[rid]
        except TimeoutError:
            return None
        finally:
            del self._waiting[rid]
        return {claim[:6].hex() for claim in reply.claims} if reply.was_sent else None
