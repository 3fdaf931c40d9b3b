"""Encodes the two kinds of Ed25519 certificate that nodes derive from the authkey (RFC 5280, 8410).

Their structure is fixed, so they are written as DER directly: `cryptography.x509` would occupy 2.5
MiB for the life of the node process. A test compares the result with that library's, byte for byte.
Nothing here validates a certificate. OpenSSL has done so before `split` or `ed25519_key` sees it.
"""

import base64
import hashlib
import secrets
from typing import Final

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

START: Final = "20200101000000Z"
END: Final = "21200101000000Z"
CA_NAME: Final = "quorumdog ca"
LEAF_NAME: Final = "quorumdog node"
SERIAL_BITS: Final = 159
KEY_SIZE: Final = 32
PEM_WIDTH: Final = 64

_INTEGER, _BITS, _OCTETS, _OID, _UTF8, _UTC_TIME, _TIME = 0x02, 0x03, 0x04, 0x06, 0x0C, 0x17, 0x18
_SEQUENCE, _SET, _VERSION, _EXTENSIONS, _KEY_ID, _DNS_NAME = 0x30, 0x31, 0xA0, 0xA3, 0x80, 0x82
_LONG: Final = 0x80
"""The flag of a length that continues in further bytes."""
_TRUE: Final = bytes.fromhex("0101ff")
_ED25519: Final = bytes.fromhex("300506032b6570")
_PUBLIC_KEY: Final = b"\x30\x2a" + _ED25519 + b"\x03\x21\x00"
_PRIVATE_KEY: Final = b"\x30\x2e\x02\x01\x00" + _ED25519 + b"\x04\x22\x04\x20"
_COMMON_NAME: Final = bytes.fromhex("0603550403")
_SERVER_AND_CLIENT: Final = bytes.fromhex("06082b06010505070301 06082b06010505070302")
_SIGNS_DATA, _SIGNS_CERTIFICATES = b"\x07\x80", b"\x02\x04"
# The last number of each extension's object identifier, 2.5.29.x.
_SUBJECT_KEY_ID, _KEY_USAGE, _ALT_NAME, _CONSTRAINTS, _ISSUER_KEY_ID = 14, 15, 17, 19, 35
_EXTENDED_USAGE: Final = 37


def authority(key: Ed25519PrivateKey) -> bytes:
    """Return the CA certificate. TLS relies only on its key and subject, which all nodes share."""
    extensions = (
        _extension(_CONSTRAINTS, _der(_SEQUENCE, _TRUE, _integer(0)), is_critical=True),
        _extension(_KEY_USAGE, _der(_BITS, _SIGNS_CERTIFICATES), is_critical=True),
        _extension(_SUBJECT_KEY_ID, _der(_OCTETS, _key_id(key))),
    )
    return _signed(key, 1, (START, END), CA_NAME, key, extensions)


def leaf(
    ca_key: Ed25519PrivateKey,
    key: Ed25519PrivateKey,
    dns_name: str,
    validity: tuple[str, str] = (START, END),
) -> bytes:
    # VERIFY_X509_STRICT requires both key identifiers. Python 3.13 sets it by default.
    extensions = (
        _extension(_CONSTRAINTS, _der(_SEQUENCE), is_critical=True),
        _extension(_KEY_USAGE, _der(_BITS, _SIGNS_DATA), is_critical=True),
        _extension(_ALT_NAME, _der(_SEQUENCE, _der(_DNS_NAME, dns_name.encode("ascii")))),
        _extension(_EXTENDED_USAGE, _der(_SEQUENCE, _SERVER_AND_CLIENT)),
        _extension(_ISSUER_KEY_ID, _der(_SEQUENCE, _der(_KEY_ID, _key_id(ca_key)))),
        _extension(_SUBJECT_KEY_ID, _der(_OCTETS, _key_id(key))),
    )
    serial = 1 + secrets.randbelow((1 << SERIAL_BITS) - 1)
    return _signed(ca_key, serial, validity, LEAF_NAME, key, extensions)


def public_key(key: Ed25519PrivateKey) -> bytes:
    """Return the SubjectPublicKeyInfo of `key`."""
    return _PUBLIC_KEY + key.public_key().public_bytes_raw()


def pem(certificate: bytes) -> bytes:
    return _pem(b"CERTIFICATE", certificate)


def private_pem(key: Ed25519PrivateKey) -> bytes:
    """Return `key` as unencrypted PKCS #8."""
    return _pem(b"PRIVATE KEY", _PRIVATE_KEY + key.private_bytes_raw())


def split(certificate: bytes) -> tuple[bytes, bytes]:
    """Return the signed part of a certificate and its signature. Raises ValueError."""
    signed, _algorithm, signature = _items(_content(certificate))
    return signed, _content(signature)[1:]


def ed25519_key(certificate: bytes) -> bytes | None:
    """Return a certificate's SubjectPublicKeyInfo; None for other key types. Raises ValueError."""
    fields = [field for field in _items(_content(split(certificate)[0])) if field[0] != _VERSION]
    _serial, _algorithm, _issuer, _validity, _subject, key, *_ = fields
    return key if key[:-KEY_SIZE] == _PUBLIC_KEY else None


def _signed(
    ca_key: Ed25519PrivateKey,
    serial: int,
    validity: tuple[str, str],
    subject: str,
    key: Ed25519PrivateKey,
    extensions: tuple[bytes, ...],
) -> bytes:
    body = _der(
        _SEQUENCE,
        _der(_VERSION, _integer(2)),
        _integer(serial),
        _ED25519,
        _name(CA_NAME),
        _der(_SEQUENCE, *map(_time, validity)),
        _name(subject),
        public_key(key),
        _der(_EXTENSIONS, _der(_SEQUENCE, *extensions)),
    )
    return _der(_SEQUENCE, body, _ED25519, _der(_BITS, b"\0", ca_key.sign(body)))


def _extension(number: int, value: bytes, *, is_critical: bool = False) -> bytes:
    name = _der(_OID, b"\x55\x1d", bytes([number]))
    return _der(_SEQUENCE, name, _TRUE if is_critical else b"", _der(_OCTETS, value))


def _key_id(key: Ed25519PrivateKey) -> bytes:
    return hashlib.sha1(key.public_key().public_bytes_raw(), usedforsecurity=False).digest()


def _name(text: str) -> bytes:
    return _der(_SEQUENCE, _der(_SET, _der(_SEQUENCE, _COMMON_NAME, _der(_UTF8, text.encode()))))


def _time(text: str) -> bytes:
    """Encode YYYYMMDDhhmmssZ. Years before 2050 must have two digits."""
    return _der(_UTC_TIME, text[2:].encode()) if text < "2050" else _der(_TIME, text.encode())


def _integer(number: int) -> bytes:
    return _der(_INTEGER, number.to_bytes(number.bit_length() // 8 + 1))


def _der(tag: int, *parts: bytes) -> bytes:
    content = b"".join(parts)
    size = len(content)
    if size < _LONG:
        return bytes([tag, size]) + content
    digits = size.to_bytes((size.bit_length() + 7) // 8)
    return bytes([tag, _LONG | len(digits)]) + digits + content


def _pem(label: bytes, data: bytes) -> bytes:
    text = base64.b64encode(data)
    lines = (text[at : at + PEM_WIDTH] for at in range(0, len(text), PEM_WIDTH))
    return b"-----BEGIN %s-----\n%s\n-----END %s-----\n" % (label, b"\n".join(lines), label)


def _bounds(data: bytes) -> tuple[int, int]:
    """Return where the content of the first DER item in `data` starts and ends."""
    _tag, first = data[:2]
    start = 2 + (first - _LONG if first > _LONG else 0)
    end = start + (int.from_bytes(data[2:start]) if first > _LONG else first)
    if first == _LONG or end > len(data):
        raise ValueError("invalid DER length")
    return start, end


def _content(item: bytes) -> bytes:
    start, end = _bounds(item)
    return item[start:end]


def _items(content: bytes) -> list[bytes]:
    found = []
    while content:
        _, end = _bounds(content)
        found.append(content[:end])
        content = content[end:]
    return found
