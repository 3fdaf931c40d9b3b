"""Reading and changing files such as postgresql.conf.

The configured `synchronous_standby_names` survives every override.
"""

import pytest

from watchdog.resources.postgresql.rules import archive, settings
from watchdog.resources.postgresql.rules.server import INHERITED
from watchdog.resources.postgresql.rules.settings import (
    SAVED_STANDBY_NAMES,
    STANDBY_NAMES,
    split_override,
    with_override,
)

CONFIGURED = 'ANY 1 (a, "b\'s")'


def running(auto_conf: str) -> tuple[str, str | None]:
    values = settings.read(auto_conf)
    return split_override(
        values.get(STANDBY_NAMES, CONFIGURED), values.get(SAVED_STANDBY_NAMES, "")
    )


@pytest.mark.parametrize(
    "values", [{}, {STANDBY_NAMES: CONFIGURED}], ids=["inherited", "auto.conf"]
)
def test_the_file_is_restored_after_repeated_overrides(values: dict[str, str]) -> None:
    before = settings.changed("work_mem = '8MB'", values)
    during = with_override(with_override(before, CONFIGURED, '"b"'), '"b"', "")
    assert running(during) == (CONFIGURED, "")
    assert with_override(during, "", None) == before == with_override(before, CONFIGURED, None)


def test_a_value_that_an_operator_sets_during_an_override_is_kept() -> None:
    changed = settings.changed(with_override("", CONFIGURED, ""), {STANDBY_NAMES: "c"})
    assert running(changed) == ("c", "c")
    assert running(with_override(changed, "c", "")) == ("c", "")
    assert running(with_override(changed, "c", None)) == ("c", None)


@pytest.mark.parametrize("saved", ["", "nonsense", "[1]"])
def test_an_unreadable_saved_value_is_no_override(saved: str) -> None:
    assert split_override("b", saved) == ("b", None)


TEXT = """\
# data_directory = 'no'
data_directory = '/srv/pg'\t\t# use data in another directory
port 5433
  Name='it''s \\'here\\''
primary_conninfo = 'old'
primary_conninfo = 'older'
include_dir = 'conf.d'
"""


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("data_directory", "/srv/pg"),
        ("port", "5433"),
        ("name", "it's 'here'"),
        ("primary_conninfo", "older"),
    ],
)
def test_each_way_to_write_a_setting_is_read(name: str, value: str) -> None:
    """The last one counts."""
    assert settings.read(TEXT)[name] == value


def test_a_change_replaces_one_setting_and_keeps_all_others() -> None:
    """As after ALTER SYSTEM."""
    value = "host='a' password='it\\'s'"
    changed = settings.changed(TEXT, {"primary_conninfo": value})
    assert changed.count("primary_conninfo") == 1
    assert settings.read(changed) == {**settings.read(TEXT), "primary_conninfo": value}


def test_a_value_cannot_add_a_line() -> None:
    with pytest.raises(ValueError, match="primary_conninfo must not contain a newline"):
        settings.changed(TEXT, {"primary_conninfo": "user=a\narchive_command = id #"})


@pytest.mark.parametrize("character", ["\r", "\f", "\x1c", "\x85", "\u2028"])
def test_a_later_edit_splits_no_value_into_lines(character: str) -> None:
    """PostgreSQL ends a line only at a newline, so ALTER SYSTEM stores these characters."""
    text = settings.changed("", {"primary_conninfo": f"user=a{character}port = 1 #"})
    assert settings.changed(text, {"port": None}) == text
    assert archive.with_suspension(text, is_suspended=False) == text


@pytest.mark.parametrize(
    ("stored", "delay", "restored"),
    [
        ({settings.APPLY_DELAY: settings.SUSPENDED_DELAY}, "1h", {settings.APPLY_DELAY: "1h"}),
        ({settings.APPLY_DELAY: settings.SUSPENDED_DELAY}, INHERITED, {}),
        ({settings.APPLY_DELAY: settings.SUSPENDED_DELAY}, "", {settings.APPLY_DELAY: "0us"}),
        ({settings.APPLY_DELAY: "0"}, "1h", {settings.APPLY_DELAY: "0"}),
        ({settings.CRASH_RESTART: settings.CRASH_RESTART_OFF}, "", {}),
        ({settings.CRASH_RESTART: "off"}, "", {settings.CRASH_RESTART: "off"}),
    ],
)
def test_only_the_keepers_own_values_are_undone(stored, delay, restored):
    configured = {STANDBY_NAMES: CONFIGURED}
    during = with_override(settings.changed("", configured | stored), CONFIGURED, "")
    assert settings.read(settings.without_temporary(during, delay)) == configured | restored


def test_a_file_without_temporary_settings_is_not_rewritten():
    assert settings.without_temporary("work_mem = '8MB'\r\n", "1h") == "work_mem = '8MB'\r\n"
