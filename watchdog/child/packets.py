"""Packets between the guardian and its children: one struct per packet, over a socketpair.

The layouts are fixed, so the guardian needs no parser for data that comes from a network. A packet
is a byte for its kind, a reserved zero byte (except for helpers), and the fields of one NamedTuple
below, big-endian. Texts are cut to the size of their field and padded with NUL. `n` numbers the
commands that change what the guardian holds; its answers carry the `n` of the last command that it
has obeyed (docs/election.md, "The guardian").
"""

import struct
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple, cast

from watchdog.timing.instant import Instant

VERSION: Final = 2
"""Version of the packets between the guardian and the node process. The plan carries the
guardian's: after an upgrade of the package a guardian still runs that speaks the old one."""
WILL_SIZE_MAX: Final = 256
WILL_ADDRESSES_MAX: Final = 127
PACKET_SIZE_MAX: Final = 8192
TEXT_SIZE: Final = 64
REASON_SIZE: Final = 160
CLAIM_SIZE: Final = 22
"""Bytes: the hardware address of a machine (6) and the VIP that it claims (16, IPv4 as
::ffff:10.0.0.1)."""
CLAIMS_MAX: Final = 11
RECORDS_SIZE_MAX: Final = 1024
_INC_SIZE: Final = 16


class PacketError(ValueError):
    """A packet with an impossible kind, size or value: its sender has a bug."""


# --- node process -> guardian


class NodeUp(NamedTuple):
    """First packet of a node process: its incarnation (16 bytes)."""

    inc: bytes


class OpenRound(NamedTuple):
    """Open round `round` of tenure `no`. The answer is RoundOpened."""

    no: int
    round: int


class Extend(NamedTuple):
    """Move the deadline to `s` + soft. `s`: when the round was sent."""

    n: int
    no: int
    epoch: int
    round: int
    s: Instant


class Escalate(NamedTuple):
    """Go on: take the VIPs and run the hook. `s`: when the round of the lease was sent."""

    n: int
    no: int
    epoch: int
    round: int
    s: Instant


class Deescalate(NamedTuple):
    """Go off now."""

    n: int
    why: str


class ArmExitRelease(NamedTuple):
    """The sealed will of this incarnation, and the (address, port) of every peer."""

    datagram: bytes
    addresses: tuple[tuple[str, int], ...]


class ProbeVip(NamedTuple):
    """Probe for `duration_ms` whether another machine has a VIP (ARP, neighbour solicitation)."""

    rid: int
    duration_ms: int


class CheckReady(NamedTuple):
    """Ask whether an escalation would pass its checks now."""

    rid: int


class Reannounce(NamedTuple):
    """Announce the VIPs again, because a part of the network can be reached again."""


class Notify(NamedTuple):
    """The state of the node has changed: run the state_change hook, if there is one."""

    old: str
    new: str
    old_coordinator: str
    new_coordinator: str
    epoch: int
    reason: str


class TickleConnections(NamedTuple):
    """Send tickle ACKs for these connections (`tcp_sockets.decode`), if this node has the VIPs."""

    records: bytes


class AbortConnections(NamedTuple):
    """Abort the local sockets of these connections, unless this node has the VIPs."""

    records: bytes


# --- guardian -> node process


class Welcome(NamedTuple):
    """First packet to a node process. `gate`, `watchdog`: whether the guardian has them."""

    last_epoch: int
    off_clean: bool
    """Nothing is on and no clean-up is pending."""
    gate: bool = False
    watchdog: bool = False


class RoundOpened(NamedTuple):
    """The round is open. If there is a gate, the kernel has the ticket of this round."""

    no: int
    round: int


class ExtendRefused(NamedTuple):
    """Extend `n` was refused. An accepted one gets no answer: the next round does."""

    n: int


class Escalated(NamedTuple):
    """The VIPs are up and announced."""

    n: int


class Off(NamedTuple):
    """Everything is off, and that was checked. `why`: if it was not asked for.

    It is also the answer to a refused Escalate.
    """

    n: int
    why: str = ""


class OffFailed(NamedTuple):
    """OFF could not be confirmed by hard - slack. The guardian keeps trying."""

    n: int
    why: str


class HookEnded(NamedTuple):
    """The escalation hook of Escalate `n` has ended."""

    n: int
    ok: bool
    detail: str


class ProbeFinished(NamedTuple):
    """Whether another machine answered for a VIP, and which."""

    rid: int
    answered: bool
    detail: str


class VipClaims(NamedTuple):
    """The machines that answered probe `rid`, CLAIM_SIZE bytes each. ProbeFinished follows.

    With more than CLAIMS_MAX machines it is not sent: then nothing is known of any of them.
    """

    rid: int
    claims: tuple[bytes, ...]


class ReadyChecked(NamedTuple):
    """Answer to CheckReady."""

    rid: int
    ok: bool
    reason: str


class Warned(NamedTuple):
    """An alarm of the guardian, for the `status` of the node. An empty text ends the alarm."""

    name: str
    text: str


# --- lifecheck -> guardian


class RestartWanted(NamedTuple):
    """Run the restart action of this check. RestartEnded answers it, even if it is refused."""

    ticket: int
    check: str


# --- guardian -> lifecheck


class RestartEnded(NamedTuple):
    """The restart action of this ticket has ended or did not start. `detail` says why."""

    ticket: int
    ok: bool
    detail: str


# --- keeper -> guardian


class ServerFound(NamedTuple):
    """The database server of this node runs. RequestEnded follows when the guardian knows it."""

    ticket: int
    pid: int
    """Its first process, the postmaster."""
    is_primary: bool
    """It takes writes, or is about to. So it must end when this node goes off."""
    is_alone: bool
    """All processes of its cgroup belong to it."""


class ServerWanted(NamedTuple):
    """Work on the database server with rights that the keeper does not have.

    RequestEnded follows when it is done, which may take hours.
    """

    ticket: int
    work: str
    """adopt, start, resume or rejoin (`watchdog.resources.postgresql.admin`)."""
    node: str
    """The node from which it receives, or its address if it came after the start; empty: none."""


class VipsWanted(NamedTuple):
    """All that comes before the VIPs is done in this epoch: early services, or a promotion."""

    ticket: int
    epoch: int


class PromotionWanted(NamedTuple):
    """Hold the VIPs of this epoch back until VipsWanted.

    The answer is positive once the named server would be killed at the end of the epoch's lease.
    """

    ticket: int
    epoch: int


# --- guardian -> keeper


class RequestEnded(NamedTuple):
    """The request of this ticket was carried out, or not. `detail` says why."""

    ticket: int
    ok: bool
    detail: str


Command = Extend | Escalate | Deescalate
"""The packets with a number `n`."""
ConnectionBatch = TickleConnections | AbortConnections
"""Sent only if the plan has `reset_connections`: an older guardian does not know them."""
ToGuardian = (
    NodeUp
    | OpenRound
    | Command
    | ArmExitRelease
    | ProbeVip
    | CheckReady
    | Notify
    | Reannounce
    | ConnectionBatch
)
ToNode = (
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
)

FromKeeper = ServerFound | ServerWanted | VipsWanted | PromotionWanted
"""What the keeper may ask the guardian for. Each request has a ticket."""

Packet = ToGuardian | ToNode | RestartWanted | RestartEnded | FromKeeper | RequestEnded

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
    (97, RestartEnded, "q?r"),
    (161, ServerFound, "qq??"),
    (162, ServerWanted, "qtt"),
    (163, VipsWanted, "qq"),
    (164, PromotionWanted, "qq"),
    (225, RequestEnded, "q?r"),
)
"""(kind byte, packet, one letter per field). The high bits of the kind are the direction."""
_FORMATS: Final = {
    "q": "Q",
    "?": "B",
    "s": "QQ",
    "i": "16s",
    "t": f"{TEXT_SIZE}s",
    "r": f"{REASON_SIZE}s",
    "w": f"H{WILL_SIZE_MAX}s",
    "b": f"H{RECORDS_SIZE_MAX}s",
    "a": "B" + f"{TEXT_SIZE - 16}sH" * WILL_ADDRESSES_MAX,
    "c": "B" + f"{CLAIM_SIZE}s" * CLAIMS_MAX,
}
"""Letters: q number below 2**64, ? flag, s instant, i incarnation, t and r text, w will, a
addresses, c claims, b connection records."""


_DIRECTION: Final = 0b1110_0000
"""The bits of a kind that are the direction."""
_BY_NODE, _BY_LIFECHECK, _TO_NODE, _TO_LIFECHECK, _BY_KEEPER, _TO_KEEPER = 0, 32, 64, 96, 160, 224
_OF_HELPER: Final = 32
"""This bit is set in all packets to and from helpers. They have no reserved byte."""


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
    """The bytes of a packet, at most PACKET_SIZE_MAX. A field out of range is our own bug."""
    kind = _BY_PACKET[type(packet)]
    values: list[int | bytes] = [kind.number]
    if not kind.number & _OF_HELPER:
        values.append(0)
    for letter, value in zip(kind.letters, packet, strict=True):
        values += _flatten(letter, value)
    return kind.layout.pack(*values)


def unpack_to_guardian(data: bytes) -> ToGuardian:
    """Decode a packet of the node process. Raises PacketError."""
    return cast("ToGuardian", _unpack(data, _BY_NODE, "the guardian"))


def unpack_to_node(data: bytes) -> ToNode:
    """Decode a packet of the guardian to the node process. Raises PacketError."""
    return cast("ToNode", _unpack(data, _TO_NODE, "the node process"))


def unpack_from_lifecheck(data: bytes) -> RestartWanted:
    """Decode a packet of lifecheck. Raises PacketError."""
    return cast("RestartWanted", _unpack(data, _BY_LIFECHECK, "the guardian from lifecheck"))


def unpack_to_lifecheck(data: bytes) -> RestartEnded:
    """Decode a packet of the guardian to lifecheck. Raises PacketError."""
    return cast("RestartEnded", _unpack(data, _TO_LIFECHECK, "lifecheck"))


def unpack_from_keeper(data: bytes) -> FromKeeper:
    """Decode a packet of the keeper. Raises PacketError."""
    return cast("FromKeeper", _unpack(data, _BY_KEEPER, "the guardian from the keeper"))


def unpack_to_keeper(data: bytes) -> RequestEnded:
    """Decode a packet of the guardian to the keeper. Raises PacketError."""
    return cast("RequestEnded", _unpack(data, _TO_KEEPER, "the keeper"))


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
            return [_cut(value, TEXT_SIZE if letter == "t" else REASON_SIZE)]
        case "w" | "b", bytes():
            assert len(value) <= (WILL_SIZE_MAX if letter == "w" else RECORDS_SIZE_MAX), "too long"
            return [len(value), value]
        case "a", tuple():
            return _flatten_addresses(value)
        case "c", tuple():
            assert len(value) <= CLAIMS_MAX, "too many claims"
            return [len(value), *value, *[b""] * (CLAIMS_MAX - len(value))]
        case _:
            raise AssertionError(f"field {letter!r} cannot be {value!r}")


def _flatten_addresses(addresses: tuple[tuple[str, int], ...]) -> list[int | bytes]:
    assert len(addresses) <= WILL_ADDRESSES_MAX, "too many addresses"
    fields: list[int | bytes] = [len(addresses)]
    for address, port in addresses:
        assert len(address) <= TEXT_SIZE - 16, "no address is that long"
        fields += [address.encode(), port]
    return fields + [b"", 0] * (WILL_ADDRESSES_MAX - len(addresses))


def _cut(text: str, size: int) -> bytes:
    # Cut between characters: half a character could not be decoded.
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
    if count > WILL_ADDRESSES_MAX:
        raise PacketError(f"{count} addresses")
    pairs = [
        (_text(cast("bytes", next(values))), cast("int", next(values)))
        for _ in range(WILL_ADDRESSES_MAX)
    ]
    return tuple(pairs[:count])


def _claims(count: int, values: Iterator[int | bytes]) -> tuple[bytes, ...]:
    if count > CLAIMS_MAX:
        raise PacketError(f"{count} claims")
    claims = [cast("bytes", next(values)) for _ in range(CLAIMS_MAX)]
    return tuple(claims[:count])
