"""Texts in HTML: whatever they contain, they stay texts."""

import pytest

from watchdog.web.markup import TEXT_SIZE_MAX, element, joined


def test_a_text_cannot_become_an_element() -> None:
    """Names of nodes and the output of checks come from other machines."""
    found = element("p", "<b>&amp;", element("i", "a"), None, title='"><script>').html
    assert found == '<p title="&quot;&gt;&lt;script&gt;">&lt;b&gt;&amp;amp;<i>a</i></p>'


def test_attributes_are_named_as_in_html() -> None:
    """Python has other rules for names, and `class` is a keyword."""
    found = element("td", class_="no", aria_label="x", id=None).html
    assert found == '<td class="no" aria-label="x"></td>'
    assert element("meta", charset="utf-8").html == '<meta charset="utf-8">'


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("a\u202eb", "a?b"),  # reverses the direction of writing
        ("a\x00\x1b[1m", "a??[1m"),
        ("a\r\nb", "a  b"),
        ("a\u00a0b", "a b"),
        ("ä 漢字", "ä 漢字"),
        ("x" * 5000, f"{'x' * TEXT_SIZE_MAX}..."),
    ],
)
def test_unprintable_characters_and_endless_texts_are_replaced(text: str, shown: str) -> None:
    """One line of output must not hide another one."""
    assert joined(text).html == shown
