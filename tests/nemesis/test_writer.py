"""What a client concludes from the answer of a server."""

import socket
import struct

import pytest

from tests.nemesis.rows import Outcome, RowOrigin
from tests.nemesis.writer import Client, Target, _packet, result
from watchdog.cli.demo.lab import VIP

VALUE = b"2 77 /data/alpha"
ROW = (b"D", struct.pack("!hi", 1, len(VALUE)) + VALUE)
DONE = (b"C", b"INSERT 0 1\0")
READY = (b"Z", b"I")
WARNING = (b"N", b"SWARNING\0C01000\0Mcanceling wait for synchronous replication\0\0")


def test_a_row_is_acknowledged_when_the_statement_is_complete():
    """Before that it is not committed."""
    assert result([ROW, DONE, READY]) == (Outcome.ACKNOWLEDGED, RowOrigin("/data/alpha", 2, 77))
    assert result([ROW]) == (Outcome.UNKNOWN, None)


def test_a_warning_says_that_no_standby_may_have_the_row():
    """PostgreSQL has no other way to say it: the COMMIT itself succeeds."""
    assert result([WARNING, ROW, DONE, READY])[0] is Outcome.WARNED


@pytest.mark.parametrize("host", [VIP, "127.0.0.1"])
def test_only_a_client_of_the_vip_leaves_a_read_only_server(host):
    client = Client(Target("", host, 0))
    client._line, server = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with client._line, server:
        for packet in ((b"E", b"SERROR\0C25006\0\0"), READY, ROW, DONE, READY):
            server.send(_packet(*packet))
        assert client.write(1).outcome is Outcome.REFUSED
        if host == VIP:
            assert client._line is None
        else:
            assert client.write(2).outcome is Outcome.ACKNOWLEDGED
