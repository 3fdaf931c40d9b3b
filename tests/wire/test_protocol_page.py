"""docs/internals/protocol.md must match the code: it is the specification of the protocol."""

import re
from collections.abc import Iterator
from typing import Final

import pytest

from tests.support import REPOSITORY
from watchdog.core.messages import INC_SIZE, PROTOCOL
from watchdog.shell.transport import datagrams
from watchdog.system import slot_format
from watchdog.timing.instant import MS
from watchdog.wire import codec, fields, seal, transports
from watchdog.wire.codec import LAYOUTS, REQUIRED, MessageLayout

PAGE: Final = (REPOSITORY / "docs/internals/protocol.md").read_text(encoding="utf-8")
LISTING: Final = PAGE.partition("## Messages")[2].split("```")[1]
ENTRY: Final = re.compile(r"^ ?(\d+) (\w+)(.*(?:\n {3}.*)*)", re.MULTILINE)
MESSAGES: Final = {name: (int(number), text) for number, name, text in ENTRY.findall(LISTING)}


def test_the_page_has_every_message_and_no_other() -> None:
    """In the order of their numbers."""
    listed = [(number, name) for name, (number, _) in MESSAGES.items()]
    assert listed == [(layout.number, layout.name) for layout in LAYOUTS]
    assert PAGE.startswith(f"# The peer protocol, version {PROTOCOL}\n")


@pytest.mark.parametrize("layout", LAYOUTS, ids=lambda layout: layout.name)
def test_the_listed_fields_of_a_message_are_its_layout(layout: MessageLayout) -> None:
    """The same keys and kinds, and the same fields that may be missing."""
    assert MESSAGES[layout.name][1].split() == [
        f"{key}{'' if default is REQUIRED else '?'}:{notation(kind.word)}"
        for key, kind, default in layout.fields
    ]


def notation(kind: str) -> str:
    """A kind as the page writes it: `array of [name, text], nil` is `[name,text][]|nil`."""
    short = re.sub(r"array of (\[.*\]|\w+)", r"\1[]", kind)
    return short.replace(", nil", "|nil").replace(" ", "")


def kinds_used() -> Iterator[str]:
    """Every simple kind in the layouts, including those inside arrays and pairs."""
    for layout in LAYOUTS:
        for _, kind, _ in layout.fields:
            yield from re.findall(r"\w+", kind.word.replace("array of", ""))


def test_the_page_documents_the_bounds_of_every_field_type() -> None:
    """A peer must know the limits of every value."""
    table = PAGE.partition("### Kinds")[2].partition("## Messages")[0]
    assert set(kinds_used()) <= set(re.findall(r"^\| `(\w+)` \|", table, re.MULTILINE))


@pytest.mark.parametrize(
    "words",
    [
        f"1 to {codec.FRAME_SIZE_MAX:,}",
        f"| payload | {codec.FRAME_SIZE_MAX:,} bytes |",
        f"| {codec.LENGTH_SIZE} | length of the payload",
        f"0 to {fields.DURATION_MS_MAX:,}",
        f"and up to {fields.NAME_SIZE_MAX - 1} more",
        f"at most {fields.TEXT_SIZE_MAX} characters",
        f"exactly {INC_SIZE}:",
        f"exactly {fields.DIGEST_SIZE}:",
        f"1 to {fields.DIGEST_SIZE}:",
        f"| `array of` | array | at most {fields.ITEMS_MAX} items |",
        f"| elements (containers, keys, values) | {fields.ELEMENTS_MAX:,} |",
        f"in payloads above {fields.SHORT_SIZE:,} bytes",
        f"| nesting | {fields.DEPTH_MAX} |",
        f"| array | {fields.ITEMS_MAX} items |",
        f"| map | {codec.KEYS_MAX} pairs |",
        f"| text, bytes | {codec.STRING_SIZE_MAX:,} bytes each |",
        f"salt `{seal.SALT.decode()}`",
        f"At most {seal.EXIT_RELEASE_SIZE_MAX} bytes",
        f"| {seal.NONCE_SIZE} | nonce",
        f"the tag ({seal.TAG_SIZE})",
        f"At most {seal.DATAGRAM_SIZE_MAX:,} bytes; what is longer goes by TCP alone",
        f"| 1 | {seal.DATAGRAM_VERSION}: a round of version {seal.DATAGRAM_VERSION - 128}",
        f"| {seal.SESSION_TAG_SIZE} | tag",
        f"Of the newest {transports.WINDOW_SIZE} numbers",
        f"after {datagrams.GARBAGE_MAX} of them within {datagrams.GARBAGE_NS // MS} ms",
        f"files of {slot_format.FILE_SIZE:,} bytes: two slots of {slot_format.SLOT_SIZE:,}",
        f"first {slot_format.SECTOR_SIZE} bytes",
        f"`{slot_format._MAGIC.decode()}`",
    ],
)
def test_every_limit_on_the_page_is_the_one_in_the_code(words: str) -> None:
    """An old number on the page is worse than none."""
    assert words in " ".join(PAGE.split())


def test_the_transport_table_on_the_page_matches_the_code() -> None:
    """Every message is in one row. GRANT is in two, because it answers two kinds of message."""
    table = PAGE.partition("## Rounds by UDP")[2].partition("## Exit releases")[0]
    rows = re.findall(r"^\| ([A-Z]\w+.*?) \| (.+?) \|$", table, re.MULTILINE)
    found = [
        (set(re.findall(r"[A-Z]\w+", re.sub(r"\(.*?\)", "", kinds))), to) for kinds, to in rows
    ]
    expected = [
        (
            {kind.__name__ for kind in transports.ROUNDS},
            "UDP, and TCP as well unless UDP is known to work",
        ),
        ({kind.__name__ for kind in transports.DECISIONS} | {"Grant"}, "UDP and TCP"),
        ({layout.name for layout in LAYOUTS if layout.make not in transports.TWO_WAYS}, "TCP"),
    ]
    assert found == expected
