"""The configured `synchronous_standby_names` survives every override."""

import pytest

from watchdog.resources.postgresql.rules import settings
from watchdog.resources.postgresql.rules.names_override import NAMES, SAVED, edited, split

CONFIGURED = 'ANY 1 (a, "b\'s")'


def running(auto_conf: str) -> tuple[str, str | None]:
    values = settings.read(auto_conf)
    return split(values.get(NAMES, CONFIGURED), values.get(SAVED, ""))


@pytest.mark.parametrize("values", [{}, {NAMES: CONFIGURED}], ids=["inherited", "auto.conf"])
def test_the_file_is_restored_after_repeated_overrides(values: dict[str, str]) -> None:
    before = settings.changed("work_mem = '8MB'", values)
    during = edited(edited(before, CONFIGURED, '"b"'), '"b"', "")
    assert running(during) == (CONFIGURED, "")
    assert edited(during, "", None) == before == edited(before, CONFIGURED, None)


def test_a_value_that_an_operator_sets_during_an_override_is_kept() -> None:
    changed = settings.changed(edited("", CONFIGURED, ""), {NAMES: "c"})
    assert running(changed) == ("c", "c")
    assert running(edited(changed, "c", "")) == ("c", "")
    assert running(edited(changed, "c", None)) == ("c", None)


@pytest.mark.parametrize("saved", ["", "nonsense", "[1]"])
def test_an_unreadable_saved_value_is_no_override(saved: str) -> None:
    assert split("b", saved) == ("b", None)
