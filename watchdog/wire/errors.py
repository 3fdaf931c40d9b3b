"""The exception for protocol violations by a peer.

The offending frame is dropped, counted and logged, and the connection may be closed. The node keeps
running.
"""


class ProtocolError(Exception):
    """`peer` violated the protocol; `what` describes the violation for the log."""

    def __init__(self, peer: str, what: str) -> None:
        """`peer` is a member name, or an address if the name is not known yet."""
        super().__init__(f"{peer}: {what}")
        self.peer = peer
        self.what = what
