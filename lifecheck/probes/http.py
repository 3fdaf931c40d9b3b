"""Probe `http`: checks that a GET returns an expected status and, optionally, an expected body.

The probe sends one HTTP/1.0 request, follows no redirects and reads a bounded amount. It reads the
body only if a body pattern is configured. Certificates are not verified for https: the probe tests
whether the service works, and a certificate rarely matches a loopback address.

Hand-written health endpoints often send malformed responses. The header is therefore parsed
leniently, and the strict h11 library is used only to decode a chunked body. The pattern may match
either the decoded or the raw body, so that wrong chunking does not fail a check.
"""

import contextlib
import re
import ssl
from collections.abc import Mapping
from typing import Any, Final

import h11

from lifecheck.probes import ProbeOutcome, outcomes
from lifecheck.probes.connection import (
    ConnectError,
    Endpoint,
    PlainStream,
    TlsStream,
    Url,
    handshake,
    http_request,
    parse_status,
    parse_url,
    tls_context,
)
from lifecheck.probes.limits import TOO_SLOW, BoundedPattern, TooSlowError

HEAD_MAX: Final = 16 * 1024
BODY_MAX: Final = 64 * 1024
FEED_SIZE: Final = 256
"""The number of bytes passed to the h11 parser at once. It is small because parsing a header line
can need 1000 times as much memory as the line itself."""
INTERIM: Final = (100, *range(102, 200))
"""Status codes that are followed by another response."""
NO_TLS: Final = ("WRONG_VERSION_NUMBER", "HTTP_REQUEST", "RECORD_LAYER_FAILURE")
"""OpenSSL error names for a reply that is not TLS."""


class _Body:
    """A response body, both as received and with any chunked encoding removed."""

    def __init__(self, head: bytes) -> None:
        self.raw = self.decoded = b""
        self.is_complete = False
        self._parser = h11.Connection(h11.CLIENT, max_incomplete_event_size=FEED_SIZE)
        # h11 decodes a body only after a header. Give it a valid one, as the real one may be
        # malformed.
        self._parser.receive_data(b"HTTP/1.1 200\r\nTransfer-Encoding: chunked\r\n\r\n")
        self._is_chunked = bool(re.search(rb"(?i)\ntransfer-encoding:[ \t]*chunked", head))

    def add(self, data: bytes) -> None:
        self.raw += data
        if not self._is_chunked:
            return
        with contextlib.suppress(h11.RemoteProtocolError):
            for at in range(0, len(data), FEED_SIZE):
                self._parser.receive_data(data[at : at + FEED_SIZE])
                while isinstance(event := self._parser.next_event(), h11.Response | h11.Data):
                    self.decoded += event.data if isinstance(event, h11.Data) else b""
                self.is_complete |= isinstance(event, h11.EndOfMessage)


class HttpProbe:
    def __init__(self, url: Url, statuses: frozenset[int], body: BoundedPattern | None) -> None:
        self.doing = ""
        self._url, self._statuses, self._body = url, statuses, body
        self._endpoint = Endpoint(url.host, url.port)

    async def run(self) -> ProbeOutcome:
        self.doing = f"connecting to {self._endpoint.name}"
        try:
            connection = await self._endpoint.connect()
        except ConnectError as error:
            return ProbeOutcome(False, str(error))
        with connection:
            try:
                stream: PlainStream | TlsStream = PlainStream(connection)
                if self._url.tls:
                    self.doing = f"TLS handshake with {self._endpoint.name}"
                    stream = await handshake(connection, tls_context(), self._url.host)
                return await self._ask(stream)
            except TooSlowError:
                return ProbeOutcome(False, TOO_SLOW)
            except ssl.SSLError as error:
                reason = f"TLS with {self._endpoint.name} failed: {error.reason or error}"
                if error.reason in NO_TLS:
                    reason += ": it does not speak TLS, so the URL begins with http://"
                return ProbeOutcome(False, outcomes.clean(reason))
            except OSError as error:
                return ProbeOutcome(False, outcomes.describe_error(error, self._endpoint.name))
            except ValueError as error:  # the host name is not allowed in TLS
                return ProbeOutcome(False, outcomes.clean(f"{self._endpoint.name}: {error}"))

    def close(self) -> None:
        """Do nothing; this probe holds no resources between runs."""

    async def _ask(self, stream: PlainStream | TlsStream) -> ProbeOutcome:
        name = self._url.name
        self.doing = f"waiting for an answer of {name}"
        await stream.send(http_request(self._url))
        received, room = b"", HEAD_MAX
        while True:
            if parts := split_head(received):
                status = parse_status(parts[0])
                if status not in INTERIM or status in self._statuses:
                    return await self._evaluate(stream, *parts)
                received = parts[1]
            elif not room:
                return ProbeOutcome(False, f"{name} sent more than {HEAD_MAX} bytes of headers")
            elif piece := await stream.recv(room):
                received, room = received + piece, room - len(piece)
            else:
                text = f"{name} closed after saying {outcomes.quoted(received)}"
                return ProbeOutcome(False, outcomes.clean(text))

    async def _evaluate(
        self, stream: PlainStream | TlsStream, head: bytes, rest: bytes
    ) -> ProbeOutcome:
        name, status = self._url.name, parse_status(head)
        if status is None:
            return ProbeOutcome(
                False, outcomes.clean(f"{name} said {outcomes.quoted(head)}, which is not HTTP")
            )
        if status not in self._statuses:
            return ProbeOutcome(False, f"{name} answered {status}{_status_hint(status)}")
        if self._body is None:
            return ProbeOutcome(True, f"{name} answered {status}")
        body, length = _Body(head), min(BODY_MAX, content_length(head))
        body.add(rest[:length])
        while len(body.raw) < length and not body.is_complete:
            self.doing = f"reading the body of {name}: {len(body.raw)} bytes so far"
            if not (piece := await stream.recv(length - len(body.raw))):
                break
            body.add(piece)
        forms = dict.fromkeys((body.raw, body.decoded or body.raw))
        found = any(self._body.search(outcomes.decoded(form)) is not None for form in forms)
        what = f"{outcomes.clean(self._body.text, 60)!r} in {len(body.raw)} bytes of body"
        text = f"{name} answered {status}, {'found' if found else 'no'} {what}"
        return ProbeOutcome(found, outcomes.clean(text))


def _status_hint(status: int) -> str:
    if 200 <= status < 300:
        return ": not listed in `status`"
    if 300 <= status < 400:
        return ": redirects are not followed"
    return ": it asks for a password" if status in {401, 407} else ""


def split_head(received: bytes) -> tuple[bytes, bytes] | None:
    """Split an HTTP response into header and body; return None while the header is incomplete."""
    ends = [(received.find(mark), len(mark)) for mark in (b"\r\n\r\n", b"\n\n")]
    ends = [end for end in ends if end[0] >= 0]
    if not ends:
        return None
    at, size = min(ends)
    return received[:at], received[at + size :]


def content_length(head: bytes) -> int:
    """Return the Content-Length, or the probe's body size limit if it is missing or invalid."""
    for line in head.split(b"\n")[1:]:
        name, _, value = line.partition(b":")
        digits = value.strip()
        if name.strip().lower() == b"content-length" and digits.isdigit() and len(digits) < 19:
            return int(digits)
    return BODY_MAX


def make(options: Mapping[str, Any]) -> HttpProbe:
    body = options.get("body")
    pattern = None if body is None else BoundedPattern(body)
    return HttpProbe(parse_url(options["url"]), frozenset(options["status"]), pattern)
