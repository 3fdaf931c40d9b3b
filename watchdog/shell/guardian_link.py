"""Exchanges packets with the privileged parent process (the guardian) over a socketpair.

A stalled guardian must not block this process, so packets wait in a bounded queue while the socket
is full. If the queue fills too, the oldest lease renewal is dropped. A request to release the VIPs
is never dropped. EOF means that the guardian has exited.
"""

import asyncio
import fcntl
import socket
import termios
from collections import deque
from collections.abc import Callable
from typing import Final

from watchdog.child import packets
from watchdog.core.events import GuardianLost
from watchdog.shell.inbox import Inbox

QUEUE_MAX: Final = 64
RECEIVE_BURST: Final = 64
_SINCE_0_4: Final = (packets.IgnoreClaims, packets.ProbeNeighbour)
_RENEWALS: Final = (packets.Extend, packets.OpenRound, packets.ProbeGateway, *_SINCE_0_4)


class GuardianLink:
    """The node process's end of the socket to the guardian. No method blocks."""

    def __init__(
        self, connection: socket.socket, inbox: Inbox, *, probes_neighbours: bool = False
    ) -> None:
        connection.setblocking(False)
        self._connection = connection
        self._inbox = inbox
        self._queue: deque[packets.ToGuardian] = deque()
        self._is_open = False
        self._unsupported = () if probes_neighbours else _SINCE_0_4
        self.on_neighbour: Callable[[packets.NeighbourAnswered], None] = lambda _: None
        self.on_external: Callable[[packets.ExternalState], None] = lambda _: None
        self.dropped = 0
        self.on_resolved: Callable[[packets.AddressResolved], None] = lambda _: None

    @property
    def waiting(self) -> int:
        return len(self._queue)

    def open(self) -> None:
        """Start reading packets from the socket. Call this once, on the running event loop."""
        self._is_open = True
        asyncio.get_running_loop().add_reader(self._connection, self._inbox.fill, self._receive)

    def send(self, packet: packets.ToGuardian) -> None:
        """Send `packet`, or queue it if the socket is full. Do nothing if the link is closed."""
        if not self._is_open or isinstance(packet, self._unsupported):
            return
        if not self._queue and self._try_send(packet):
            return
        if isinstance(packet, packets.CheckReady) and packet in self._queue:
            return  # a standby asks this every few seconds, and needs only one answer
        if len(self._queue) >= QUEUE_MAX and not self._make_room(packet):
            return
        if not self._queue:
            asyncio.get_running_loop().add_writer(self._connection, self._flush)
        self._queue.append(packet)

    def send_if_idle(self, packet: packets.ToGuardian) -> bool:
        """Send `packet` only if the guardian has read all earlier ones; return whether it was sent.

        Bulk traffic uses this so that lease packets never wait behind a backlog.
        """
        if not self._is_open or self._queue:
            return False
        unread = fcntl.ioctl(self._connection, termios.TIOCOUTQ, bytes(4))
        return not any(unread) and self._try_send(packet)

    def _make_room(self, packet: packets.ToGuardian) -> bool:
        self.dropped += 1
        for waiting in self._queue:
            if isinstance(waiting, _RENEWALS):
                self._queue.remove(waiting)
                return True
        # The queue holds only commands. If the guardian resumes, only releasing the VIPs matters.
        if isinstance(packet, packets.Deescalate):
            self._queue.popleft()
            return True
        return False

    def _flush(self) -> None:
        while self._queue and self._try_send(self._queue[0]):
            self._queue.popleft()
        if not self._queue:
            asyncio.get_running_loop().remove_writer(self._connection)

    def _try_send(self, packet: packets.ToGuardian) -> bool:
        try:
            self._connection.send(packets.pack(packet))
        except BlockingIOError:
            return False
        except OSError:
            return True  # the guardian has exited; `_receive` reports that
        return True

    def _receive(self) -> None:
        for _ in range(RECEIVE_BURST):
            try:
                data = self._connection.recv(packets.PACKET_SIZE_MAX)
            except BlockingIOError:
                return
            except OSError:
                data = b""
            if not data:
                self.stop()
                self._inbox.put_local(GuardianLost())
                return
            packet = packets.unpack_to_node(data)
            if isinstance(packet, packets.NeighbourAnswered):
                self.on_neighbour(packet)
            elif isinstance(packet, packets.ExternalState):
                self.on_external(packet)
            elif isinstance(packet, packets.AddressResolved):
                self.on_resolved(packet)
            else:
                self._inbox.put_local(packet)

    def stop(self) -> None:
        """Stop reading but keep the socket open: on EOF, the parent process kills this one."""
        if not self._is_open:
            return
        self._is_open = False
        self._queue.clear()
        loop = asyncio.get_running_loop()
        loop.remove_reader(self._connection)
        loop.remove_writer(self._connection)
