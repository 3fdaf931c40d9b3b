"""Log line formatting: no value can be mistaken for another field.

Log rate limiting: no event can flood the log or hide another event.
"""

import json

import pytest

from watchdog.log.line import (
    BURST,
    EVENTS_MAX,
    PIPE_LINE_MAX,
    VALUE_SIZE_MAX,
    EventRateLimiter,
    LogStyle,
    Value,
    cut_for_pipe,
    line,
    render,
    render_json,
)


def test_a_flood_is_suppressed_and_counted() -> None:
    limiter = EventRateLimiter()
    assert [limiter.admit("inform", 5.0) for _ in range(BURST)] == [0] * BURST
    assert [limiter.admit("inform", 5.0) for _ in range(1000)] == [None] * 1000
    assert limiter.admit("inform", 6.0) == 1000
    assert limiter.admit("inform", 6.5) is None
    assert limiter.admit("inform", 7.0) == 1


def test_a_flood_of_one_event_hides_no_other() -> None:
    limiter = EventRateLimiter()
    for _ in range(2 * BURST):
        limiter.admit("inform", 5.0)
    assert limiter.admit("escalated", 5.0) == 0


def test_the_sustained_rate_is_one_line_per_second() -> None:
    """No tokens are added while the clock does not advance."""
    limiter = EventRateLimiter()
    written = [limiter.admit("inform", step / 100) is not None for step in range(360_000)]
    assert sum(written) == BURST + 3599
    assert limiter.admit("inform", 0.0) is None


def test_memory_is_bounded_for_any_number_of_event_names() -> None:
    limiter = EventRateLimiter()
    for number in range(10 * EVENTS_MAX):
        limiter.admit(f"event{number}", 1.0)
    assert len(limiter._buckets) <= EVENTS_MAX + 1


@pytest.mark.parametrize(
    ("value", "text"),
    [
        ("quorum_lost", "quorum_lost"),
        ("1/3", "1/3"),
        (7, "7"),
        (0.5, "0.5"),
        (True, "true"),
        (None, "none"),
        ("", '""'),
        ("two words", '"two words"'),
        ("x term=9", '"x term=9"'),
        ('say "no"', '"say \\"no\\""'),
        ("a\nevent=forged", '"a\\nevent=forged"'),
        ("\x1b[2J", '"\\u001b[2J"'),
        ("grün", '"gr\\u00fcn"'),
    ],
)
def test_value_is_one_word_or_quoted(value: Value, text: str) -> None:
    """Reasons come from operators and peers, and may contain anything."""
    assert render({"reason": value}) == f"reason={text}"


def test_line_starts_with_its_event_and_keeps_the_order_of_fields() -> None:
    text = render({"event": "stepped_down", "term": 7, "reason": "quorum_lost"})
    assert text == "event=stepped_down term=7 reason=quorum_lost"


def test_json_line_is_one_object() -> None:
    assert json.loads(render_json({"event": "x", "n": None})) == {"event": "x", "n": None}


def test_a_long_value_is_truncated_with_its_length() -> None:
    """Neither hook output nor text from a peer can fill the disk with one line."""
    text = render({"text": "x" * 100_000})
    assert len(text) < VALUE_SIZE_MAX + 100
    assert "(100000 characters)" in text


def test_no_field_overrides_the_standard_fields() -> None:
    said = line(
        LogStyle("a", "web", as_json=False), "info", "off", {"node": "b", "part": "x"}, "now"
    )
    assert said == b"event=off level=info node=a part=web at=now\n"
    said = line(LogStyle("a", "web", as_json=True), "info", "off", {"count": 3}, "now")
    assert json.loads(said) == {
        "event": "off", "level": "info", "node": "a", "part": "web", "count": 3, "at": "now",
    }  # fmt: skip


def test_a_line_truncated_for_a_pipe_keeps_its_newline() -> None:
    assert cut_for_pipe(b"short\n") == b"short\n"
    long = cut_for_pipe(b"x" * 10_000 + b"\n")
    assert (len(long), long[-2:]) == (PIPE_LINE_MAX, b"x\n")
