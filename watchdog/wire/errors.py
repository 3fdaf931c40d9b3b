"""A peer sent something that the protocol does not allow.

It names the peer and the fault, for counters and the log. The frame is dropped, the connection may
be closed, and this node goes on.
"""


class ProtocolError(Exception):
    """`peer` sent bytes that break the protocol. `what` says which rule, as text for the log."""

    def __init__(self, peer: str, what: str) -> None:
        """`peer`: name of a member, or an address while the name is unknown."""
        super().__init__(f"{peer}: {what}")
        self.peer = peer
        self.what = what
