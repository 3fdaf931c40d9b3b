"""Frames arrive as they were sent, however the network cuts them."""

import pytest

from watchdog.wire.codec import FRAME_SIZE_MAX, FrameSplitter, ProtocolError, pack_frame

PAYLOADS = [b"a", b"bc" * 40, b"\0" * 5, b"x" * FRAME_SIZE_MAX, b"last"]


def test_length_is_four_bytes_in_network_order() -> None:
    """As docs/internals/protocol.md describes it."""
    assert pack_frame(b"abc") == b"\0\0\0\x03abc"


@pytest.mark.parametrize("size", [0, FRAME_SIZE_MAX + 1])
def test_a_payload_that_no_peer_would_take_is_not_packed(size: int) -> None:
    """To create one would be a bug of ours."""
    with pytest.raises(AssertionError):
        pack_frame(bytes(size))


@pytest.mark.parametrize("cut", [1, 2, 3, 4, 5, 7, 1000, 70_000, 10**6])
def test_payloads_survive_any_fragmentation(cut: int) -> None:
    """TCP keeps only the order of the bytes."""
    stream = b"".join(pack_frame(payload) for payload in PAYLOADS)
    splitter = FrameSplitter("beta")
    out = []
    for start in range(0, len(stream), cut):
        out += splitter.feed(stream[start : start + cut])
    assert out == PAYLOADS
    assert splitter.pending == 0


def test_nothing_in_gives_nothing_out() -> None:
    """An empty read does not end a frame."""
    assert FrameSplitter("beta").feed(b"") == []


def test_an_unfinished_frame_shows_as_pending() -> None:
    """The shell closes a connection if a frame stays unfinished for too long."""
    splitter = FrameSplitter("beta")
    splitter.feed(pack_frame(b"abcdef")[:7])
    assert splitter.pending == 7
    assert splitter.feed(b"def" + b"\0") == [b"abcdef"]
    assert splitter.pending == 1


@pytest.mark.parametrize("length", [0, FRAME_SIZE_MAX + 1, 2**31, 2**32 - 1])
def test_an_invalid_length_is_refused_before_its_frame_is_buffered(length: int) -> None:
    """Four bytes of a peer must not reserve 4 GiB."""
    splitter = FrameSplitter("beta")
    with pytest.raises(ProtocolError, match=f"beta: frame of {length} bytes") as caught:
        splitter.feed(length.to_bytes(4, "big") + b"x" * 100)
    assert caught.value.peer == "beta"
    assert splitter.pending == 0


def test_after_an_impossible_length_nothing_is_read_any_more() -> None:
    """The start of the next frame is unknown, so the rest could only be garbage."""
    splitter = FrameSplitter("beta")
    with pytest.raises(ProtocolError):
        splitter.feed(bytes(4))
    with pytest.raises(ProtocolError, match="frame of 0 bytes"):
        splitter.feed(pack_frame(b"good"))
    assert splitter.pending == 0


def test_a_splitter_never_keeps_more_than_one_unfinished_frame() -> None:
    """So a slow or hostile sender does no harm."""
    splitter = FrameSplitter("beta")
    frame = pack_frame(b"x" * FRAME_SIZE_MAX)
    for _ in range(20):
        assert len(splitter.feed(frame[:-1])) <= 1
        assert splitter.pending <= len(frame)
        splitter.feed(frame[-1:])
    assert splitter.pending == 0
