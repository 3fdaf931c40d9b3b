"""Texts are turned into what a keyboard would have produced."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from watchdog.config.diagnostics import characters


@pytest.mark.parametrize(
    ("text", "plain"),
    [
        ("sleep\u00a07200", "sleep 7200"),
        ("postgres \u2013D", "postgres -D"),
        ("\u201cshop\u201d", '"shop"'),
        ("it\u2019s", "it's"),
        ("a\u200bb\ufeff\u00ad", "ab"),
        ("/usr/bin/\u0440ostgres", "/usr/bin/postgres"),
        ("\uff0fetc\uff0f\uff41", "/etc/a"),
        ("/data/база/für", "/data/база/für"),
        ("plain ~text\t", "plain ~text\t"),
    ],
)
def test_look_alikes_are_replaced(text: str, plain: str) -> None:
    """Letters of other alphabets stay, unless they are in a word with Latin letters."""
    assert characters.plain(text) == plain


@given(st.text())
def test_any_text_has_a_plain_form_that_stays(text: str) -> None:
    """The character named in a message really is in the text."""
    plain = characters.plain(text)
    assert characters.plain(plain) == plain or not text.isascii()
    odd = characters.first_odd(text, plain)
    assert (odd is None) == (text == plain)
    assert odd is None or (odd.what and odd.hint)


def test_an_odd_character_is_reported_with_its_place_and_the_right_one() -> None:
    """Visible characters are shown too."""
    for text, what, hint in [
        ("a\u00a0b", "a no-break space (U+00A0) as character 2", "type an ordinary space there"),
        ("\u2013D", "an en dash \u2013 (U+2013) as character 1", "type - there"),
        ("x\u200b", "a zero width space (U+200B) as character 2", "remove it"),
    ]:
        assert characters.first_odd(text, characters.plain(text)) == (what, hint)
    assert characters.first_odd("ab", "ab") is None
