"""Texts of outcomes, made from received bytes and errors."""

import errno

from hypothesis import given
from hypothesis import strategies as st

from lifecheck.detector import DETAIL_MAX
from lifecheck.probes.messages import clean, decoded, describe_error, first_line, quoted


@given(st.text())
def test_every_text_becomes_one_short_printable_line(text: str) -> None:
    """Details are sent to logs, to status and to other nodes."""
    assert clean(text).isprintable()
    assert len(clean(text)) <= DETAIL_MAX


@given(st.binary())
def test_all_bytes_can_be_quoted(data: bytes) -> None:
    """Any program may answer."""
    assert quoted(data).isprintable()
    assert isinstance(decoded(data), str)


def test_a_long_text_ends_with_dots() -> None:
    """Otherwise readers would look for the rest of the sentence."""
    assert clean("a" * 300) == "a" * (DETAIL_MAX - 3) + "..."
    assert clean(" a\tb\n") == "a b"
    assert clean("\x1b[31mred") == "?[31mred"


def test_empty_data_is_quoted_as_nothing() -> None:
    """An empty pair of quotes is easily overlooked."""
    assert quoted(b"") == "nothing"
    assert quoted(b"a\r\nb") == "'a b'"


def test_the_first_line_with_text_is_found() -> None:
    """Some programs print a blank line first."""
    assert first_line("\n  \n b \nc") == "b"
    assert first_line("") == ""


def test_an_error_description_names_its_subject() -> None:
    """The reader needs to know which program refused, not which system call failed."""
    refused = OSError(errno.ECONNREFUSED, "x")
    assert describe_error(refused, "127.0.0.1:5432") == "connection refused by 127.0.0.1:5432"
    assert describe_error(OSError(errno.EISDIR, "x"), "/a") == "/a: Is a directory"
    assert describe_error(OSError("odd"), "/a") == "/a: odd"
    assert describe_error(OSError(), "/a") == "/a: OSError"
