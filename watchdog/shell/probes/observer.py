"""Probes the coordinator's VIPs from this node, and decides whether silence is a failure.

Silence is a failure if the same probe has succeeded before, or if this node's addresses show that
it should be on the VIP's network or have a route to it. Otherwise this node may be on another
network by design, and the result is reported as unverified.

An address is probed by ARP or NDP. That needs privileges, so `ResolverClient` has the guardian
process send the requests.

`probe_service` connects to a service at a VIP as a client would, and leaves as few traces as
possible. A port is probed without completing the TCP handshake: the last ACK is held back, and a
reset is sent instead. The server therefore never sees a connection, which MariaDB would count
toward `max_connect_errors` and sshd would log. PostgreSQL silently closes a connection on which
nothing was sent, which also proves that it can start a backend. No name is ever resolved.
"""

import asyncio
import contextlib
import errno
import ipaddress
import secrets
import socket
from collections.abc import Callable, Coroutine, Mapping, Sequence
from functools import partial
from typing import Any, Final, NamedTuple

from lifecheck.probes.connection import (
    PlainStream,
    TlsStream,
    Url,
    handshake,
    http_request,
    join,
    parse_status,
    parse_url,
    tls_context,
)
from watchdog.child.packets import AddressResolved, ResolveAddress
from watchdog.core.readiness.probes import (
    ADDRESS,
    POSTGRESQL,
    EndingCertificate,
    Offer,
    ProbeKey,
    ProbeOutcome,
    Results,
    bits_of,
    is_failure,
    mask_of,
)
from watchdog.plan.model import NO_PROBES, Plan, VipPlan
from watchdog.shell.monitors.interfaces import Link
from watchdog.shell.probes import certificates
from watchdog.shell.transport.sockets import hide_from_server
from watchdog.timing import clock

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
    """Asks the privileged (guardian) process to send ARP and NDP requests.

    `send` passes a request on. It returns False while the guardian is busy, so that probes never
    delay a lease renewal.
    """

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


CONNECT_S: Final = 1.5
"""The timeout for connecting, which allows for one retransmission of the SYN."""
RESPONSE_S: Final = 3.0
ROUTER_PORT: Final = "53"
"""The port at which a router is probed: DNS is rarely filtered, and a reset is an answer too."""
STATUS_LINE_MAX: Final = 256
DENIED: Final = (401, 403, 429)
"""HTTP errors with which a working server turns away only this client."""
LOCAL_ERRORS: Final = (errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM, errno.EADDRNOTAVAIL)


def label_of(target: str) -> str:
    """Return a port or URL as it is shown: without the query, which may hold a token."""
    return target.partition("?")[0][:100]


def source_address(vip: VipPlan) -> str:
    """Return the address from which this host would connect to `vip`; "" without a route."""
    with contextlib.suppress(OSError), _socket(vip, socket.SOCK_DGRAM) as udp:
        udp.connect(_destination(vip, 9))  # sends nothing
        return str(udp.getsockname()[0]).partition("%")[0]
    return ""


async def probe_service(
    vip: VipPlan,
    target: str,
    *,
    awaits_close: bool = False,
    connect_s: float = CONNECT_S,
    source: str = "",
    checks_expiry: bool = False,
    on_certificate: Callable[[EndingCertificate | None], None] = lambda _: None,
) -> str:
    """Connect to `vip` and return the outcome. `target` is a port, a URL or the path of a URL.

    The host name in a URL is sent to the server, but never resolved.
    """
    is_connected = False
    try:
        whole = f"http://{join(vip.address, 80)}{target}" if target.startswith("/") else target
        url = None if target.isdecimal() else parse_url(whole)
        with _socket(vip, socket.SOCK_STREAM) as connection:
            if source:
                connection.bind(_destination(vip._replace(address=source), 0))
            if not (url or awaits_close):
                hide_from_server(connection)
            async with asyncio.timeout(connect_s):
                destination = _destination(vip, url.port if url else int(target))
                await asyncio.get_running_loop().sock_connect(connection, destination)
            is_connected = True
            async with asyncio.timeout(RESPONSE_S):
                if awaits_close:
                    connection.shutdown(socket.SHUT_WR)
                    return (
                        ProbeOutcome.BAD_REPLY
                        if await PlainStream(connection).recv(1)
                        else ProbeOutcome.OK
                    )
                if url and url.tls:
                    host = url.host.encode()  # a str would load the IDNA codec from the disk
                    stream = await handshake(connection, tls_context(), host)
                    due = certificates.ending(
                        stream.certificate(), label_of(target), clock.wall_ms()
                    )
                    on_certificate(due)
                    is_expired = checks_expiry and due and due["has_expired"]
                    return ProbeOutcome.EXPIRED if is_expired else await _get(stream, url)
                return await _get(PlainStream(connection), url) if url else ProbeOutcome.OK
    except OSError as error:
        return _outcome_of(error, is_connected=is_connected)
    except (ValueError, OverflowError):
        return ProbeOutcome.NOT_SENT


async def probe_router(vip: VipPlan, router: str, own_address: str) -> str:
    """Test whether `router` delivers packets for `vip` to this host, which must hold that VIP.

    The test connects to the router from `own_address`, and then from the VIP. If the first attempt
    gets no answer, the result is inconclusive. It also resolves the router's MAC address; an ARP
    request sent from the VIP would repair the stale entry that the test is looking for.
    """
    for source in filter(None, (own_address, vip.address)):
        outcome = await probe_service(vip._replace(address=router), ROUTER_PORT, source=source)
        if outcome not in (ProbeOutcome.OK, ProbeOutcome.REFUSED):
            return outcome if source == vip.address else ProbeOutcome.NOT_SENT
    return ProbeOutcome.OK


def _outcome_of(error: OSError, *, is_connected: bool) -> ProbeOutcome:
    if is_connected:
        return ProbeOutcome.HANGS if isinstance(error, TimeoutError) else ProbeOutcome.BAD_REPLY
    if isinstance(error, PermissionError) or error.errno in LOCAL_ERRORS:
        return ProbeOutcome.NOT_SENT
    return ProbeOutcome.REFUSED if isinstance(error, ConnectionError) else ProbeOutcome.SILENT


async def _get(stream: PlainStream | TlsStream, url: Url) -> str:
    await stream.send(http_request(url))
    head = b""
    while b"\n" not in head and len(head) < STATUS_LINE_MAX:
        if not (piece := await stream.recv(STATUS_LINE_MAX)):
            break
        head += piece
    status = parse_status(head)
    if status is None:
        return ProbeOutcome.BAD_REPLY
    await _drain(stream)
    return ProbeOutcome.OK if status < 400 or status in DENIED else str(status)


async def _drain(stream: PlainStream | TlsStream) -> None:
    """Read the rest of a short response. Closing earlier is a reset, which servers log."""
    with contextlib.suppress(OSError):
        async with asyncio.timeout(0.2):
            for _ in range(16):
                if not await stream.recv(1 << 14):
                    return


def _socket(vip: VipPlan, kind: int) -> socket.socket:
    family = socket.AF_INET if vip.family == 4 else socket.AF_INET6
    return socket.socket(family, kind | socket.SOCK_NONBLOCK)


def _destination(vip: VipPlan, port: int) -> tuple[str, int] | tuple[str, int, int, int]:
    if vip.address.startswith("fe80:"):
        return vip.address, port, 0, socket.if_nametoindex(vip.interface)
    return vip.address, port


WAITS_MS: Final = (150, 500)
"""How long the first and the second ARP or NDP request wait for answers."""


class Survey(NamedTuple):
    """The VIPs to probe on the current coordinator, and the answers to expect (`offer`).

    The methods identify a VIP by its index in `vips`.
    """

    id: str
    coordinator: str
    offer: Offer
    plan: Plan
    vips: Sequence[VipPlan]
    attached: Sequence[Attachment]

    @property
    def is_holder(self) -> bool:
        return self.coordinator == self.plan.node.name

    @property
    def probed(self) -> list[int]:
        return [vip for vip in range(len(self.vips)) if self.configured(vip) != [NO_PROBES]]

    def is_routed(self, vip: int) -> bool:
        """Return whether only a host route, as from BGP, can lead to the VIP.

        An external address does not count: its provider may deliver only packets from outside.
        """
        planned, (link, sources, _) = self.vips[vip], self.attached[vip]
        is_off_link = link is not None and not link.uses_arp and not sources
        return is_off_link and not _has_subnet(planned) and planned.address not in self.plan.routed

    def configured(self, vip: int) -> list[str]:
        return list((self.plan.vip_probes or {}).get(self.vips[vip].name, ()))

    def targets(self, vip: int) -> list[str]:
        database = [POSTGRESQL] if self.offer["postgresql_port"] else []
        return [*self.configured(vip), *database, ADDRESS]


def _has_subnet(vip: VipPlan) -> bool:
    return vip.prefix < (32 if vip.family == 4 else 128)


async def run_all(probes: Mapping[ProbeKey, Callable[[], Coroutine[Any, Any, str]]]) -> Results:
    tasks: dict[ProbeKey, asyncio.Task[str]] = {}
    async with asyncio.TaskGroup() as group:
        for key, probe in probes.items():
            if tasks:
                await asyncio.sleep(0)  # a lease renewal never waits for more than one start
            tasks[key] = group.create_task(probe())
    return {key: task.result() for key, task in tasks.items()}


class Observer:
    """Probes the coordinator's VIPs from this node, and remembers what has ever answered."""

    def __init__(self, resolver: ResolverClient) -> None:
        self._resolver = resolver
        self.certificates: dict[ProbeKey, EndingCertificate | None] = {}
        self._resolved: set[tuple[VipPlan, str]] = set()
        """The (VIP, coordinator) pairs for which ARP or NDP has ever been answered."""
        self._served: set[tuple[VipPlan, str]] = set()
        """The (VIP, port or URL) pairs that have ever worked from this node."""
        self._is_routed: dict[tuple[str, int], bool] = {}
        """Which form of ARP or NDP request was last answered, by interface and address family.

        The value is the request's `is_routed` flag. That form is tried first the next time.
        """

    @property
    def has_reached_postgresql(self) -> bool:
        return any(target == POSTGRESQL for _, target in self._served)

    async def probe(self, survey: Survey, vips: Sequence[int]) -> Results:
        results = await run_all(
            {
                ProbeKey(vip, label_of(target)): partial(self._one, survey, vip, target)
                for vip in vips
                for target in survey.targets(vip)
            }
        )
        for key, outcome in results.items():
            if (
                key.target == POSTGRESQL
                and is_failure(outcome)
                and self._is_unused(survey, key.vip)
            ):
                results[key] = ProbeOutcome.UNUSED
            elif key.target == POSTGRESQL and outcome in (
                ProbeOutcome.SILENT,
                ProbeOutcome.UNDELIVERED,
                ProbeOutcome.REFUSED,
            ):
                # Nobody asked for this probe, and a firewall may admit only the applications.
                was_open = self.has_reached_postgresql or survey.offer["has_reached_postgresql"]
                results[key] = outcome if was_open else ProbeOutcome.NEVER_OPEN
        return results

    async def _one(self, survey: Survey, vip: int, target: str) -> str:
        if target == ADDRESS:
            return await self._address(survey, vip)
        return await self._service(survey, vip, target)

    async def resolve(self, vip: VipPlan, wait_ms: int) -> set[str] | None:
        """Send one ARP or NDP request for `vip`. Return the MACs that answer; None if unsent."""
        is_routed = self._is_routed.get((vip.interface, vip.family), False)
        return await self._resolver.ask(vip.interface, vip.address, wait_ms, is_routed=is_routed)

    async def _address(self, survey: Survey, number: int) -> str:
        if survey.is_routed(number):
            return ProbeOutcome.ROUTED
        vip, macs = survey.vips[number], survey.offer["macs"]
        expected = {mac for mac, mask in macs.items() if bits_of(mask) >> number & 1}
        if vip.address in survey.plan.routed or not (expected and survey.attached[number].can_ask):
            return ProbeOutcome.NO_LINK
        answers: set[str] = set()
        # A switch may drop a request without a sender, and a host one from a foreign subnet.
        first = self._is_routed.get((vip.interface, vip.family), False)
        for wait_ms, form in zip(WAITS_MS, (first, not first), strict=True):
            found = await self._resolver.ask(vip.interface, vip.address, wait_ms, is_routed=form)
            if found is None:
                return ProbeOutcome.NOT_SENT
            if found & expected:
                self._resolved.add((vip, survey.coordinator))
                self._is_routed[vip.interface, vip.family] = form
                return ProbeOutcome.OK
            answers |= found
        return self._unanswered(survey, number, answers)

    def _unanswered(self, survey: Survey, number: int, answers: set[str]) -> str:
        vip, attached = survey.vips[number], survey.attached[number]
        has_answered = (vip, survey.coordinator) in self._resolved
        if answers - survey.offer["macs"].keys():
            return ProbeOutcome.OTHER_MACHINE if has_answered else ProbeOutcome.PROXIED
        is_lan = bits_of(survey.offer["on_link"]) >> number & 1 or not attached.has_node_address
        should_share = _has_subnet(vip) and (is_lan or answers) and not survey.plan.node.is_witness
        if has_answered or attached.sources or should_share:
            return ProbeOutcome.OTHER_INTERFACE if answers else ProbeOutcome.SILENT
        return ProbeOutcome.NO_PATH

    async def _service(self, survey: Survey, number: int, target: str) -> str:
        vip, offer, attached = survey.vips[number], survey.offer, survey.attached[number]
        source, is_database = source_address(vip), target == POSTGRESQL
        if source in ("", vip.address) or (attached.sources and not attached.is_up):
            return ProbeOutcome.NO_PATH
        outcome = await probe_service(
            vip,
            str(offer["postgresql_port"]) if is_database else target,
            awaits_close=is_database and not offer["logs_connections"],
            on_certificate=partial(self.certificates.__setitem__, ProbeKey(number, target)),
        )
        if outcome == ProbeOutcome.OK:
            self._served.add((vip, target))
        if not is_failure(outcome):
            return outcome
        if offer["in_maintenance"] or (offer["has_stopped_service"] and not is_database):
            return ProbeOutcome.SUSPENDED
        if outcome == ProbeOutcome.SILENT and survey.is_routed(number):
            outcome = ProbeOutcome.UNDELIVERED
        has_path = source in attached.sources or outcome != ProbeOutcome.SILENT
        is_expected = (vip, target) in self._served or (
            has_path and not survey.plan.node.is_witness
        )
        return outcome if is_expected else ProbeOutcome.NO_PATH

    def _is_unused(self, survey: Survey, vip: int) -> bool:
        """Return whether clients seem to use another VIP, or a pooler, to reach PostgreSQL."""
        used = {one for one, target in self._served if target == POSTGRESQL} & {*survey.vips}
        return survey.vips[vip] not in used and bool(used or survey.configured(vip))
