"""TLS handshakes in memory, between two channels, or between a channel and a faulty peer."""

import ssl
from dataclasses import dataclass
from typing import Final

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from watchdog.shell.transport import identity
from watchdog.shell.transport.connection import TlsChannel, TlsClosedError, TlsError
from watchdog.shell.transport.identity import ALPN, Identity, Secret

CLUSTER: Final = "pg-prod"
CLUSTER_ID: Final = b"c" * 32
MEMBERS: Final = frozenset({"alpha", "beta", "gamma"})
AUTHKEY: Final = Secret(b"k" * 32)
OTHER_AUTHKEY: Final = Secret(b"o" * 32)
ROUNDS_MAX: Final = 10


@dataclass
class Side:
    """One end of a handshake: its channel, the data received, and the error that closed it."""

    channel: TlsChannel
    heard: bytes = b""
    fault: TlsError | None = None
    has_ended: bool = False

    def feed(self, data: bytes) -> None:
        """Feed `data` to the channel and record the plaintext or the error."""
        try:
            self.heard += self.channel.feed(data)
        except TlsError as fault:
            self.fault = fault
        except TlsClosedError:
            self.has_ended = True


def node(name: str, authkey: Secret = AUTHKEY, cluster_id: bytes = CLUSTER_ID) -> Identity:
    """Return the TLS identity of a node, derived from its authkey."""
    return identity.from_authkey(authkey, CLUSTER, cluster_id, name, MEMBERS)


def shake(server: ssl.SSLContext, client: ssl.SSLContext) -> tuple[Side, Side]:
    """Exchange data until neither side has more to send."""
    dialler = Side(TlsChannel(client, is_server=False))
    listener = Side(TlsChannel(server, is_server=True))
    dialler.channel.start()
    converse(listener, dialler)
    return listener, dialler


def converse(listener: Side, dialler: Side) -> None:
    """Relay bytes in both directions."""
    for _ in range(ROUNDS_MAX):
        there, back = dialler.channel.outgoing(), b""
        if there:
            listener.feed(there)
        back = listener.channel.outgoing()
        if back:
            dialler.feed(back)
        if not there and not back:
            return


def stranger(
    *, version: ssl.TLSVersion = ssl.TLSVersion.TLSv1_3, certificate: bool = True, alpn: str = ALPN
) -> ssl.SSLContext:
    """A client that accepts any server. Its certificate, if it has one, is of another CA."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.minimum_version = context.maximum_version = version
    context.set_alpn_protocols([alpn])
    if certificate:
        ca_key, key = Ed25519PrivateKey.generate(), Ed25519PrivateKey.generate()
        leaf = identity._mint_leaf(ca_key, key.public_key(), f"beta.{CLUSTER}.wd.invalid")
        identity._load_chain(context, Secret(identity._pem(leaf) + identity._pem_key(key)))
    return context
