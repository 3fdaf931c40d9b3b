"""Reading and changing files such as postgresql.conf."""

import pytest

from watchdog.resources.postgresql.rules import settings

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


def test_a_changed_setting_stands_once_and_all_others_stay() -> None:
    """As after ALTER SYSTEM."""
    value = "host='a' password='it\\'s'"
    changed = settings.changed(TEXT, {"primary_conninfo": value})
    assert changed.count("primary_conninfo") == 1
    assert settings.read(changed) == {**settings.read(TEXT), "primary_conninfo": value}
