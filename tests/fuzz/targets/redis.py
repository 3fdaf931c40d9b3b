"""The replies and the configuration of Redis."""

import os

from tests.fuzz.engine import REFUSED, VALID, Target
from tests.fuzz.mutate import Mutator
from tests.fuzz.texts import pieces_sample
from watchdog.resources.services.redis_config import words_of
from watchdog.resources.services.redis_connection import reply_size


def replies():
    """Where a reply ends does not depend on how much has arrived."""
    texts = b"*3\r\n$3\r\ndir\r\n$-1\r\n*1\r\n:5\r\n", b"-BUSY Redis is busy\r\n", b"+OK\r\n"
    pool = b"\r\n", b"-1", b"999999999", b"9" * 5000, b"*1\r\n" * 500

    def judge(data):
        try:
            size = reply_size(data)
        except OSError:
            return REFUSED
        assert not size or (reply_size(data[:size]), reply_size(data[: size - 1])) == (size, 0)
        return VALID if size else REFUSED

    mutate = Mutator([pieces_sample(text, rb"\w+") for text in texts], pool)
    return Target("redis-replies", mutate, judge, 20, 20, share=0.1)


def lines():
    """Each word survives quoting."""
    text = rb"""user plain "two \x41\n words" 'it\'s' """
    mutate = Mutator([pieces_sample(text, rb"\w+")], (b'"', b"'", b"\\", b"\xff", b" " * 500))

    def judge(data):
        words = [os.fsencode(word) for word in words_of(data)]
        quoted = (word.replace(b"\\", rb"\\").replace(b'"', rb"\"") for word in words)
        assert [*map(os.fsencode, words_of(b" ".join(b'"%b"' % x for x in quoted)))] == words
        return VALID if words else REFUSED

    return Target("redis-config", mutate, judge, 20, 20, share=0.1)
