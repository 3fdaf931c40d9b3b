"""Packets between the privileged guardian process and its children, sent over socketpairs.

The guardian adds and removes the VIPs. Its children are the *node process*, which runs the
election, the health-check process, the script runner, and the *resource managers*, which run
PostgreSQL (the *keeper*) and the services.

The layouts are fixed, so the guardian needs no parser for data that originates on the network. A
packet is a kind byte, followed by the fields of one NamedTuple below, big-endian. Packets to or
from the node process or script runner have a reserved zero byte after the kind. Strings are
truncated and padded with NUL.

The field `no` identifies a period of leadership, and `round` identifies a lease renewal in that
period. `epoch` is the cluster-wide number of that period. `n` is the sequence number of a command
that changes what the guardian holds. Replies carry the `n` of the last executed command
(docs/internals/election.md, "The guardian").
"""

import struct
from collections.abc import Callable, Iterator
from enum import IntEnum
from typing import Final, NamedTuple, cast

from watchdog.timing.instant import Instant

VERSION: Final = 2
"""Packet format version. The guardian passes it to children, which may be newer after upgrades."""
EXIT_RELEASE_SIZE_MAX: Final = 256
EXIT_RELEASE_ADDRESSES_MAX: Final = 127
PACKET_SIZE_MAX: Final = 8192
TEXT_SIZE: Final = 64
REASON_SIZE: Final = 160
CLAIM_SIZE: Final = 22
"""Size of a VIP probe answer: MAC address (6 bytes) and VIP (16 bytes, IPv4-mapped if IPv4)."""
CLAIMS_MAX: Final = 11
RECORDS_SIZE_MAX: Final = 1024
STORE_EPOCH: Final = 1 << 63
"""A flag in the request ID of CheckReady that asks the guardian to store an epoch in advance, so
that a failover need not wait for the disk. The other bits are the epoch in which this node expects
to add the VIPs, or 0 for none. The guardian writes it to disk and then replies. An older guardian
treats the request as an ordinary check."""
STILL_VOTING: Final = 1 << 62
"""A special request ID for CheckReady. With it, a node process that is shutting down asks not to be
killed yet, because the coordinator may still need its vote. An older guardian treats the request as
an ordinary check."""
RESTARTING: Final = STILL_VOTING + 1
"""The request ID with which the guardian answers STILL_VOTING if the daemon is being restarted
rather than stopped."""
VERIFY_PROVIDERS: Final = STILL_VOTING + 2
"""A special request ID for CheckReady, which has the providers of the external addresses called
now. An older guardian treats the request as an ordinary check, and answers with this ID."""
PROVIDERS_VERIFIED: Final = STILL_VOTING + 3
"""The request ID with which the guardian reports the result of VERIFY_PROVIDERS."""
QUOTED_CLAIM: Final = STILL_VOTING + 4
"""A special request ID for VipClaims. Its one claim has the addresses that the next packet quotes
in its text: the alarm `arp_cache`, or a VipAnswered while this node holds the VIPs. No probe has
this ID, so an older node process ignores the packet."""
ASK_NONE: Final = 0
ASK_ECHO: Final = 1
ASK_NEIGHBOUR: Final = 2
"""The values of `ProbeGateway.method`: send no request to the gateway, send an ICMP echo request,
or send an ARP or NDP request."""
_INC_SIZE: Final = 16


class PacketError(ValueError):
    """A packet has an invalid kind, size or value, which indicates a bug in its sender."""


class NotifyState(IntEnum):
    """The state of a node as keepalived names it to notify scripts."""

    UNKNOWN = 0
    BACKUP = 1
    MASTER = 2
    FAULT = 3
    STOP = 4
    RELEASING = 5
    """The node has stopped being MASTER, and its next state is not decided yet. No notify script
    runs for this state."""


# --- node process -> guardian


class NodeUp(NamedTuple):
    """The first packet from a node process; `inc` is the 16-byte ID of this run of the process."""

    inc: bytes


class OpenRound(NamedTuple):
    """Tells the guardian that lease renewal `round` of leadership period `no` is about to start."""

    no: int
    round: int


class Extend(NamedTuple):
    """Asks the guardian to renew the lease from time `s`, when the heartbeat was sent."""

    n: int
    no: int
    epoch: int
    round: int
    s: Instant


class Escalate(NamedTuple):
    """Asks the guardian to add the VIPs and run the escalation hook; the lease began at `s`."""

    n: int
    no: int
    epoch: int
    round: int
    s: Instant


class Deescalate(NamedTuple):
    """Asks the guardian to release the VIPs and stop this node's resources immediately."""

    n: int
    why: str


class ArmExitRelease(NamedTuple):
    """Gives the guardian a lease release datagram to send to the peers if the node process dies."""

    datagram: bytes
    addresses: tuple[tuple[str, int], ...]


class ProbeVip(NamedTuple):
    """Asks the guardian to probe by ARP or NDP whether another machine holds a VIP."""

    rid: int
    duration_ms: int


class ProbeGateway(NamedTuple):
    """Asks the guardian to probe the gateway, and to broadcast an ARP or NDP request for a VIP.

    A two-node cluster uses this to decide which node may hold the VIPs when the nodes cannot reach
    each other. A `rank` other than 0 tells the peer that this node is about to take the VIPs. Once
    they are up, the guardian broadcasts that it holds them instead. The packet is sent only with
    `two_node = "gateway"`, so it never reaches a guardian that is too old for that mode.
    """

    rid: int
    method: int
    rank: int


class IgnoreClaims(NamedTuple):
    """Tells the guardian which answers for a VIP it may ignore during the next ProbeGateway.

    Each entry of `claims` has the MAC address of a machine outside the cluster, and the VIP for
    which that machine answers.
    """

    claims: tuple[bytes, ...]


class ProbeNeighbour(NamedTuple):
    """Asks the guardian to send an ARP or NDP request for `address` on the interface of a VIP."""

    interface: str
    address: str


class ResolveAddress(NamedTuple):
    """Asks the guardian to send one ARP or NDP request for a VIP, and to report who answers.

    The guardian collects answers for `wait_ms`. With `is_routed`, the request has this host's usual
    source address; otherwise it has 0.0.0.0 or the link-local address. Older guardians reject this
    packet, so it is sent only if `Plan.vip_probes` is set.
    """

    rid: int
    interface: str
    address: str
    is_routed: bool
    wait_ms: int


class CheckReady(NamedTuple):
    """Asks the guardian whether this node could add the VIPs and run its hooks now."""

    rid: int


class Reannounce(NamedTuple):
    """Asks the guardian to announce the VIPs again, because an interface or peer link came up."""


class Notify(NamedTuple):
    """Reports a node state change, so that the guardian runs the state_change hook, if any."""

    old: str
    new: str
    old_coordinator: str
    new_coordinator: str
    epoch: int
    reason: str


class StateReported(NamedTuple):
    """Reports the node's keepalived state (a NotifyState) and priority, for the notify scripts.

    It is sent only if such scripts are configured, so it never reaches a guardian that is too old
    to support them.
    """

    state: int
    priority: int


class TickleConnections(NamedTuple):
    """Asks the guardian, if it holds the VIPs, to send ACKs that reset stale TCP connections."""

    records: bytes


class AbortConnections(NamedTuple):
    """Asks the guardian, unless it holds the VIPs, to abort the listed local TCP sockets."""

    records: bytes


# --- guardian -> node process


class Welcome(NamedTuple):
    """The first packet from the guardian to the node process.

    `gate` is True if nftables rules block VIP traffic whenever this node has no valid lease.
    """

    last_epoch: int
    off_clean: bool
    """True if this node holds no VIPs or resources, and no release of them is pending."""
    gate: bool = False
    watchdog: bool = False


class RoundOpened(NamedTuple):
    """Tells the node process that it may send the heartbeat for lease renewal number `round`."""

    no: int
    round: int


class ExtendRefused(NamedTuple):
    """Tells the node process that its lease renewal request `n` was refused. Success is silent."""

    n: int


class Escalated(NamedTuple):
    """Tells the node process that the guardian has added and announced the VIPs.

    If services are configured, it is sent earlier, as soon as the services are permitted to start.
    """

    n: int


class Off(NamedTuple):
    """Reports that the VIPs are released or were refused; `why` explains an unrequested release."""

    n: int
    why: str = ""


class OffFailed(NamedTuple):
    """The VIPs and resources were not confirmed released in time. The guardian keeps trying."""

    n: int
    why: str


class HookEnded(NamedTuple):
    """Reports that the escalation hook has exited; `n` is the number of the Escalate request."""

    n: int
    ok: bool
    detail: str


class ProbeFinished(NamedTuple):
    """The result of an ARP or NDP probe: whether another machine answered for a VIP, and which."""

    rid: int
    answered: bool
    detail: str


class VipClaims(NamedTuple):
    """The MAC address and VIP of each machine that answered the ARP or NDP probe with ID `rid`.

    This packet precedes ProbeFinished. It is omitted if more than CLAIMS_MAX machines answered, so
    the node process then does not learn which ones did. See also QUOTED_CLAIM.
    """

    rid: int
    claims: tuple[bytes, ...]


class AddressResolved(NamedTuple):
    """The MAC address and VIP of each machine that answered the ResolveAddress with ID `rid`."""

    rid: int
    was_sent: bool
    claims: tuple[bytes, ...]


class GatewayAnswered(NamedTuple):
    """A gateway has answered the ProbeGateway with ID `rid`."""

    rid: int


class VipAnswered(NamedTuple):
    """A host, cache or proxy has answered for a VIP. Only a few are sent per ProbeGateway."""

    detail: str
    has_vips: bool
    """True if the VIPs were up on this node at that time."""


class ContenderSeen(NamedTuple):
    """The peer has broadcast that it is about to take the VIPs. `rank` breaks a tie."""

    rank: int


class RivalSeen(NamedTuple):
    """Another node has broadcast that it holds the VIPs in `epoch`, while this one holds them."""

    epoch: int
    rank: int


class NeighbourAnswered(NamedTuple):
    """The address of an earlier ProbeNeighbour has answered."""

    interface: str
    address: str


class ExternalState(NamedTuple):
    """Tells the node process where an external address, such as a cloud IP, currently points.

    The guardian learns this from the address's provider program. The packet is not an input of the
    election's state machine.
    """

    key: str
    epoch: int
    """The epoch in which this node holds the lease; 0 on a standby."""
    location: str
    """The provider's last successful answer: `here`, `elsewhere` or `pending`. It is `unknown`
    before the first such answer, and again after this node has become coordinator."""
    is_contested: bool
    failure: str
    """The kind of error while calls to the provider keep failing: `unknown` or `misconfigured`. It
    is empty while they succeed."""
    detail: str
    remedy: str


class ReadyChecked(NamedTuple):
    """The guardian's reply on whether this node could acquire the VIPs now, and if not, why."""

    rid: int
    ok: bool
    reason: str


class Warned(NamedTuple):
    """An alarm raised by the guardian, shown in `status`. An empty text clears the alarm."""

    name: str
    text: str


# --- lifecheck -> guardian


class RestartWanted(NamedTuple):
    """Asks the guardian to run a health check's restart command. `ticket` is the request ID."""

    ticket: int
    check: str


# --- guardian -> lifecheck


class RestartEnded(NamedTuple):
    """The restart command with request ID `ticket` has exited or could not start."""

    ticket: int
    ok: bool
    detail: str


# --- keeper -> guardian


class ServerFound(NamedTuple):
    """Registers the running PostgreSQL server with the guardian. The reply is RequestEnded."""

    ticket: int
    pid: int
    """The process ID of the postmaster."""
    is_primary: bool
    """True if the server accepts writes, or soon will, and so must be killed if the lease ends."""
    is_alone: bool
    """The server's cgroup contains no processes other than the server's own."""


class ServerWanted(NamedTuple):
    """Asks the guardian to run a privileged PostgreSQL job. The reply may take hours."""

    ticket: int
    work: str
    """The name of a command of `watchdog.resources.postgresql.admin`, such as `start` or
    `rejoin`."""
    node: str
    """The name of the node to replicate from, or "" if the job needs none. A node that joined after
    the guardian started is given by its address, because the guardian does not know its name."""


class VipsWanted(NamedTuple):
    """Tells the guardian that the services or PostgreSQL are ready for the VIPs in `epoch`."""

    ticket: int
    epoch: int


class PromotionWanted(NamedTuple):
    """Asks the guardian to withhold the VIPs of `epoch` until PostgreSQL has been promoted.

    A positive reply guarantees that the guardian will kill the server if the lease expires.
    """

    ticket: int
    epoch: int


# --- guardian -> keeper


class RequestEnded(NamedTuple):
    """The guardian's reply to a resource manager's request; `detail` explains a failure."""

    ticket: int
    ok: bool
    detail: str


# --- guardian -> script runner


class StateEntered(NamedTuple):
    """The node's current NotifyState and priority. It may repeat the previous packet."""

    state: int
    priority: int


# --- script runner -> guardian


class MasterScriptsRan(NamedTuple):
    """Why a script failed at the latest change to MASTER, or "". Older guardians reject it."""

    error: str


Command = Extend | Escalate | Deescalate
"""The commands that carry a sequence number `n`."""
ConnectionBatch = TickleConnections | AbortConnections
"""Packets sent only if `reset_connections` is configured, as an older guardian rejects them."""
ProbeAnswer = GatewayAnswered | VipAnswered | ContenderSeen | RivalSeen
ToGuardian = (
    NodeUp
    | OpenRound
    | Command
    | ArmExitRelease
    | ProbeVip
    | ProbeGateway
    | IgnoreClaims
    | ProbeNeighbour
    | ResolveAddress
    | CheckReady
    | Notify
    | StateReported
    | Reannounce
    | ConnectionBatch
)
ToCore = (
    Welcome
    | RoundOpened
    | ExtendRefused
    | Escalated
    | Off
    | OffFailed
    | HookEnded
    | ProbeFinished
    | ReadyChecked
    | Warned
    | VipClaims
    | ProbeAnswer
)
ToNode = ToCore | NeighbourAnswered | ExternalState

FromKeeper = ServerFound | ServerWanted | VipsWanted | PromotionWanted
"""The requests from a resource manager to the guardian. `ticket` is the request ID."""

Packet = (
    StateEntered
    | MasterScriptsRan
    | ToGuardian
    | ToNode
    | AddressResolved
    | RestartWanted
    | RestartEnded
    | FromKeeper
    | RequestEnded
)

_LAYOUT: Final[tuple[tuple[int, type[Packet], str], ...]] = (
    (1, NodeUp, "i"),
    (2, OpenRound, "qq"),
    (3, Extend, "qqqqs"),
    (4, Escalate, "qqqqs"),
    (5, Deescalate, "qr"),
    (6, ArmExitRelease, "wa"),
    (7, ProbeVip, "qq"),
    (8, CheckReady, "q"),
    (9, Notify, "ttttqr"),
    (10, Reannounce, ""),
    (11, TickleConnections, "b"),
    (12, AbortConnections, "b"),
    (13, ProbeGateway, "qqq"),
    (14, IgnoreClaims, "c"),
    (15, ProbeNeighbour, "tt"),
    (20, ResolveAddress, "qtt?q"),
    (25, StateReported, "qq"),
    (33, RestartWanted, "qt"),
    (65, Welcome, "q???"),
    (66, RoundOpened, "qq"),
    (67, ExtendRefused, "q"),
    (68, Escalated, "q"),
    (69, Off, "qr"),
    (70, OffFailed, "qr"),
    (71, HookEnded, "q?r"),
    (72, ProbeFinished, "q?r"),
    (73, ReadyChecked, "q?r"),
    (74, Warned, "tr"),
    (75, VipClaims, "qc"),
    (76, GatewayAnswered, "q"),
    (77, VipAnswered, "r?"),
    (78, ContenderSeen, "q"),
    (79, RivalSeen, "qq"),
    (80, NeighbourAnswered, "tt"),
    (85, ExternalState, "tqt?trr"),
    (90, AddressResolved, "q?c"),
    (97, RestartEnded, "q?r"),
    (129, StateEntered, "qq"),
    (161, ServerFound, "qq??"),
    (162, ServerWanted, "qtt"),
    (163, VipsWanted, "qq"),
    (164, PromotionWanted, "qq"),
    (193, MasterScriptsRan, "r"),
    (225, RequestEnded, "q?r"),
)
"""The kind byte and the field formats of each packet class. `_FORMATS` defines the letters."""
_FORMATS: Final = {
    "q": "Q",
    "?": "B",
    "s": "QQ",
    "i": "16s",
    "t": f"{TEXT_SIZE}s",
    "r": f"{REASON_SIZE}s",
    "w": f"H{EXIT_RELEASE_SIZE_MAX}s",
    "b": f"H{RECORDS_SIZE_MAX}s",
    "a": "B" + f"{TEXT_SIZE - 16}sH" * EXIT_RELEASE_ADDRESSES_MAX,
    "c": "B" + f"{CLAIM_SIZE}s" * CLAIMS_MAX,
}
"""The struct format of each letter. q: integer, ?: flag, s: instant, i: incarnation, t and r: text,
w: exit release, b: connection records, a: addresses, c: VIP claims."""


_DIRECTION: Final = 0b1110_0000
_BY_NODE, _BY_LIFECHECK, _TO_NODE, _TO_LIFECHECK, _BY_KEEPER, _TO_KEEPER = 0, 32, 64, 96, 160, 224
_TO_SCRIPTS, _BY_SCRIPTS = 128, 192
_OF_HELPER: Final = 32
"""The bit that is set in the kind byte of packets to or from the health-check process or a resource
manager. These packets have no reserved byte."""


class _Kind(NamedTuple):
    number: int
    packet: type[Packet]
    letters: str
    layout: struct.Struct


def _kinds() -> Iterator[_Kind]:
    for number, packet, letters in _LAYOUT:
        head = ">B" if number & _OF_HELPER else ">BB"
        layout = struct.Struct(head + "".join(_FORMATS[letter] for letter in letters))
        assert layout.size <= PACKET_SIZE_MAX, packet
        yield _Kind(number, packet, letters, layout)


_BY_NUMBER: Final = {kind.number: kind for kind in _kinds()}
_BY_PACKET: Final = {kind.packet: kind for kind in _kinds()}


def pack(packet: Packet) -> bytes:
    """Encode `packet` in at most PACKET_SIZE_MAX bytes. A field out of range is a caller's bug."""
    kind = _BY_PACKET[type(packet)]
    values: list[int | bytes] = [kind.number]
    if not kind.number & _OF_HELPER:
        values.append(0)
    for letter, value in zip(kind.letters, packet, strict=True):
        values += _flatten(letter, value)
    return kind.layout.pack(*values)


def unpack_to_guardian(data: bytes) -> ToGuardian:
    """Decode a packet from the node process to the guardian. Raises PacketError."""
    return cast("ToGuardian", _unpack(data, _BY_NODE, "the guardian"))


def unpack_to_node(data: bytes) -> ToNode | AddressResolved:
    """Decode a packet from the guardian to the node process. Raises PacketError."""
    return cast("ToNode | AddressResolved", _unpack(data, _TO_NODE, "the node process"))


def unpack_from_lifecheck(data: bytes) -> RestartWanted:
    """Decode a packet from the health-check process to the guardian. Raises PacketError."""
    return cast("RestartWanted", _unpack(data, _BY_LIFECHECK, "the guardian from lifecheck"))


def unpack_to_lifecheck(data: bytes) -> RestartEnded:
    """Decode a packet from the guardian to the health-check process. Raises PacketError."""
    return cast("RestartEnded", _unpack(data, _TO_LIFECHECK, "lifecheck"))


def unpack_from_keeper(data: bytes) -> FromKeeper:
    """Decode a packet from a resource manager to the guardian. Raises PacketError."""
    return cast("FromKeeper", _unpack(data, _BY_KEEPER, "the guardian from the keeper"))


def unpack_to_keeper(data: bytes) -> RequestEnded:
    """Decode a packet from the guardian to a resource manager. Raises PacketError."""
    return cast("RequestEnded", _unpack(data, _TO_KEEPER, "the keeper"))


def unpack_to_scripts(data: bytes) -> StateEntered:
    """Decode a packet from the guardian to a script runner. Raises PacketError."""
    return cast("StateEntered", _unpack(data, _TO_SCRIPTS, "the script runner"))


def unpack_from_scripts(data: bytes) -> MasterScriptsRan:
    """Decode a packet from a script runner to the guardian. Raises PacketError."""
    return cast(
        "MasterScriptsRan", _unpack(data, _BY_SCRIPTS, "the guardian from the script runner")
    )


def _unpack(data: bytes, direction: int, receiver: str) -> Packet:
    kind = _BY_NUMBER.get(data[0]) if data else None
    if kind is None:
        raise PacketError(f"unknown kind {data[:1].hex() or 'of an empty packet'}")
    if kind.number & _DIRECTION != direction:
        raise PacketError(f"kind {kind.number} is not for {receiver}")
    if len(data) != kind.layout.size:
        raise PacketError(f"{kind.packet.__name__} of {len(data)} bytes, not {kind.layout.size}")
    values = iter(kind.layout.unpack(data)[1:])
    if not kind.number & _OF_HELPER and (reserved := next(values)):
        raise PacketError(f"{kind.packet.__name__} has {reserved} in its reserved byte")
    make = cast("Callable[..., Packet]", kind.packet)
    return make(*[_restore(letter, values) for letter in kind.letters])


def _flatten(letter: str, value: object) -> list[int | bytes]:
    match letter, value:
        case "q" | "?", int():
            return [int(value)]
        case "i", bytes():
            assert len(value) == _INC_SIZE, "an incarnation has 16 bytes"
            return [value]
        case "s", Instant():
            return [*value]
        case "t" | "r", str():
            return [_truncate(value, TEXT_SIZE if letter == "t" else REASON_SIZE)]
        case "w" | "b", bytes():
            assert len(value) <= (EXIT_RELEASE_SIZE_MAX if letter == "w" else RECORDS_SIZE_MAX), (
                "too long"
            )
            return [len(value), value]
        case "a", tuple():
            return _flatten_addresses(value)
        case "c", tuple():
            assert len(value) <= CLAIMS_MAX, "too many claims"
            return [len(value), *value, *[b""] * (CLAIMS_MAX - len(value))]
        case _:
            raise AssertionError(f"field {letter!r} cannot be {value!r}")


def _flatten_addresses(addresses: tuple[tuple[str, int], ...]) -> list[int | bytes]:
    assert len(addresses) <= EXIT_RELEASE_ADDRESSES_MAX, "too many addresses"
    fields: list[int | bytes] = [len(addresses)]
    for address, port in addresses:
        assert len(address) <= TEXT_SIZE - 16, "no address is that long"
        fields += [address.encode(), port]
    return fields + [b"", 0] * (EXIT_RELEASE_ADDRESSES_MAX - len(addresses))


def _truncate(text: str, size: int) -> bytes:
    # Truncate at a character boundary, so that the result is still valid UTF-8.
    return text.encode()[:size].decode(errors="ignore").encode()


def _restore(letter: str, values: Iterator[int | bytes]) -> object:
    match letter:
        case "q" | "i":
            return next(values)
        case "?":
            return _flag(cast("int", next(values)))
        case "s":
            return Instant(cast("int", next(values)), cast("int", next(values)))
        case "t" | "r":
            return _text(cast("bytes", next(values)))
        case "w" | "b":
            what = "will" if letter == "w" else "records"
            return _sized(what, cast("int", next(values)), cast("bytes", next(values)))
        case "c":
            return _claims(cast("int", next(values)), values)
        case _:
            return _addresses(cast("int", next(values)), values)


def _flag(value: int) -> bool:
    if value > 1:
        raise PacketError(f"flag of {value}")
    return bool(value)


def _text(field: bytes) -> str:
    try:
        return field.rstrip(b"\0").decode()
    except UnicodeDecodeError:
        raise PacketError("text that is not UTF-8") from None


def _sized(what: str, size: int, field: bytes) -> bytes:
    if size > len(field):
        raise PacketError(f"{what} of {size} bytes")
    return field[:size]


def _addresses(count: int, values: Iterator[int | bytes]) -> tuple[tuple[str, int], ...]:
    if count > EXIT_RELEASE_ADDRESSES_MAX:
        raise PacketError(f"{count} addresses")
    pairs = [
        (_text(cast("bytes", next(values))), cast("int", next(values)))
        for _ in range(EXIT_RELEASE_ADDRESSES_MAX)
    ]
    return tuple(pairs[:count])


def _claims(count: int, values: Iterator[int | bytes]) -> tuple[bytes, ...]:
    if count > CLAIMS_MAX:
        raise PacketError(f"{count} claims")
    claims = [cast("bytes", next(values)) for _ in range(CLAIMS_MAX)]
    return tuple(claims[:count])
