"""Data from the kernel: netlink messages, frames of the network, ICMP, and files in /proc.

The kernel is trusted, but its data must never end a daemon: it may be newer, a message may be cut
off, and others choose parts of the content, such as names or frames.
"""

import errno
import os
import socket
import struct
from collections.abc import Callable
from functools import partial
from random import Random
from typing import Final, cast

from lifecheck.probes import icmp
from tests.fuzz.engine import PAST, REFUSED, VALID, Target, brief
from tests.fuzz.mutate import Mutator, Sample, Span, damaged, noise
from tests.fuzz.texts import pieces_sample
from watchdog.guardian.network import addresses as network_addresses
from watchdog.guardian.network import arp, gate, nft_codec
from watchdog.guardian.programs import processes
from watchdog.shell.monitors.interfaces import Interfaces, RtnetlinkType
from watchdog.system import netlink, procfs

SEQ: Final = 1
_V4: Final = network_addresses.Address(3, socket.AF_INET, bytes((10, 0, 0, 100)), 24)
_V6: Final = network_addresses.Address(4, socket.AF_INET6, bytes(range(16)), 64)
_EDGES: Final = (b"\0", b"\1", b"\xff", b"\x7f", b"\x80")
POOL: Final = (
    *(edge * size for edge in _EDGES for size in (1, 2, 4, 8, 16)),
    *(struct.pack("=I", number) for number in (3, 4, 15, 16, 17, 28, 0x7FFFFFFF, 0xFFFFFFFF)),
    *(struct.pack("=H", number) for number in (0, 1, 3, 4, 5, 0x4001, 0x8001, 0xFFFF)),
    *(netlink.attribute(kind, bytes(size)) for kind in (1, 2, 3, 6) for size in (0, 3, 4, 16, 17)),
    *(b"eth0\0", b"\xff\xfe\0", b"x" * 300, b""),
)


class Kernel:
    """A socket that returns an input as answers, and then a time-out."""

    def __init__(self) -> None:
        self.answers: list[bytes] = []

    def send(self, data: bytes) -> int:
        """Accept the data."""
        return len(data)

    def recv(self, size: int) -> bytes:
        """Return the next answer."""
        if not self.answers:
            raise OSError(errno.EAGAIN, "the kernel says no more")
        return self.answers.pop()[:size]


def _message(kind: int, body: bytes, flags: int = 0) -> Sample:
    """Return one message; its parts are the fields of the header, the body, and words in it."""
    data = struct.pack("=IHHII", 16 + len(body), kind, flags, SEQ, 0) + body
    spans: list[Span] = [(0, 4), (4, 6), (6, 8), (8, 12), (16, len(data))]
    spans += [(at, at + 2) for at in range(16, len(data) - 2, 2)]
    spans += [(at, at + 4) for at in range(16, len(data) - 4, 4)]
    return Sample(data, tuple(span for span in spans if span[0] < span[1]))


def _link(index: int, name: bytes, flags: int = 0x41, family: int = 0) -> bytes:
    return struct.pack("=BxHiII", family, 1, index, flags, 0) + netlink.attribute(3, name + b"\0")


def _rtnetlink_samples() -> list[Sample]:
    done, error = struct.pack("=i", 0), struct.pack("=i", -errno.EEXIST) + bytes(16)
    return [
        _message(netlink.RTM_NEWADDR, network_addresses.address_body(_V4, 5)),
        _message(netlink.RTM_NEWADDR, network_addresses.address_body(_V6), netlink.NLM_F_DUMP_INTR),
        _message(netlink.RTM_DELADDR, network_addresses.address_body(_V4)),
        _message(RtnetlinkType.NEW_LINK, _link(3, b"eth0")),
        _message(
            RtnetlinkType.NEW_LINK, _link(4, b"bond0.100", 0x1) + netlink.attribute(1, bytes(6))
        ),
        _message(RtnetlinkType.NEW_LINK, _link(3, b"port", family=socket.AF_BRIDGE)),
        _message(RtnetlinkType.DELETE_LINK, _link(3, b"eth0")),
        _message(netlink.NLMSG_ERROR, done),
        _message(netlink.NLMSG_ERROR, error),
        _message(netlink.NLMSG_DONE, done),
    ]


def _streams(samples: list[Sample], pool: tuple[bytes, ...]) -> Callable[[Random], bytes]:
    """Return a function that joins several messages, most of them mutated."""
    mutate = Mutator(samples, pool, damage=0.15)

    def make(rng: Random) -> bytes:
        parts = []
        for _ in range(1 + int(rng.random() * 3)):
            part = mutate(rng)
            if rng.random() < 0.8 and len(part) >= 4:
                part = struct.pack("=I", len(part)) + part[4:]
            parts.append(part + bytes(-len(part) % 4))
        if rng.random() < 0.5:
            parts.append(samples[-1].data)
        return b"".join(parts)

    return make


def addresses() -> Target:
    """The guardian's list of addresses, and answers to changes."""
    kernel = Kernel()
    link = network_addresses.AddressSocket.__new__(network_addresses.AddressSocket)
    link._socket = cast("socket.socket", kernel)

    def judge(data: bytes) -> int:
        reached = REFUSED
        for ask in (link.addresses, partial(link.remove, _V4)):
            kernel.answers, link._seq = [data], SEQ - 1
            try:
                found = ask()
            except OSError as error:
                reached = max(reached, REFUSED if error.errno == errno.EBADMSG else PAST)
                continue
            reached = VALID
            for address in found or ():
                assert address.packed, "an address of nothing"
        return reached

    return Target("addresses", _streams(_rtnetlink_samples(), POOL), judge, 50, 20)


def interfaces() -> Target:
    """The addresses and links that the node process watches."""

    def judge(data: bytes) -> int:
        known = Interfaces()
        known.feed(data)
        known.feed(data)
        for address in ("10.0.0.100", ""):
            is_up, why = known.check_address(address)
            assert isinstance(is_up, bool)
            assert len(why) < 500, "a name too long for a line of log"
        if known._addresses or known._names:
            return VALID
        return PAST if known.done else REFUSED

    return Target("interfaces", _streams(_rtnetlink_samples(), POOL), judge, 50, 20)


def link_frames() -> Target:
    """ARP and neighbour messages: every machine on the link may send any frame."""
    mac = bytes.fromhex("020000000001")
    frames = [*arp.announcements(mac, _V4.packed), *arp.announcements(mac, _V6.packed)]
    frames += arp.announcements(bytes(6), _V4.packed)
    frames += [arp.probe(mac, _V4.packed), arp.probe(mac, _V6.packed)]
    for packed in (_V4.packed, _V6.packed):
        source = arp.ChallengeSource(mac, packed, 7)
        frames += arp.ip_requests(source, arp.VipClaim(mac, packed), 0, 7)
    samples = [
        Sample(frame, tuple((at, at + 2) for at in range(0, len(frame) - 1, 2))) for frame in frames
    ]
    mutate = Mutator(samples, POOL, damage=0.3)

    def make(rng: Random) -> bytes:
        return noise(rng, 200) if rng.random() < 0.05 else mutate(rng)

    def judge(data: bytes) -> int:
        if reply := arp.parse_reply(data, 7):
            assert reply.claim.packed in data
        claim = arp.parse_claim(data)
        if claim is None:
            is_known = data[12:14] in {b"\x08\x00", b"\x08\x06", b"\x86\xdd"}
            return (VALID if reply else PAST) if is_known else REFUSED
        assert len(claim.mac) == 6
        assert len(claim.packed) in {4, 16}
        assert claim.mac in data
        assert claim.packed in data
        return VALID

    return Target("link-frames", make, judge, 70, 50)


STAT: Final = b"%s S 1 2 2 0 -1 4194560 9 0 0 0 4 5 0 0 20 0 3 0 77 1000 250 18446744073709551615 0"
NAMES: Final = (b"postgres", b"a) R 1 2 (b", b"", b")", b"((((", b"\xff\xfe", b"x y\nz", b"1 2 3")
NUMBERS: Final = (b"0", b"-1", b"99999999999999999999", b"x", b"", b"1.5", b"\xff", b"0x1", b"1_0")


def proc_files() -> Target:
    """Files in /proc. The first byte selects the file; a process chooses its own name."""
    stat = [pieces_sample(b"17 (" + name + b") " + STAT[3:], rb"\S+") for name in NAMES]
    mutate = Mutator(stat, (*NUMBERS, *NAMES, b" ", b"(", b")"), damage=0.1)
    mounts = pieces_sample(
        b"25 31 0:23 / /sys/fs/cgroup rw,nosuid shared:9 - cgroup2 cgroup2 rw,nsdelegate\n"
        b"36 31 0:30 / /x/a\\040b rw - ext4 /dev/sda1 rw\n",
        rb"\S+",
    )
    other = Mutator([mounts], (b" ", b"\n", b"-", b" - ", b"\xff", b"cgroup2", b""), damage=0.2)

    def make(rng: Random) -> bytes:
        return b"m" + other(rng) if rng.random() < 0.1 else b"s" + mutate(rng)

    def judge(data: bytes) -> int:
        if data[:1] == b"m":
            text = data[1:].decode(errors="surrogateescape")
            return (
                VALID if procfs.find_cgroup_mount(text) + processes.own_cgroup_path(text) else PAST
            )
        found = procfs.parse_stat(data[1:])
        if found is None:
            return REFUSED if b")" not in data else PAST
        assert found.rss % os.sysconf("SC_PAGE_SIZE") == 0
        return VALID

    return Target("proc-files", make, judge, 80, 30)


def echoes() -> Target:
    """Answers to pings; a raw socket also receives those for other programs."""
    nonce = bytes(range(16))
    reply = b"\0\0\0\0\0\x09\0\x01" + nonce
    samples = [
        Sample(reply, ((0, 1), (1, 2), (2, 4), (8, 24))),
        Sample(b"\x45" + bytes(19) + reply, ((0, 1), (20, 21), (21, 22), (28, 44))),
        Sample(b"\x81" + reply[1:], ((0, 1), (1, 2), (8, 24))),
    ]
    mutate = Mutator(samples, (*_EDGES, b"\x4f", b"\x40", b"\x81", bytes(16)), damage=0.3)

    def judge(data: bytes) -> int:
        found = {
            icmp.answered(version, data, raw=raw) for version in (4, 6) for raw in (True, False)
        } - {None}
        assert all(answer is not None and len(answer) == 16 for answer in found)
        return VALID if found else PAST if len(data) >= 24 else REFUSED

    return Target(
        "echoes",
        lambda rng: mutate(rng) if rng.random() < 0.95 else damaged(b"", rng),
        judge,
        50,
        10,
    )


def nft_answers() -> Target:
    """Answers of nf_tables: results of transactions, and lists of tables, chains, sets, rules."""
    name, counts = nft_codec.text(1, "quorumdog"), nft_codec.u32(2, 0) + nft_codec.u32(3, 4)
    handle, hook = nft_codec.u64(4, 9), nft_codec.nest(4, nft_codec.u32(1, 0), nft_codec.u32(2, 5))
    bodies = {
        nft_codec.NEWTABLE: name + counts + handle,
        nft_codec.NEWCHAIN: name
        + nft_codec.u64(2, 5)
        + nft_codec.text(3, "in")
        + hook
        + nft_codec.u32(5, 1),
        nft_codec.NEWSET: name + nft_codec.text(2, "lease") + nft_codec.u64(16, 3),
        nft_codec.NEWRULE: name + nft_codec.text(2, "in") + nft_codec.u64(3, 7),
        nft_codec.NEWGEN: nft_codec.u32(1, 12),
    }
    samples = [
        _message(nft_codec.SUBSYSTEM << 8 | kind, bytes((1, 0, 0, 0)) + body)
        for kind, body in bodies.items()
    ]
    samples += [sample for sample in _rtnetlink_samples() if sample.data[4:6] in {b"\2\0", b"\3\0"}]
    pool = (*POOL, name, handle, hook, counts, nft_codec.text(2, "lease"), nft_codec.u32(1, 1))
    return Target("nft-answers", _streams(samples, pool), _judge_nft, 30, 5)


def _judge_nft(data: bytes) -> int:
    """Call the parsers as `nft.kernel` does, which turns a ValueError into an OSError."""
    reached = REFUSED
    for read in (_outcomes, _things, _generation):
        try:
            read(data)
        except OSError:
            reached = max(reached, PAST)
        except ValueError as error:
            text = brief(str(error), 200)
            is_first = text.startswith(("netlink: ", "nf_tables: "))
            reached = max(reached, REFUSED if is_first else PAST)
        else:
            reached = VALID
    return reached


def _outcomes(data: bytes) -> None:
    for seq, code in nft_codec.outcome(data):
        assert 0 <= seq < 2**32
        assert 0 <= code <= netlink.ERRNO_MAX


def _things(data: bytes) -> None:
    answers, _ = nft_codec.answers(data, SEQ)
    nft_codec.was_torn(data)
    for thing in gate.objects(answers, "quorumdog"):
        assert len(thing.text) < 70_000
    _demand(answers)


def _generation(data: bytes) -> None:
    gate.generation(nft_codec.answers(data, SEQ)[0])


def _demand(answers: list[nft_codec.NftReply]) -> None:
    """Count an input that produced no answer as rejected early."""
    if not answers:
        raise ValueError("nf_tables: nothing")
