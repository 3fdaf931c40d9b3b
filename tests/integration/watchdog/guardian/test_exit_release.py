"""Exit releases are sent unchanged to every peer, even if one send fails."""

import socket

from watchdog.child.packets import ArmExitRelease
from watchdog.guardian.sentinel import ExitReleaseSender


def test_each_peer_gets_the_exit_release() -> None:
    """Also those after an address that cannot be reached."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as peer:
        peer.bind(("127.0.0.1", 0))
        peer.settimeout(5)
        port = peer.getsockname()[1]
        sender = ExitReleaseSender()
        sender.send(ArmExitRelease(b"sealed", (("not an address", 1), ("127.0.0.1", port))))
        assert peer.recv(100) == b"sealed"
        for channel in sender._sockets.values():
            channel.close()
