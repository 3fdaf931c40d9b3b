"""The generated references agree with the code."""

import pytest

from tests.conventions.references import (
    DIRECTORY,
    MARK,
    PAGES,
    UNDESCRIBED,
    socket_commands,
    with_table,
)


@pytest.mark.parametrize("columns", ["30", "300"])
@pytest.mark.parametrize("name", PAGES)
def test_a_reference_is_current_at_any_terminal_width(name, columns, monkeypatch):
    monkeypatch.setenv("COLUMNS", columns)
    text = (DIRECTORY / name).read_text(encoding="utf-8")
    assert text.splitlines() == PAGES[name]().splitlines(), f"{name} is outdated: run `make fix`"
    assert UNDESCRIBED not in text


def test_a_stale_table_is_corrected_and_keeps_its_notes():
    stale = "| verb | keys | notes |\n|---|---|---|\n| `ping` | `x` | a \\| b |\n| `gone` | | |\n"
    page = with_table(MARK.format("socket_commands") + stale + "\nrest\n", socket_commands)
    assert "| `ping` | read |  | a \\| b |\n" in page
    assert f"| `status` | read |  | {UNDESCRIBED} |\n" in page
    assert "gone" not in page
    assert page.endswith("|\n\nrest\n")
