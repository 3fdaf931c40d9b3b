"""Sends packets to the guardian and receives its packets, over the socketpair.

A guardian that is stopped must not stop this process. So if the socket is full, packets wait in a
bounded queue. If that is full too, the oldest packet that only prolongs (Extend, OpenRound) is
dropped. A Deescalate is never dropped. At the end of file the guardian has ended (GuardianLost).
"""

import asyncio
import fcntl
import socket
import termios
from collections import deque
from typing import Final

from watchdog.child import packets
from watchdog.core.events import GuardianLost
from watchdog.shell.inbox import Inbox

QUEUE_MAX: Final = 64
RECEIVE_BURST: Final = 64
_PROLONGING: Final = (packets.Extend, packets.OpenRound)


class GuardianLink:
    """Sends without waiting. Packets of the guardian go into the inbox."""

    def __init__(self, connection: socket.socket, inbox: Inbox) -> None:
        connection.setblocking(False)
        self._connection = connection
        self._inbox = inbox
        self._queue: deque[packets.ToGuardian] = deque()
        self._is_open = False
        self.dropped = 0

    @property
    def waiting(self) -> int:
        """Packets that the guardian has not read yet."""
        return len(self._queue)

    def open(self) -> None:
        """Start receiving. Call it once, on the running event loop."""
        self._is_open = True
        asyncio.get_running_loop().add_reader(self._connection, self._receive)

    def stop(self) -> None:
        """Stop receiving. The socket stays open, because the guardian takes its end for our end."""
        self._stop_receiving()

    def send(self, packet: packets.ToGuardian) -> None:
        """Send `packet` now, or when the guardian reads again. Without a guardian, do nothing."""
        if not self._is_open:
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
        """Send `packet` only if the guardian has read all earlier ones.

        For bulk work: a packet of the lease then never waits behind a backlog of it.
        """
        if not self._is_open or self._queue:
            return False
        unread = fcntl.ioctl(self._connection, termios.TIOCOUTQ, bytes(4))
        return not any(unread) and self._try_send(packet)

    def _make_room(self, packet: packets.ToGuardian) -> bool:
        self.dropped += 1
        for waiting in self._queue:
            if isinstance(waiting, _PROLONGING):
                self._queue.remove(waiting)
                return True
        # Only commands are waiting, and the guardian has not read 64 of them. If it runs again, the
        # only important one is the Deescalate.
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
            return True  # the guardian has ended; `_receive` reports that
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
                self._stop_receiving()
                self._inbox.put_local(GuardianLost())
                return
            self._inbox.put_local(packets.unpack_to_node(data))

    def _stop_receiving(self) -> None:
        if not self._is_open:
            return
        self._is_open = False
        self._queue.clear()
        loop = asyncio.get_running_loop()
        loop.remove_reader(self._connection)
        loop.remove_writer(self._connection)
