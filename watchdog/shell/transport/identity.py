"""The node's TLS certificate, and identification of peers by their certificates.

Simple mode: every node derives the same Ed25519 CA key from the authkey and issues itself a
certificate at each start, in memory only. Anyone who has the authkey can therefore act as a node.
Validity dates are ignored, because a wrong wall clock would otherwise stop the cluster.

PKI mode: the CA, certificate and key come from files. The certificate must name the node, and its
validity dates are enforced.

Node names are never sent in cleartext: SNI, ALPN and the CA's subject contain none.
"""

import datetime as dt
import hmac
import os
import ssl
import stat
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final, final

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from cryptography.hazmat.primitives.asymmetric.types import CertificatePublicKeyTypes
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from watchdog.plan.model import PkiPlan, Plan
from watchdog.shell.transport.trial_handshake import trial_handshake
from watchdog.system import bounded, libc
from watchdog.wire import seal


@final
class Secret:
    """Bytes that never appear in a log or traceback. Only `reveal` returns them."""

    __slots__ = ("_value",)

    def __init__(self, value: bytes) -> None:
        self._value = value

    def reveal(self) -> bytes:
        return self._value

    def __repr__(self) -> str:
        return "***"

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Secret) and hmac.compare_digest(self._value, other._value)

    def __hash__(self) -> int:
        raise TypeError("a Secret is not hashable")

    def __reduce__(self) -> str:
        raise TypeError("a Secret cannot be pickled")


ALPN: Final = "quorumdog/1"
DOMAIN: Final = "wd.invalid"
_CA_START: Final = dt.datetime(2020, 1, 1, tzinfo=dt.UTC)
_CA_END: Final = dt.datetime(2120, 1, 1, tzinfo=dt.UTC)
_NO_CHECK_TIME: Final = ssl.VerifyFlags(0x200000)
"""X509_V_FLAG_NO_CHECK_TIME (openssl/x509_vfy.h). The ssl module has no name for it."""
_TOO_WEAK: Final = (66, 67, 68)
"""X509_V_ERR_EE_KEY_TOO_SMALL, X509_V_ERR_CA_KEY_TOO_SMALL and X509_V_ERR_CA_MD_TOO_WEAK."""


class IdentityError(Exception):
    """This node's TLS key or certificate is unusable; the message gives the cause and remedy."""


class WrongNameError(Exception):
    """A peer's certificate is signed by the right CA but does not name exactly one member."""


@dataclass(frozen=True, slots=True)
class Leaf:
    """The DNS name and TLS key of this node's derived certificate; unchanged by key rotation."""

    name: str
    key: Ed25519PrivateKey


@dataclass(frozen=True, slots=True)
class Identity:
    """The TLS contexts of this node, and the names that it accepts in a peer's certificate."""

    server_context: ssl.SSLContext
    client_context: ssl.SSLContext
    cluster: str
    members: frozenset[str]
    public_key: bytes
    leaf: Leaf | None = None
    names_others: bool = False
    """Whether a non-member may finish the handshake, so that it can be sent the member list."""

    @property
    def is_from_files(self) -> bool:
        """True in PKI mode, where TLS does not depend on the authkey."""
        return self.leaf is None

    def name_of(self, tls: ssl.SSLObject) -> str:
        """Return the member named in the peer's certificate. Raises WrongNameError."""
        certificate = tls.getpeercert() or {}
        entries = certificate.get("subjectAltName", ())
        names = tuple(str(entry[1]) for entry in entries if entry[0] == "DNS")
        return self.member_among(names)

    def member_among(self, names: Iterable[str]) -> str:
        """Return the single member among a certificate's DNS names. Raises WrongNameError."""
        suffix = f".{self.cluster}.{DOMAIN}"
        found = {name.removesuffix(suffix) for name in names} & self.members
        if not found and self.names_others:
            found = {name.removesuffix(suffix) for name in names if name.endswith(suffix)}
        if len(found) != 1:
            listed = ", ".join(sorted(names)) or "nobody"
            raise WrongNameError(f"its certificate names {listed}, which is not one member")
        return found.pop()


def for_plan(plan: Plan, authkey: Secret) -> Identity:
    """Build this node's TLS identity. Raises IdentityError if no peer could connect with it."""
    return tested(plan, authkey)[0]


def tested(plan: Plan, authkey: Secret) -> tuple[Identity, str]:
    """Like `for_plan`, but also return a warning about the trial handshake, or ""."""
    node = plan.node
    members = frozenset(member.name for member in node.members)
    try:
        if node.pki is None:
            identity = from_authkey(authkey, node.cluster, node.cluster_id, node.name, members)
        else:
            identity = from_files(node.pki, node.cluster, node.name, members)
    except (ssl.SSLError, UnsupportedAlgorithm) as error:
        raise IdentityError(_policy_refusal(node.pki, error)) from error
    try:
        trial_handshake(identity.server_context, identity.client_context)
    except ssl.SSLError as error:
        # This is no proof: the peers may trust another CA, and the clock may not be set yet.
        if (
            node.pki
            and isinstance(error, ssl.SSLCertVerificationError)
            and error.verify_code not in _TOO_WEAK
        ):
            return identity, (
                f"a peer that trusts {node.pki.ca} would reject {node.pki.cert} "
                f"({error.verify_message}); correct these files, or the clock"
            )
        if len(members) > 1:
            raise IdentityError(_policy_refusal(node.pki, error)) from error
        return identity, _policy_refusal(node.pki, error)
    return identity, ""


def _policy_refusal(pki: PkiPlan | None, error: Exception) -> str:
    reason = getattr(error, "verify_message", None) or getattr(error, "reason", None) or error
    used = pki.cert if pki else "the default Ed25519 certificates"
    return (
        f"no peer could connect: this machine's crypto policy refuses TLS 1.3 with {used} "
        f"({reason}); set [cluster] pki on all nodes to certificates that it permits, such as "
        'ECDSA P-256, or change the policy: see "Crypto policies" in docs/install.md'
    )


def from_authkey(
    authkey: Secret, cluster: str, cluster_id: bytes, node: str, members: frozenset[str]
) -> Identity:
    """Derive the CA from `authkey` and issue this node a certificate, in memory only."""
    leaf = Leaf(f"{node}.{cluster}.{DOMAIN}", Ed25519PrivateKey.generate())
    server, client = _derived_contexts(leaf, (authkey,), cluster_id)
    return Identity(server, client, cluster, members, _der(leaf.key.public_key()), leaf)


def rekeyed(identity: Identity, authkeys: Sequence[Secret], cluster_id: bytes) -> Identity:
    """Return `identity` re-signed with the first of `authkeys`, and trusting all of them."""
    assert identity.leaf is not None
    server, client = _derived_contexts(identity.leaf, authkeys, cluster_id)
    return replace(identity, server_context=server, client_context=client)


def is_signed(certificate: bytes, authkey: Secret, cluster_id: bytes) -> bool:
    """Return whether the CA derived from `authkey` signed the DER certificate."""
    try:
        parsed = x509.load_der_x509_certificate(certificate)
        signer = _ca_key(authkey, cluster_id).public_key()
        signer.verify(parsed.signature, parsed.tbs_certificate_bytes)
    except (InvalidSignature, ValueError, x509.InvalidVersion):
        return False
    return True


def public_key_in(certificate: bytes) -> bytes:
    """Return a DER certificate's public key, or the whole certificate if it cannot be parsed."""
    try:
        return _der(x509.load_der_x509_certificate(certificate).public_key())
    except (UnsupportedAlgorithm, ValueError, x509.InvalidVersion):
        return certificate


def _ca_key(authkey: Secret, cluster_id: bytes) -> Ed25519PrivateKey:
    return Ed25519PrivateKey.from_private_bytes(seal.derive(authkey.reveal(), "ca", cluster_id))


def _derived_contexts(
    leaf: Leaf, authkeys: Sequence[Secret], cluster_id: bytes
) -> tuple[ssl.SSLContext, ssl.SSLContext]:
    ca_keys = [_ca_key(authkey, cluster_id) for authkey in authkeys]
    certificate = _mint_leaf(ca_keys[0], leaf.key.public_key(), leaf.name)
    chain = Secret(_pem(certificate) + _pem_key(leaf.key))
    ca_pem = "".join(_pem(_mint_ca(key)).decode() for key in ca_keys)
    server = _context(ca_pem, chain, server=True)
    client = _context(ca_pem, chain, server=False)
    for context in (server, client):
        context.verify_flags |= _NO_CHECK_TIME
    return server, client


def from_files(pki: PkiPlan, cluster: str, node: str, members: frozenset[str]) -> Identity:
    """Load the TLS identity from the operator's PKI files. Raises IdentityError."""
    ca, cert, key = Path(pki.ca), Path(pki.cert), Path(pki.key)
    ca_pem = _read(ca).decode("ascii", "replace")
    cert_pem = _read(cert)
    _check_key_mode(key)
    chain = Secret(cert_pem + b"\n" + _read(key))
    try:
        server = _context(ca_pem, chain, server=True)
        client = _context(ca_pem, chain, server=False)
    except (ssl.SSLError, ValueError) as error:
        raise IdentityError(
            f"[cluster] pki: {cert}, {key} and {ca} cannot be used ({error}); "
            "each must be PEM, the key must be the certificate's and have no password, "
            "and this machine's crypto policy must permit their algorithms and key sizes"
        ) from error
    own = x509.load_pem_x509_certificate(cert_pem).public_bytes(serialization.Encoding.DER)
    identity = Identity(server, client, cluster, members, public_key_in(own))
    _check_own_certificate(identity, cert, cert_pem, node)
    return identity


def _check_own_certificate(identity: Identity, path: Path, pem: bytes, node: str) -> None:
    """Validate this node's certificate at start-up; a peer's rejection would be less clear."""
    certificate = x509.load_pem_x509_certificate(pem)
    wanted = f"{node}.{identity.cluster}.{DOMAIN}"
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName)
        named = identity.member_among(names.value.get_values_for_type(x509.DNSName))
    except (x509.ExtensionNotFound, WrongNameError):
        named = ""
    if named != node:
        raise IdentityError(
            f"{path}: the certificate does not name this node; "
            f"issue one whose DNS name (subjectAltName) is {node} or {wanted}"
        )
    if certificate.not_valid_after_utc < dt.datetime.now(dt.UTC):
        raise IdentityError(f"{path}: the certificate has expired; issue a new one")


def _check_key_mode(path: Path) -> None:
    try:
        mode = path.stat().st_mode
    except OSError as error:
        raise IdentityError(f"{path}: {error.strerror}; see [cluster] pki") from error
    if not stat.S_ISREG(mode) or mode & 0o077:
        raise IdentityError(
            f"{path}: must be a file that only its owner may read: chmod 600 {path}"
        )


def _read(path: Path) -> bytes:
    try:
        return bounded.read_bytes(path)
    except OSError as error:
        raise IdentityError(f"{path}: {error.strerror}; see [cluster] pki") from error


def _mint_ca(key: Ed25519PrivateKey) -> x509.Certificate:
    """Build the CA certificate. TLS relies only on its key and subject, which all nodes share."""
    name = _name("quorumdog ca")
    return (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(1)
        .not_valid_before(_CA_START)
        .not_valid_after(_CA_END)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_key_usage(signs_certificates=True), critical=True)
        .add_extension(_own_key_id(key.public_key()), critical=False)
        .sign(key, None)
    )


def _mint_leaf(
    ca_key: Ed25519PrivateKey,
    public_key: Ed25519PublicKey,
    san: str,
    begins: dt.datetime = _CA_START,
    ends: dt.datetime = _CA_END,
) -> x509.Certificate:
    # VERIFY_X509_STRICT requires SKI and AKI. Python 3.13 sets it by default.
    usages = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
    issuer_key_id = x509.AuthorityKeyIdentifier.from_issuer_public_key(ca_key.public_key())
    return (
        x509.CertificateBuilder()
        .subject_name(_name("quorumdog node"))
        .issuer_name(_name("quorumdog ca"))
        .public_key(public_key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(begins)
        .not_valid_after(ends)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_key_usage(signs_certificates=False), critical=True)
        .add_extension(x509.SubjectAlternativeName([x509.DNSName(san)]), critical=False)
        .add_extension(x509.ExtendedKeyUsage(usages), critical=False)
        .add_extension(issuer_key_id, critical=False)
        .add_extension(_own_key_id(public_key), critical=False)
        .sign(ca_key, None)
    )


def _name(common_name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name)])


def _own_key_id(key: Ed25519PublicKey) -> x509.SubjectKeyIdentifier:
    return x509.SubjectKeyIdentifier.from_public_key(key)


def _key_usage(*, signs_certificates: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not signs_certificates,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=signs_certificates,
        crl_sign=False,
        encipher_only=False,
        decipher_only=False,
    )


def _pem(certificate: x509.Certificate) -> bytes:
    return certificate.public_bytes(serialization.Encoding.PEM)


def _der(key: CertificatePublicKeyTypes) -> bytes:
    return key.public_bytes(
        serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo
    )


def _pem_key(key: Ed25519PrivateKey) -> bytes:
    return key.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.NoEncryption(),
    )


def _context(ca_pem: str, chain: Secret, *, server: bool) -> ssl.SSLContext:
    """Build a TLS 1.3 context for mutual authentication, which leaves peer names unchecked."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if server else ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_REQUIRED
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.maximum_version = ssl.TLSVersion.TLSv1_3
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    context.options |= ssl.OP_NO_TICKET | ssl.OP_NO_COMPRESSION | ssl.OP_NO_RENEGOTIATION
    context.set_alpn_protocols([ALPN])
    context.load_verify_locations(cadata=ca_pem)
    if server:
        context.num_tickets = 0
    _load_chain(context, chain)
    return context


def _load_chain(context: ssl.SSLContext, chain: Secret) -> None:
    """Load the certificate and key through a memfd, because OpenSSL only accepts a file name."""
    descriptor = libc.memfd_create("", libc.MFD_CLOEXEC)
    try:
        os.write(descriptor, chain.reveal())
        # Without a password argument OpenSSL could ask for one at the terminal.
        context.load_cert_chain(f"/proc/self/fd/{descriptor}", password=b"")
    finally:
        os.ftruncate(descriptor, 0)
        os.close(descriptor)
