"""Connects to a service at a VIP as a client would, and leaves as few traces as possible.

A port is probed without completing the TCP handshake: the last ACK is held back, and a reset is
sent instead. The server therefore never sees a connection, which MariaDB would count toward
`max_connect_errors` and sshd would log. PostgreSQL silently closes a connection on which nothing
was sent, which also proves that it can start a backend. No name is ever resolved.
"""

import asyncio
import contextlib
import errno
import re
import socket
import struct
from datetime import UTC, datetime
from typing import Final

from lifecheck.probes import http_protocol
from lifecheck.probes.endpoint import join
from lifecheck.probes.http_protocol import Url
from lifecheck.probes.stream import PlainStream, TlsStream, handshake
from watchdog.core.readiness.probe_facts import ProbeOutcome
from watchdog.plan.model import VipPlan
from watchdog.timing import clock

CONNECT_S: Final = 1.5
"""The timeout for connecting, which allows for one retransmission of the SYN."""
RESPONSE_S: Final = 3.0
ROUTER_PORT: Final = "53"
"""The port at which a router is probed: DNS is rarely filtered, and a reset is an answer too."""
STATUS_LINE_MAX: Final = 256
DENIED: Final = (401, 403, 429)
"""HTTP errors with which a working server turns away only this client."""
LOCAL_ERRORS: Final = (errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM, errno.EADDRNOTAVAIL)
_VALIDITY: Final = re.compile(rb"\x30\x1e\x17\x0d\d{12}Z\x17\x0d(\d{12})Z")
"""The two dates of a certificate that ends before 2050, in DER (RFC 5280, 4.1.2.5)."""
_RESET_ON_CLOSE: Final = struct.pack("ii", 1, 0)


def label_of(target: str) -> str:
    """Return a port or URL as it is shown: without the query, which may hold a token."""
    return target.partition("?")[0][:100]


def source_address(vip: VipPlan) -> str:
    """Return the address from which this host would connect to `vip`; "" without a route."""
    with contextlib.suppress(OSError), _socket(vip, socket.SOCK_DGRAM) as udp:
        udp.connect(_destination(vip, 9))  # sends nothing
        return str(udp.getsockname()[0]).partition("%")[0]
    return ""


async def probe(
    vip: VipPlan,
    target: str,
    *,
    awaits_close: bool = False,
    connect_s: float = CONNECT_S,
    source: str = "",
    checks_expiry: bool = False,
) -> str:
    """Connect to `vip` and return the outcome. `target` is a port, a URL or the path of a URL.

    The host name in a URL is sent to the server, but never resolved.
    """
    is_connected = False
    try:
        whole = f"http://{join(vip.address, 80)}{target}" if target.startswith("/") else target
        url = None if target.isdecimal() else http_protocol.parse_url(whole)
        with _socket(vip, socket.SOCK_STREAM) as connection:
            if source:
                connection.bind(_destination(vip._replace(address=source), 0))
            if not (url or awaits_close):
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 0)
                connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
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
                if url:
                    return await _get(connection, url, checks_expiry=checks_expiry)
                return ProbeOutcome.OK
    except OSError as error:
        return _outcome_of(error, is_connected=is_connected)
    except (ValueError, OverflowError):
        return ProbeOutcome.NOT_SENT


async def probe_router(vip: VipPlan, router: str, own_address: str) -> str:
    """On the holder of `vip`, find out whether `router` sends the packets for it to this host.

    Silence means nothing if `own_address` gets no answer either. That goes first, so that no ARP
    request from the VIP corrects the router's entry.
    """
    for source in filter(None, (own_address, vip.address)):
        outcome = await probe(vip._replace(address=router), ROUTER_PORT, source=source)
        if outcome not in (ProbeOutcome.OK, ProbeOutcome.REFUSED):
            return outcome if source == vip.address else ProbeOutcome.NOT_SENT
    return ProbeOutcome.OK


def _outcome_of(error: OSError, *, is_connected: bool) -> ProbeOutcome:
    if is_connected:
        return ProbeOutcome.HANGS if isinstance(error, TimeoutError) else ProbeOutcome.BAD_REPLY
    if isinstance(error, PermissionError) or error.errno in LOCAL_ERRORS:
        return ProbeOutcome.NOT_SENT
    return ProbeOutcome.REFUSED if isinstance(error, ConnectionError) else ProbeOutcome.SILENT


async def _get(connection: socket.socket, url: Url, *, checks_expiry: bool) -> str:
    stream: PlainStream | TlsStream = PlainStream(connection)
    if url.tls:
        host = url.host.encode()  # a str would load the IDNA codec from the disk
        stream = await handshake(connection, http_protocol.tls_context(), host)
        if checks_expiry and _has_expired(stream.certificate()):
            return ProbeOutcome.EXPIRED
    await stream.send(http_protocol.request(url))
    head = b""
    while b"\n" not in head and len(head) < STATUS_LINE_MAX:
        if not (piece := await stream.recv(STATUS_LINE_MAX)):
            break
        head += piece
    status = http_protocol.parse_status(head)
    if status is None:
        return ProbeOutcome.BAD_REPLY
    await _drain(stream)
    return ProbeOutcome.OK if status < 400 or status in DENIED else str(status)


def _has_expired(certificate: bytes) -> bool:
    """Return whether a DER certificate has expired.

    The date is found by a pattern, as `ssl` decodes only certificates of a known issuer.
    """
    found, now = _VALIDITY.search(certificate), datetime.fromtimestamp(clock.wall_ms() / 1000, UTC)
    return found is not None and found[1].decode() < f"{now:%y%m%d%H%M%S}"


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
