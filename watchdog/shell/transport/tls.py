"""TLS over memory buffers: received bytes go in, bytes to send come out. No sockets.

It replaces asyncio's TLS layer, so that one message is one write, errors are classified precisely,
and handshakes can be tested in memory.
"""

import ssl
from typing import Final

from watchdog.shell.transport.identity import ALPN
from watchdog.shell.transport.refusals import RefusalKind

READ_SIZE: Final = 16_384
"""The maximum size of one TLS record."""
_TLS_RECORDS: Final = {0x15, 0x16}
"""The first byte of a TLS alert record and of a TLS handshake record."""

# X.509 verification codes that mean: not signed by a CA that this node trusts.
_OTHER_CA: Final = frozenset({2, 7, 18, 19, 20, 21})

_KINDS: Final = {
    "TLSV1_ALERT_UNKNOWN_CA": (RefusalKind.WRONG_KEY, "it does not accept our key"),
    "TLSV1_ALERT_DECRYPT_ERROR": (RefusalKind.WRONG_KEY, "it does not accept our key"),
    "PEER_DID_NOT_RETURN_A_CERTIFICATE": (
        RefusalKind.NO_CERTIFICATE,
        "it presented no certificate",
    ),
    "TLSV13_ALERT_CERTIFICATE_REQUIRED": (
        RefusalKind.NO_CERTIFICATE,
        "it did not receive our certificate",
    ),
    "SSLV3_ALERT_BAD_CERTIFICATE": (
        RefusalKind.CERTIFICATE,
        "it rejects our certificate as invalid",
    ),
    "SSLV3_ALERT_CERTIFICATE_EXPIRED": (
        RefusalKind.CERTIFICATE,
        "it rejects our certificate as expired",
    ),
    "SSLV3_ALERT_CERTIFICATE_REVOKED": (
        RefusalKind.CERTIFICATE,
        "it rejects our certificate as revoked",
    ),
    "SSLV3_ALERT_CERTIFICATE_UNKNOWN": (RefusalKind.CERTIFICATE, "it refuses our certificate"),
    "SSLV3_ALERT_UNSUPPORTED_CERTIFICATE": (RefusalKind.CERTIFICATE, "it refuses our certificate"),
    "UNSUPPORTED_PROTOCOL": (RefusalKind.TLS_VERSION, "it does not speak TLS 1.3"),
    "TLSV1_ALERT_PROTOCOL_VERSION": (RefusalKind.TLS_VERSION, "it does not speak TLS 1.3"),
    "DECRYPTION_FAILED_OR_BAD_RECORD_MAC": (RefusalKind.BAD_RECORD, "replayed or altered records"),
    "SSLV3_ALERT_BAD_RECORD_MAC": (RefusalKind.BAD_RECORD, "our records reach it altered"),
}


class TlsError(Exception):
    """A TLS handshake or record failed. `kind` classifies the failure and `text` describes it."""

    def __init__(self, kind: RefusalKind, text: str) -> None:
        super().__init__(text)
        self.kind = kind
        self.text = text


class TlsClosedError(Exception):
    """The peer closed the TLS connection cleanly (close_notify)."""


def classify_error(error: ssl.SSLError, first_byte: int | None, *, is_up: bool) -> TlsError:
    """Classify an OpenSSL error. `first_byte` is the first byte received from the peer."""
    if isinstance(error, ssl.SSLCertVerificationError):
        if error.verify_code in _OTHER_CA:
            return TlsError(
                RefusalKind.WRONG_KEY,
                "certificate: signed with another authkey or CA, or for another cluster.name",
            )
        return TlsError(RefusalKind.CERTIFICATE, f"certificate: {error.verify_message}")
    reason = error.reason or "unknown error"
    known = _KINDS.get(reason)
    # OpenSSL also reports non-TLS data as a wrong version, so check for a TLS record.
    if known is not None and (is_up or first_byte in _TLS_RECORDS):
        prefix = "certificate: " if known[0] in _CERTIFICATE_KINDS else ""
        return TlsError(known[0], prefix + known[1])
    text = f"TLS: {reason.lower().replace('_', ' ')}"
    return TlsError(RefusalKind.BAD_RECORD if is_up else RefusalKind.NOT_TLS, text)


_CERTIFICATE_KINDS: Final = {
    RefusalKind.WRONG_KEY,
    RefusalKind.NO_CERTIFICATE,
    RefusalKind.CERTIFICATE,
}


class TlsChannel:
    """One TLS session over memory buffers. The client side must call `start` first."""

    def __init__(self, context: ssl.SSLContext, *, is_server: bool) -> None:
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=is_server)
        self._first_byte: int | None = None
        self.is_up = False

    @property
    def tls(self) -> ssl.SSLObject:
        return self._tls

    @property
    def has_heard(self) -> bool:
        return self._first_byte is not None

    def start(self) -> None:
        self._advance()

    def feed(self, data: bytes | memoryview) -> bytes:
        """Process received bytes and return the decrypted data.

        Raises TlsError, or TlsClosedError after a close_notify. Always send `outgoing()`
        afterwards: it may contain a handshake message or an alert.
        """
        if self._first_byte is None and len(data):
            self._first_byte = data[0]
        self._incoming.write(data)
        if not self.is_up:
            self._advance()
        return self._read() if self.is_up else b""

    def seal(self, data: bytes) -> None:
        """Encrypt `data` and append the ciphertext to the bytes waiting to be sent."""
        written = self._tls.write(data)
        assert written == len(data), "a memory BIO takes everything"

    def send_close_notify(self) -> None:
        """Queue a close_notify alert. Safe to call in any state."""
        try:
            self._tls.unwrap()
        except (ssl.SSLError, ValueError):
            return  # the peer's close_notify is not awaited, or the handshake has failed

    def outgoing(self) -> bytes:
        return self._outgoing.read()

    def _advance(self) -> None:
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            return
        except ssl.SSLError as error:
            raise classify_error(error, self._first_byte, is_up=False) from error
        if self._tls.selected_alpn_protocol() != ALPN:
            raise TlsError(RefusalKind.PROTOCOL, f"it does not speak {ALPN}")
        self.is_up = True

    def _read(self) -> bytes:
        parts: list[bytes] = []
        while self._incoming.pending or self._tls.pending():
            try:
                part = self._tls.read(READ_SIZE)
            except ssl.SSLWantReadError:
                break
            except ssl.SSLError as error:
                raise classify_error(error, self._first_byte, is_up=True) from error
            if not part:  # close_notify: data before it is still returned; the FIN follows
                if not parts:
                    raise TlsClosedError
                break
            parts.append(part)
        return b"".join(parts)
