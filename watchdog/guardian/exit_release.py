"""Sends the datagram that gives up the lease of a dead node process.

The node process prepared the datagram in advance. It is sent several times and is not acknowledged.
If all copies are lost, the peers wait for the lease to expire.
"""

import contextlib
import socket

from watchdog.child.packets import ArmExitRelease


class ExitReleaseSender:
    def __init__(self) -> None:
        self._sockets: dict[socket.AddressFamily, socket.socket] = {}
        for family in (socket.AF_INET, socket.AF_INET6):
            with contextlib.suppress(OSError):  # a kernel without IPv6
                channel = socket.socket(family, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC)
                channel.setblocking(False)
                self._sockets[family] = channel

    def send(self, exit_release: ArmExitRelease) -> None:
        for address, port in exit_release.addresses:
            family = socket.AF_INET6 if ":" in address else socket.AF_INET
            channel = self._sockets.get(family)
            if channel:
                with contextlib.suppress(OSError):
                    channel.sendto(exit_release.datagram, (address, port))
