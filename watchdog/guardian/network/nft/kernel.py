"""A netlink socket for nf_tables transactions and queries.

The kernel processes a request within `send`, so a call blocks only on the kernel's own lock. After
an unparsable reply the socket is closed, so that later replies cannot be mismatched.
"""

import errno
import os
import socket
from typing import Final

from watchdog.guardian.network.nft import batch
from watchdog.guardian.network.nft.batch import NftReply, NftRequest
from watchdog.system import netlink

NETLINK_NETFILTER: Final = 12
SOL_NETLINK: Final = 270
NETLINK_CAP_ACK: Final = 10
RECEIVE_SIZE: Final = 65536
BUFFER_SIZE: Final = 1 << 20
ANSWERS_MAX: Final = 4096
DUMPS_MAX: Final = 8


class NftRefusedError(OSError):
    """The kernel has rejected a transaction. `errors` lists (sequence number, errno) pairs."""

    def __init__(self, errors: list[tuple[int, int]]) -> None:
        code = errors[0][1]
        super().__init__(code, os.strerror(code))
        self.errors = errors


class NftSocket:
    """An nf_tables netlink socket, opened on first use."""

    def __init__(self) -> None:
        self._socket: socket.socket | None = None
        self._seq = 0

    def transact(self, data: bytes | bytearray, size: int) -> None:
        """Send an encoded batch of `size` messages. Raises NftRefusedError or another OSError."""
        try:
            outcomes = self._exchange(data)
        except ValueError as error:
            self.close()
            raise OSError(errno.EBADMSG, str(error)) from None
        errors = [(seq, code) for seq, code in outcomes if code]
        if errors:
            raise NftRefusedError(errors)
        if outcomes != [(size, 0)]:
            self.close()
            raise OSError(errno.EBADMSG, f"nf_tables: {len(outcomes)} acknowledgements, not one")

    def do(self, requests: list[NftRequest]) -> None:
        """Send `requests` as one transaction. Raises NftRefusedError or another OSError."""
        self.transact(batch.batch(requests), len(requests))

    def ask(self, request: NftRequest) -> list[NftReply]:
        """Send a query and return its replies, retrying an interrupted dump. Raises OSError."""
        for _ in range(DUMPS_MAX):
            try:
                found = self._ask(request)
            except ValueError as error:
                self.close()
                raise OSError(errno.EBADMSG, str(error)) from None
            if found is not None:
                return found
        raise OSError(errno.EAGAIN, "nf_tables: the rules change all the time")

    def close(self) -> None:
        if self._socket:
            self._socket.close()
            self._socket = None

    def _exchange(self, data: bytes | bytearray) -> list[tuple[int, int]]:
        link = self._open()
        link.send(data)
        found: list[tuple[int, int]] = []
        for _ in range(ANSWERS_MAX):
            try:
                found += batch.outcome(link.recv(RECEIVE_SIZE, socket.MSG_DONTWAIT))
            except BlockingIOError:
                return found
        raise ValueError("nf_tables: no end of outcomes")

    def _ask(self, request: NftRequest) -> list[NftReply] | None:
        link = self._open()
        self._seq += 1
        is_list = request.flags & netlink.NLM_F_DUMP == netlink.NLM_F_DUMP
        link.send(request.pack(self._seq, 0 if is_list else netlink.NLM_F_ACK))
        found: list[NftReply] = []
        is_torn = False
        for _ in range(ANSWERS_MAX):
            data = link.recv(RECEIVE_SIZE, socket.MSG_DONTWAIT)
            answers, is_end = batch.answers(data, self._seq)
            is_torn = is_torn or batch.was_torn(data)
            found += answers
            if is_end:
                return None if is_torn else found
        raise ValueError("nf_tables: no end of answers")

    def _open(self) -> socket.socket:
        if self._socket is None:
            kind = socket.SOCK_RAW | socket.SOCK_CLOEXEC
            link = socket.socket(socket.AF_NETLINK, kind, NETLINK_NETFILTER)
            try:
                link.bind((0, 0))
                link.setsockopt(SOL_NETLINK, NETLINK_CAP_ACK, 1)
                link.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, BUFFER_SIZE)
                link.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, BUFFER_SIZE)
            except OSError:
                link.close()
                raise
            self._socket = link
        return self._socket
