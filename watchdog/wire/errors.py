"""The exception for protocol violations by a peer, which never stop the node."""


class ProtocolError(Exception):
    """`peer` (a member name, or else an address) violated the protocol as described by `what`."""

    def __init__(self, peer: str, what: str) -> None:
        super().__init__(f"{peer}: {what}")
        self.peer = peer
        self.what = what
