"""How templates are rendered."""

import pytest

from watchdog.conditions.text import Text, render


@pytest.mark.parametrize(
    ("template", "value", "text"),
    [
        ("{x}", ["a", "b"], "a, b"),
        ("{x:or}", ["a", "b", "c"], "a, b or c"),
        ("{x:and}", ["a"], "a"),
        ("down{x:?}", "refused", "down: refused"),
        ("down{x:?}", "", "down"),
        ("{x:g} s", 30.0, "30 s"),
        ("{x}", "{x.__class__}", "{x.__class__}"),
        ("{x}; retry", Text("repair {y}", {"y": "b"}), "repair b; retry"),
        ("{node} for {time:g} s{detail:?}", "", "NODE for TIME s: DETAIL"),
    ],
)
def test_a_field_is_rendered_by_its_type(template, value, text):
    assert render(template, {"x": value}) == text


def test_a_text_cannot_be_searched():
    with pytest.raises(TypeError):
        assert "down" in Text("down", {})
