"""Questions and answers arrive as they were sent, and nothing else is taken for one."""

import pytest

from watchdog.history.page import HistoryPage, HistoryQuery
from watchdog.history.requests import (
    PageReply,
    PageRequest,
    pack_reply,
    pack_request,
    read_reply,
    read_request,
)


def test_a_question_is_read_as_it_was_packed() -> None:
    """The history process gets it from the node process."""
    question = PageRequest(7, 123, HistoryQuery(1024, 9, 1_700_000_000_000, moves=True))
    assert read_request(pack_request(question)) == question


@pytest.mark.parametrize("lines", [b"", b"x\n\0\n{}"])
def test_an_answer_is_read_as_it_was_packed(lines: bytes) -> None:
    """Its page may contain any bytes."""
    answer = PageReply(7, HistoryPage(lines, 5), "", "No space left on device")
    assert read_reply(pack_reply(answer)) == answer


@pytest.mark.parametrize("data", [b"", b"\xff", b"{}", b"[1]", b'["a", 2, 3, 4, 5, true]'])
def test_other_bytes_are_neither(data: bytes) -> None:
    """Another version may run at the other end for a moment."""
    assert read_request(data) is None
    assert read_reply(data) is None
