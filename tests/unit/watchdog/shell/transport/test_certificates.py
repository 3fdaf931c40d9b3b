"""The hand-encoded certificates equal those of `cryptography.x509`, as release 0.2.0 built them."""

import datetime as dt

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import ExtendedKeyUsageOID

from watchdog.shell.transport import certificates

CA_KEY = Ed25519PrivateKey.from_private_bytes(bytes(range(32)))
KEY = Ed25519PrivateKey.from_private_bytes(bytes(range(1, 33)))


def builder(subject: str, key: Ed25519PrivateKey, serial: int) -> x509.CertificateBuilder:
    is_ca = key is CA_KEY
    usage = x509.KeyUsage(not is_ca, False, False, False, False, is_ca, False, False, False)
    return (
        x509.CertificateBuilder()
        .issuer_name(x509.Name.from_rfc4514_string("CN=quorumdog ca"))
        .subject_name(x509.Name.from_rfc4514_string(f"CN={subject}"))
        .public_key(key.public_key())
        .serial_number(serial)
        .not_valid_before(dt.datetime(2020, 1, 1, tzinfo=dt.UTC))
        .not_valid_after(dt.datetime(2120, 1, 1, tzinfo=dt.UTC))
        .add_extension(x509.BasicConstraints(is_ca, 0 if is_ca else None), critical=True)
        .add_extension(usage, critical=True)
    )


def signed(built: x509.CertificateBuilder, key: Ed25519PrivateKey) -> x509.Certificate:
    own = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
    return built.add_extension(own, critical=False).sign(CA_KEY, None)


def test_the_ca_certificate_equals_that_of_the_library() -> None:
    expected = signed(builder("quorumdog ca", CA_KEY, 1), CA_KEY)
    assert certificates.pem(certificates.authority(CA_KEY)) == expected.public_bytes(Encoding.PEM)


@pytest.mark.parametrize("name", ["a.b.wd.invalid", f"{'n' * 63}.{'c' * 63}.wd.invalid"])
def test_a_node_certificate_equals_that_of_the_library(name: str) -> None:
    ours = certificates.leaf(CA_KEY, KEY, name)
    built = builder("quorumdog node", KEY, x509.load_der_x509_certificate(ours).serial_number)
    usages = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
    for extension in (
        x509.SubjectAlternativeName([x509.DNSName(name)]),
        x509.ExtendedKeyUsage(usages),
        x509.AuthorityKeyIdentifier.from_issuer_public_key(CA_KEY.public_key()),
    ):
        built = built.add_extension(extension, critical=False)
    expected = signed(built, KEY)
    assert ours == expected.public_bytes(Encoding.DER)
    assert certificates.split(ours) == (expected.tbs_certificate_bytes, expected.signature)
    assert certificates.ed25519_key(ours) == certificates.public_key(KEY)


def test_keys_are_encoded_as_by_the_library() -> None:
    public = serialization.PublicFormat.SubjectPublicKeyInfo
    private = serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    assert certificates.public_key(KEY) == KEY.public_key().public_bytes(Encoding.DER, public)
    assert certificates.private_pem(KEY) == KEY.private_bytes(Encoding.PEM, *private)


def test_every_truncated_certificate_is_rejected() -> None:
    whole = certificates.authority(CA_KEY)
    for size in range(len(whole)):
        with pytest.raises(ValueError, match=r"DER length|values to unpack"):
            certificates.ed25519_key(whole[:size])
