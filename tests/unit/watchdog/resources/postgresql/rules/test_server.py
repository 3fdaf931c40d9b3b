"""Positions in the WAL."""

import pytest

from watchdog.resources.postgresql.rules.server import position_of, text_of


@pytest.mark.parametrize(
    ("text", "position"), [("0/0", 0), ("0/3000148", 0x3000148), ("16/B374D848", 0x16B374D848)]
)
def test_a_position_is_a_number_of_bytes(text: str, position: int) -> None:
    """So positions can be compared and subtracted."""
    assert position_of(text) == position
    assert text_of(position) == text


@pytest.mark.parametrize("text", ["", "12", "x/y"])
def test_another_text_is_no_position(text: str) -> None:
    """An empty value must not count as the beginning."""
    with pytest.raises(ValueError, match=r"position|invalid literal"):
        position_of(text)
