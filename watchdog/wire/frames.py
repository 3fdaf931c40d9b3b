"""Length-prefixed framing of peer messages on a TCP stream.

The length is checked before the rest of a frame is buffered, so a peer can make this node buffer at
most one frame. See docs/internals/protocol.md, "Frame".
"""

from typing import Final

from watchdog.wire.errors import ProtocolError

LENGTH_SIZE: Final = 4
FRAME_SIZE_MAX: Final = 65536
"""Maximum payload size in bytes.

Only a HELLO comes close. With every list full and 16 KiB from each resource manager, it has about
60 KiB.
"""


def pack(payload: bytes) -> bytes:
    assert 0 < len(payload) <= FRAME_SIZE_MAX, f"a frame of {len(payload)} bytes"
    return len(payload).to_bytes(LENGTH_SIZE, "big") + payload


class FrameSplitter:
    __slots__ = ("_buffer", "_failed", "_peer")

    def __init__(self, peer: str) -> None:
        self._peer = peer
        self._buffer = bytearray()
        self._failed = ""

    @property
    def pending(self) -> int:
        return len(self._buffer)

    def feed(self, data: bytes) -> list[bytes]:
        """Buffer `data` and return the payloads of all frames that are now complete.

        Raises ProtocolError on an invalid length, and on every later call, because the next frame
        boundary is then unknown. Payloads completed earlier in the failing call are discarded.
        """
        if self._failed:
            raise ProtocolError(self._peer, self._failed)
        buffer = self._buffer
        buffer += data
        payloads, start = [], 0
        while (body := start + LENGTH_SIZE) <= len(buffer):
            size = int.from_bytes(buffer[start:body], "big")
            if not 0 < size <= FRAME_SIZE_MAX:
                self._fail(size)
            if body + size > len(buffer):
                break
            payloads.append(bytes(buffer[body : body + size]))
            start = body + size
        del buffer[:start]
        return payloads

    def _fail(self, size: int) -> None:
        self._buffer.clear()
        self._failed = f"frame of {size} bytes; allowed are 1 to {FRAME_SIZE_MAX}"
        raise ProtocolError(self._peer, self._failed)
