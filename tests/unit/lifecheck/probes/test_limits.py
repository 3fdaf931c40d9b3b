"""Searches for patterns have a time limit."""

import itertools
import re
import signal
import threading

import pytest

from lifecheck.probes.limits import BoundedPattern, TooSlowError

EVIL = "(a+)+$"


def test_a_pattern_is_searched_line_by_line() -> None:
    """^ and $ match at the ends of lines, as in grep."""
    assert BoundedPattern("^ok$").search("first\nok\nlast") is not None
    assert BoundedPattern("^ok$").search("not ok") is None


def test_the_first_text_that_matches_is_returned() -> None:
    """The log shows the matching line, not the pattern."""
    assert BoundedPattern("b").first_of(["a", "ab", "b"]) == "ab"
    assert BoundedPattern("b").first_of([]) is None


def test_a_pattern_that_backtracks_forever_is_aborted() -> None:
    """Otherwise one pattern and one long line would stop all checks of the node."""
    with pytest.raises(TooSlowError):
        BoundedPattern(EVIL).search("a" * 40 + "b")


@pytest.mark.parametrize(
    "pattern",
    [".*PANIC.*", ".*?PANIC", "(?i).*panic", ".*(FATAL|PANIC).*", ".*FATAL.*|.*PANIC.*"],
)
def test_a_leading_wildcard_does_not_slow_the_search_of_a_long_line(pattern: str) -> None:
    """Searched as written, these patterns exceed the CPU time limit on the first line."""
    line = "x" * 100_000
    assert BoundedPattern(pattern).first_of([line, line + "PANIC"]) == line + "PANIC"


@pytest.mark.parametrize(
    "pattern",
    [
        *(".*", ".*a", ".*?a", ".*+a", ".+a", r"\.*a", ".*^a", ".*(?<=a)b", "(?s).*a", "a|.*"),
        *("^a|.*b$", "a(b|.*a)", "^[a|.*]$", "^[]|.*]$", r"a\|.*b", r"^a\\|.*b", r".*(a)\1"),
    ],
)
def test_a_pattern_with_wildcards_matches_the_same_texts_as_in_python(pattern: str) -> None:
    subject = BoundedPattern(pattern)
    for length in range(5):
        for text in map("".join, itertools.product("ab|.\n", repeat=length)):
            expected = text if re.search(pattern, text, re.MULTILINE) else None
            assert subject.search(text) == expected


def test_a_search_leaves_the_signal_as_it_was() -> None:
    """A timer that is left running would end the process later, without a visible reason."""
    before = signal.getsignal(signal.SIGVTALRM)
    with pytest.raises(TooSlowError):
        BoundedPattern(EVIL).search("a" * 40 + "b")
    assert BoundedPattern("a").search("a") is not None
    assert signal.getsignal(signal.SIGVTALRM) is before
    assert signal.getitimer(signal.ITIMER_VIRTUAL) == (0.0, 0.0)


def test_another_thread_may_search_too_without_the_bound() -> None:
    """Only the main thread handles signals; `check test` may use another thread."""
    found = []
    thread = threading.Thread(target=lambda: found.append(BoundedPattern("b").search("abc")))
    thread.start()
    thread.join()
    assert found == ["abc"]


@pytest.mark.parametrize("text", ["(", "[", "a{2,1}", "(?P<x", ".*(?i)a"])
def test_error_for_an_invalid_pattern_names_it(text: str) -> None:
    """A configuration may have many patterns."""
    with pytest.raises(ValueError, match="pattern"):
        BoundedPattern(text)
