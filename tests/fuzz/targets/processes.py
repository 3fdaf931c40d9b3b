"""Packets between the processes of a node, and the output of hooks."""

import os
from collections.abc import Callable
from random import Random
from typing import Final, cast

from tests.fuzz.engine import PAST, REFUSED, VALID, Target
from tests.fuzz.mutate import Mutator, Sample, damaged, noise, pick
from watchdog.child import packets as wire_packets
from watchdog.child.packets import Packet, PacketError
from watchdog.guardian.loop import EventLoop
from watchdog.guardian.programs import hook_start
from watchdog.guardian.programs.hook_start import HookOutput
from watchdog.timing.instant import Instant

HEARERS: Final = (
    wire_packets.unpack_to_guardian,
    wire_packets.unpack_to_node,
    wire_packets.unpack_from_lifecheck,
    wire_packets.unpack_to_lifecheck,
    wire_packets.unpack_from_keeper,
    wire_packets.unpack_to_keeper,
)
_VALUES: Final = {
    "q": (0, 7, 2**64 - 1),
    "?": (True, False),
    "s": (Instant(5, 6), Instant(2**64 - 1, 0)),
    "i": (bytes(range(16)), bytes(16)),
    "t": ("standby", "", "x" * 64, "ä" * 32),
    "r": ("no heartbeat", "", "y" * 160, "\U0001f600" * 40),
    "w": (b"will", b"", bytes(wire_packets.EXIT_RELEASE_SIZE_MAX)),
    "b": (bytes(range(36)), b"", bytes(wire_packets.RECORDS_SIZE_MAX)),
    "a": (
        (("10.0.0.1", 9000),),
        (),
        (("fd00::1", 65535),) * wire_packets.EXIT_RELEASE_ADDRESSES_MAX,
    ),
    "c": ((bytes(range(22)),), (), (bytes(22),) * wire_packets.CLAIMS_MAX),
}
POOL: Final = (
    *(bytes((n,)) * size for n in (0, 1, 2, 127, 128, 255) for size in (1, 2, 8, 16)),
    *(b"\xc3", b"\xed\xa0\x80", b"\xff\xfe", b"a" * 64, b"\0a", b"\xc3\xa4" * 32),
)


def _packets() -> list[Packet]:
    """Return three packets of each kind, with different values."""
    return [
        cast("Callable[..., Packet]", kind.packet)(
            *(_VALUES[letter][turn % len(_VALUES[letter])] for letter in kind.letters)
        )
        for kind in wire_packets._BY_NUMBER.values()
        for turn in range(3)
    ]


def _sample(packet: Packet) -> Sample:
    """Return a packet with its parts: the kind, and each number or text."""
    data = wire_packets.pack(packet)
    layout = wire_packets._BY_PACKET[type(packet)].layout.format
    spans, at = [(0, 1)], 1
    sizes = {"Q": 8, "B": 1, "H": 2}
    count = ""
    for letter in layout[2:]:
        if letter.isdigit():
            count += letter
            continue
        size = int(count) if letter == "s" else sizes[letter]
        spans.append((at, at + size))
        at, count = at + size, ""
    assert at == len(data)
    return Sample(data, tuple(spans))


def packets() -> Target:
    """The socketpairs between guardian, node and lifecheck. The first byte selects the reader."""
    samples = [_sample(packet) for packet in _packets()]
    numbers = bytes(wire_packets._BY_NUMBER)

    def fitted(sample: Sample, rng: Random) -> bytes:
        """Replace a part by another one of the same size, so that only its value is wrong."""
        start, end = pick(sample.spans, rng)
        part = (pick(POOL, rng) * 300)[: end - start]
        return sample.data[:start] + part + sample.data[end:]

    def make(rng: Random) -> bytes:
        sample, chance = pick(samples, rng), rng.random()
        hearer = sample.data[0] >> 5 & 3
        hearer = (0, 2, 1, 3)[hearer] if rng.random() < 0.9 else int(rng.random() * 4)
        if chance < 0.6:
            data = fitted(sample, rng)
        elif chance < 0.65:
            data = sample.data
        elif chance < 0.9:
            data = damaged(sample.data, rng)
        else:
            data = bytes((pick(numbers, rng),)) + noise(rng, wire_packets.PACKET_SIZE_MAX)
        return bytes((hearer,)) + data

    return Target("packets", make, _judge_packet, past_min=35, valid_min=20)


def _judge_packet(data: bytes) -> int:
    hearer, packet = HEARERS[int.from_bytes(data[:1]) % 4], data[1:]
    try:
        found = hearer(packet)
    except PacketError as error:
        text = str(error)
        assert len(text) < 200, "too long for a line of log"
        return (
            REFUSED if text.startswith(("unknown kind", "kind ")) or "bytes, not" in text else PAST
        )
    again = hearer(wire_packets.pack(found))
    assert again == found, "what was read is not what is said"
    return VALID


class FakeLoop:
    """An event loop that does nothing."""

    def watch(self, fd: int, call: object) -> None:
        """Do nothing."""

    def forget(self, fd: int) -> None:
        """Do nothing."""

    def call_in(self, delay_ns: int, call: object) -> None:
        """Do nothing."""


def hook_lines() -> Target:
    """The output of a hook: it becomes lines of the log, with limits on their length and number."""
    mutate = Mutator(
        [
            Sample(b"starting\nall is well\n" * 3, ((0, 9), (9, 21), (21, 30))),
            Sample(b"no end", ((0, 2), (3, 6))),
            Sample(b"\xff\xfe\n\r\n\0\x1b[31m\n", ((0, 3), (3, 5), (5, 6))),
        ],
        (
            *(b"\n", b"\n" * 40, b"\n" * 600, b"x" * 999, b"x" * 1000, b"x" * 1001, b"x\n" * 300),
            *(b"\xe2\x82", b"\xf0\x9f\x98\x80" * 300, b"\r", b"\x1b[2J", b"\0" * 50, b"y" * 5000),
        ),
    )

    def judge(data: bytes) -> int:
        out, feed = os.pipe()
        lines: list[str] = []
        output = HookOutput.__new__(HookOutput)
        output.is_open, output._fd, output._loop = True, out, cast("EventLoop", FakeLoop())
        output._line, output._rest = lines.append, b""
        output._left, output._lines_left = hook_start.OUTPUT_MAX, hook_start.LINES_MAX
        try:
            half = len(data) // 2
            for piece in (data[:half], data[half:]):
                if piece and output._left > 0:
                    os.write(feed, piece)
                    output._on_readable()
        finally:
            os.close(feed)
            os.close(out)
        assert len(lines) <= hook_start.LINES_MAX + 3, f"{len(lines)} lines of log"
        assert all(len(line) <= hook_start.LINE_MAX for line in lines), "a line too long"
        return VALID if lines else PAST

    return Target("hook-output", mutate, judge, past_min=90, valid_min=40)
