"""ProtocolError identifies the peer and the violation."""

from watchdog.wire.codec import ProtocolError


def test_protocol_error_names_the_peer_and_the_violation() -> None:
    """Counters need them separately, the log needs them in one line."""
    error = ProtocolError("beta", "frame of 0 bytes")
    assert (error.peer, error.what) == ("beta", "frame of 0 bytes")
    assert str(error) == "beta: frame of 0 bytes"
