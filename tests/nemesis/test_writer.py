"""What a client concludes from the answer of a server."""

import struct

from tests.nemesis.rows import Outcome, RowOrigin
from tests.nemesis.writer import result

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
