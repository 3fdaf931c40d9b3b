"""Which files contain a key, which key that is, and which notices it causes."""

import base64
import random
import secrets

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from watchdog import authkey

KEY = bytes(range(7, 250, 7))[:32]
HEX = KEY.hex().encode()
BASE64 = base64.b64encode(KEY)
WORDS = frozenset(range(0x20, 0x7F)) | frozenset(b"\t\r\n")
PHRASE = "correct horse battery staple 2024"


def was_accepted(content: bytes) -> bool:
    """The rule of the first release. Running clusters depend on it."""
    return 32 <= len(content) <= 4096 and not WORDS.issuperset(content) and len(set(content)) >= 16


@given(st.binary(max_size=200) | st.text(min_size=30).map(str.encode))
@example(b"\xef\xbb\xbf" + HEX)
@example(HEX.decode().encode("utf-16"))
@example(KEY + b"\r\n")
@example(f"\ufeff{PHRASE}\r\n".encode())
@example("passwort passwort grün 1234567890\n".encode())
@example(secrets.token_bytes(4096))
def test_a_key_file_of_an_earlier_version_yields_the_same_key(content: bytes) -> None:
    """A node that reads another key after an update could not join its cluster."""
    if was_accepted(content):
        assert authkey.read(content).key == authkey.of(content) == content


@pytest.mark.parametrize(
    "text",
    [
        HEX,
        HEX.upper() + b"\r\n",
        b"  " + HEX + b"\n\n",
        HEX[:60] + b"\n" + HEX[60:] + b"\n",
        KEY.hex(" ").encode(),
        BASE64,
        BASE64 + b"\n",
        BASE64.rstrip(b"="),
        base64.urlsafe_b64encode(KEY),
        BASE64[:20] + b"\r\n" + BASE64[20:40] + b"\r\n" + BASE64[40:] + b"\r\n",
    ],
    ids=range(10),
)
def test_hex_or_base64_text_decodes_to_the_key(text: bytes) -> None:
    """From `openssl rand -hex 32`, `wg genkey`, `xxd -p` or `base64 authkey`, however copied."""
    assert authkey.read(text) == authkey.ParsedKey(KEY)


def test_random_texts_are_valid_and_distinct_keys() -> None:
    """As the usual commands make them. One in a hundred thousand may look like words."""
    rng = random.Random(1)
    raw = [rng.randbytes(rng.choice((32, 33, 48, 64))) for _ in range(2_000)]
    assert [authkey.of(key.hex().encode()) for key in raw] == raw
    assert [authkey.of(base64.encodebytes(key)) for key in raw] == raw
    letters = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789"
    texts = {"".join(rng.choices(letters, k=size)).encode() for size in range(43, 100)}
    assert len({authkey.read(text).key for text in texts} - {b""}) == len(texts)


@pytest.mark.parametrize(
    ("text", "error"),
    [
        (b"", "has 0 bytes; it needs 32 to 4096"),
        (KEY * 129, "has over 4096 bytes"),
        (HEX[:48], "has 48 hex digits; it needs 64 or more"),
        (HEX + b"a", "has 65 hex digits"),
        (HEX + b"  -\n", "has more in it than hex digits"),
        (b'"' + HEX + b'"\n', "has more in it than the key"),
        (b"authkey = '" + BASE64 + b"'\n", "has more in it than the key"),
        (b"# of the cluster, 2026\n" + HEX + b"\n", "has more in it than the key"),
        (b"ssh-ed25519 " + BASE64 + b" root@a\n", "is text or a pattern"),
        (BASE64[:40], "is a text of 40 characters; base64 needs 43"),
        (b"6f1d7b1e-6d0b-4c7e-9c39-0d9a6c2c7b11\n", "is a text of 36 characters"),
        (PHRASE.encode(), "is text or a pattern"),
        (b"correct-horse-battery-staple-mountain-river-2024", "is text or a pattern"),
        (b"CorrectHorseBatteryStapleMountainRiver20242024", "is text or a pattern"),
        (b"Correct\nHorse\nBattery\nStaple\nMountain\nRiver\nNumber99\n", "is text or a pattern"),
        (b"31415926535897932384626433832795" * 2, "is text or a pattern"),
        (b"0123456789abcdef" * 4, "is text or a pattern"),
        (bytes(64), "is text or a pattern"),
        (b"-----BEGIN OPENSSH PRIVATE KEY-----\nb3BlbnNzaC1rZXktdjEAAAAA", "is text or a pattern"),
    ],
    ids=range(19),
)
def test_guessable_or_short_text_is_rejected(text: bytes, error: str) -> None:
    """With less than 256 random bits, one connection is enough to search for the key offline."""
    found = authkey.read(text)
    assert not found.key
    assert error in found.error


@pytest.mark.parametrize(
    ("content", "notice"),
    [
        (KEY, ""),
        (KEY * 2, ""),
        (f"\ufeff{PHRASE}\r\n".encode(), authkey.GUESSABLE),
        (PHRASE.encode("utf-16"), authkey.GUESSABLE),
        ("passwort passwort grün 1234567890\n".encode(), authkey.GUESSABLE),
        ("passwort passwort grün 1234567890\n".encode("latin-1"), authkey.GUESSABLE),
        ("правильная лошадь батарея скрепка".encode(), authkey.GUESSABLE),
        (b"\xef\xbb\xbf" + HEX + b"\r\n", authkey.MARKED),
        (BASE64.decode().encode("utf-16"), authkey.MARKED),
        (KEY + b"\n", authkey.ENDED),
        (KEY + b"\r\n", authkey.ENDED),
        (KEY * 8 + b"\n", authkey.ENDED),
    ],
    ids=range(12),
)
def test_an_old_key_that_is_easily_guessed_or_changed_causes_a_notice(
    content: bytes, notice: str
) -> None:
    """The key still works, and the operator gets a notice."""
    assert authkey.read(content) == authkey.ParsedKey(content, notice=notice)


def test_random_keys_raise_no_notice() -> None:
    """Not even if the last byte looks like a line end."""
    rng = random.Random(2)
    keys = [rng.randbytes(32) for _ in range(5_000)]
    assert not [key for key in keys if authkey.read(key).notice]


def test_the_fingerprint_is_short_and_differs_between_keys() -> None:
    """People read it aloud and compare it by eye."""
    assert authkey.fingerprint(authkey.of(HEX)) == authkey.fingerprint(KEY) == "e1d7-6462"
    assert authkey.fingerprint(KEY + b"\n") != authkey.fingerprint(KEY)
