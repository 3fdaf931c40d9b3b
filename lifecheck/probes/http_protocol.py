"""URLs, requests and status lines of HTTP probes. The node process uses these without h11."""

import ssl
from typing import Final, NamedTuple
from urllib.parse import urlsplit

from lifecheck.probes import messages
from lifecheck.probes.endpoint import join

URL_MAX: Final = 2048


class Url(NamedTuple):
    tls: bool
    host: str
    port: int
    target: str
    """The path and query string for the HTTP request line."""

    @property
    def name(self) -> str:
        """The URL as shown to users, without the query, which may hold a token."""
        scheme = "https" if self.tls else "http"
        return messages.clean(f"{scheme}://{self.host_header}{self.target.partition('?')[0]}", 100)

    @property
    def host_header(self) -> str:
        full = join(self.host, self.port)
        return full.rpartition(":")[0] if self.port == (443 if self.tls else 80) else full


def request(url: Url) -> bytes:
    lines = (
        f"GET {url.target} HTTP/1.0",
        f"Host: {url.host_header}",
        "User-Agent: quorumdog",
        "Accept: */*",
        "Connection: close",
    )
    return ("\r\n".join(lines) + "\r\n\r\n").encode("ascii")


def parse_status(head: bytes) -> int | None:
    """Return the status code in a response header, or None if it is not HTTP."""
    parts = head.split(b"\n", 1)[0].split(None, 2)
    if len(parts) < 2 or not parts[0].startswith(b"HTTP/") or not parts[1].isdigit():
        return None
    return int(parts[1]) if len(parts[1]) == 3 else None


def parse_url(text: str) -> Url:
    """Parse a probe URL. Raises ValueError if it is invalid or unsupported."""
    if len(text) > URL_MAX or not text.isascii() or not text.isprintable() or " " in text:
        raise ValueError(f"url: at most {URL_MAX} printable ASCII characters without blanks")
    parts = urlsplit(text)
    if parts.scheme not in {"http", "https"} or not parts.hostname:
        raise ValueError("url: must be http://HOST... or https://HOST...")
    if "@" in parts.netloc:
        raise ValueError("url: must not contain a user or password, which would be displayed")
    target = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
    tls = parts.scheme == "https"
    port = parts.port if parts.port is not None else (443 if tls else 80)
    return Url(tls, parts.hostname, port, target)


def tls_context() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context
