"""Frames: a length, then as many bytes. Splitter finds them in the byte stream of TCP.

The length is checked before the rest of the frame is stored. So a peer can make this node store one
frame, never more. docs/protocol.md, "Frame".
"""

from typing import Final

from watchdog.wire.errors import ProtocolError

LENGTH_SIZE: Final = 4
"""Bytes of the length before every frame: unsigned, big-endian."""
FRAME_SIZE_MAX: Final = 65536
"""The longest payload in bytes. The longest message of the codec has a third of it."""


def pack(payload: bytes) -> bytes:
    """Put the length before `payload` (1..FRAME_SIZE_MAX bytes; anything else is a bug)."""
    assert 0 < len(payload) <= FRAME_SIZE_MAX, f"a frame of {len(payload)} bytes"
    return len(payload).to_bytes(LENGTH_SIZE, "big") + payload


class FrameSplitter:
    """Splits the bytes from one peer into payloads."""

    __slots__ = ("_failed", "_kept", "_peer")

    def __init__(self, peer: str) -> None:
        """`peer`: the name in the errors."""
        self._peer = peer
        self._kept = bytearray()
        self._failed = ""

    @property
    def pending(self) -> int:
        """Bytes of an unfinished frame. The caller drops a peer that does not finish one."""
        return len(self._kept)

    def feed(self, data: bytes) -> list[bytes]:
        """The payloads that `data` completes, in order.

        Raises ProtocolError on an impossible length, and on every later call, because the start of
        the next frame is unknown then. Payloads of the same call are lost with the connection.
        """
        if self._failed:
            raise ProtocolError(self._peer, self._failed)
        kept = self._kept
        kept += data
        payloads, start = [], 0
        while (body := start + LENGTH_SIZE) <= len(kept):
            size = int.from_bytes(kept[start:body], "big")
            if not 0 < size <= FRAME_SIZE_MAX:
                self._fail(size)
            if body + size > len(kept):
                break
            payloads.append(bytes(kept[body : body + size]))
            start = body + size
        del kept[:start]
        return payloads

    def _fail(self, size: int) -> None:
        self._kept.clear()
        self._failed = f"frame of {size} bytes; allowed are 1 to {FRAME_SIZE_MAX}"
        raise ProtocolError(self._peer, self._failed)
