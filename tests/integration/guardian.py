"""A fake guardian without VIPs or hooks that acknowledges every command immediately."""

import asyncio
import socket

from watchdog.child import packets


class FakeGuardian:
    """Answers each packet as a guardian would. `heard`: the received packets, in order."""

    def __init__(self) -> None:
        self.node_end, self._connection = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._connection.setblocking(False)
        self.questions, self._history = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self.heard: list[packets.ToGuardian] = []
        self.last_n = 0

    def open(self) -> None:
        """Start answering, on the running event loop."""
        asyncio.get_running_loop().add_reader(self._connection, self._receive)

    def close(self) -> None:
        """Close the guardian's end of the socketpair. Idempotent."""
        if self._connection.fileno() >= 0:
            asyncio.get_running_loop().remove_reader(self._connection)
            self._connection.close()

    def discard(self) -> None:
        """Close both ends, if no daemon does it."""
        for end in (self.node_end, self._connection, self.questions, self._history):
            end.close()

    def _receive(self) -> None:
        data = self._connection.recv(packets.PACKET_SIZE_MAX)
        if not data:
            self.close()
            return
        packet = packets.unpack_to_guardian(data)
        self.heard.append(packet)
        for answer in self._answers(packet):
            self._connection.send(packets.pack(answer))

    def _answers(self, packet: packets.ToGuardian) -> list[packets.ToNode]:
        match packet:
            case packets.NodeUp():
                return [packets.Welcome(0, off_clean=True)]
            case packets.OpenRound(no, number):
                return [packets.RoundOpened(no, number)]
            case packets.Escalate(n):
                return [packets.Escalated(n), packets.HookEnded(n, ok=True, detail="")]
            case packets.Deescalate(n):
                return [packets.Off(n)]
            case packets.ProbeVip(rid):
                return [packets.ProbeFinished(rid, answered=False, detail="")]
            case packets.CheckReady(rid):
                return [packets.ReadyChecked(rid, ok=True, reason="")]
            case _:
                return []
