"""The probe `http`, with well-behaved servers and others."""

import asyncio
from typing import Any

import pytest

from tests.integration.probing import Talk, cancelled, listening, look, probe, saying, silence

OK = b"HTTP/1.1 200 OK\r\n"


async def _forever(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    writer.write(OK)
    for number in range(1_000_000):
        writer.write(b"X-%d: y\r\n" % number)
        await writer.drain()
        await asyncio.sleep(0)


async def _closing(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    await reader.readuntil(b"\r\n\r\n")
    writer.close()
    await writer.wait_closed()


def _ask(talk: Talk, path: str = "/x", **options: Any) -> tuple[bool, str]:
    async def story() -> tuple[bool, str]:
        async with listening(talk) as port:
            url = f"http://127.0.0.1:{port}{path}"
            given: dict[str, Any] = {"url": url, "status": [200], "body": None, **options}
            subject = probe("http", **given)
            outcome = await look(subject)
            return outcome.ok, outcome.detail.replace(f"127.0.0.1:{port}", "HOST")

    return asyncio.run(story())


def test_the_expected_status_passes() -> None:
    """The body is not read."""
    assert _ask(saying(OK + b"\r\n")) == (True, "http://HOST/x answered 200")


def test_an_unexpected_status_fails() -> None:
    """The failure detail contains the status code."""
    answer = saying(b"HTTP/1.1 503 No\r\n\r\n")
    assert _ask(answer) == (False, "http://HOST/x answered 503")
    assert _ask(answer, status=[200, 503])[0]


def test_a_redirect_is_not_followed() -> None:
    """It would test a different URL than the configured one."""
    answer = saying(b"HTTP/1.1 302 F\r\nLocation: http://127.0.0.1/\r\n\r\n")
    expected = "http://HOST/x answered 302: redirects are not followed"
    assert _ask(answer) == (False, expected)


@pytest.mark.parametrize(
    ("status", "more"),
    [("204 No Content", ": not listed in `status`"), ("401 U", ": it asks for a password")],
)
def test_status_codes_that_need_a_setting_are_explained(status: str, more: str) -> None:
    """The page may work, but the check must be configured for this status."""
    answer = saying(f"HTTP/1.1 {status}\r\n\r\n".encode())
    assert _ask(answer) == (False, f"http://HOST/x answered {status[:3]}{more}")


def test_the_body_must_match_when_asked() -> None:
    """Also if it comes in pieces, with and without a length."""
    pieces = (OK, b"\r\n", b"stat", b"us: ready\n", b"bye")
    found = "http://HOST/x answered 200, found '^status: ready$' in 17 bytes of body"
    assert _ask(saying(*pieces), body="^status: ready$") == (True, found)
    assert not _ask(saying(*pieces), body="^ready$")[0]
    short = saying(OK + b"Content-Length: 4\r\n\r\nokaysecret")
    assert _ask(short, body="okay")[0]
    assert not _ask(short, body="secret")[0]


def test_a_huge_body_is_read_only_in_part() -> None:
    """The first 64 KiB."""
    huge = saying(OK + b"\r\n", b"x" * 65536, b"needle")
    ok, detail = _ask(huge, body="needle")
    assert not ok
    assert "no 'needle' in 65536 bytes of body" in detail


@pytest.mark.parametrize(
    ("talk", "expected"),
    [
        (_closing, "http://HOST/x closed after saying nothing"),
        (saying(b"HTTP/1.1 2"), "http://HOST/x closed after saying 'HTTP/1.1 2'"),
        (saying(b"\x00\xff\r\n\r\n"), "http://HOST/x said '?\ufffd', which is not HTTP"),
        (
            saying(b"220 smtp ESMTP\r\n\r\n"),
            "http://HOST/x said '220 smtp ESMTP', which is not HTTP",
        ),
        (_forever, "http://HOST/x sent more than 16384 bytes of headers"),
    ],
    ids=["nothing", "cut", "garbage", "smtp", "headers for ever"],
)
def test_an_invalid_answer_fails_with_a_reason(talk: Talk, expected: str) -> None:
    """Another program may listen on the port."""
    assert _ask(talk) == (False, expected)


def test_a_listener_that_never_answers_blocks_the_run_until_it_is_cancelled() -> None:
    """The same if the body never ends."""

    async def half(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(OK + b"\r\nhalf")
        await writer.drain()
        await asyncio.sleep(60)

    async def story() -> None:
        async with listening(silence) as port:
            url = f"http://127.0.0.1:{port}/x"
            doing = await cancelled(probe("http", url=url, status=[200], body=None))
            assert doing == f"waiting for an answer of {url}"
        async with listening(half) as port:
            url = f"http://127.0.0.1:{port}/x"
            doing = await cancelled(probe("http", url=url, status=[200], body="whole"))
            assert doing == f"reading the body of {url}: 4 bytes so far"

    asyncio.run(story())


CHUNKED = OK + b"Transfer-Encoding: chunked\r\n\r\n"
LENIENT = {
    "HTTP/1.0": b"HTTP/1.0 200 OK\r\n\r\nready",
    "bare LF": b"HTTP/1.1 200 OK\nContent-Length: 5\n\nready",
    "mixed line ends": OK + b"Content-Length: 5\n\r\n\r\nready",
    "no reason phrase": b"HTTP/1.1 200\r\n\r\nready",
    "odd status line": b" HTTP/2  200\tOK\r\n\r\nready",
    "folded header": OK + b"X: a\r\n b\r\n\r\nready",
    "malformed headers": OK + b" x\r\nno colon\r\nA b : \0\r\n\r\nready",
    "conflicting lengths": OK + b"Content-Length: 5\r\nContent-Length: 2\r\n\r\nready",
    "invalid length": OK + b"Content-Length: five\r\n\r\nready",
    "short body": OK + b"Content-Length: 50\r\n\r\nready",
    "body after 204": b"HTTP/1.1 204 No Content\r\n\r\nready",
    "unknown encoding": OK + b"Transfer-Encoding: identity\r\n\r\nready",
    "chunked": CHUNKED + b"5\r\nready\r\n0\r\n\r\n",
    "chunked with bare LF": CHUNKED + b"5\nready\n0\n\n",
    "chunked in name only": CHUNKED + b"ready\r\n",
    "match across chunks": CHUNKED + b"2\r\nre\r\n3\r\nady\r\n0\r\n\r\n",
    "interim responses": b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103\r\n\r\n" + OK + b"\r\nready",
}


@pytest.mark.parametrize("response", LENIENT.values(), ids=LENIENT)
def test_a_sloppy_or_unusual_response_passes(response):
    assert _ask(saying(response), status=[200, 204])[0]
    for pieces in ((response,), (response[:-5], response[-5:])):
        assert _ask(saying(*pieces), status=[200, 204], body="ready")[0]
    assert not _ask(saying(response), status=[200, 204], body="failed")[0]


def test_an_interim_status_passes_if_it_is_configured():
    assert _ask(saying(b"HTTP/1.1 100 Continue\r\n\r\n"), status=[100])[0]


def test_interim_responses_count_against_the_header_limit():
    response = b"HTTP/1.1 100 Continue\r\n\r\n" * 1000
    assert "more than 16384 bytes" in _ask(saying(response))[1]


@pytest.mark.parametrize("rest", [b"0\r\n\r\n", b"1\r\nx\r\n" * 20_000], ids=["end", "limit"])
def test_a_chunked_body_is_read_to_its_end_or_the_limit_without_waiting_for_eof(rest):
    async def serve(reader, writer):
        writer.write(CHUNKED + b"5\r\nready\r\n" + rest)
        await asyncio.sleep(60)

    assert _ask(serve, body="^ready")[0]


def test_a_pattern_may_match_an_empty_body():
    assert _ask(saying(OK + b"Content-Length: 0\r\n\r\n"), body="^$")[0]
