"""Reading the standby list of a server that does not answer."""

import pytest

from watchdog.resources.postgresql.config_files import lowers_synchronous_commit, standby_names
from watchdog.resources.postgresql.rules.settings import AUTO_CONF, with_override

LISTS_B = "synchronous_standby_names = 'b'"


@pytest.mark.parametrize(
    ("files", "names"),
    [
        ({}, None),
        ({"postgresql.conf": ""}, ""),
        ({"postgresql.conf": "include 'more'", "more": LISTS_B}, "b"),
        ({"postgresql.conf": LISTS_B, AUTO_CONF: "synchronous_standby_names = ''"}, ""),
        ({AUTO_CONF: with_override(LISTS_B, "b", "")}, "b"),
        ({"postmaster.opts": 'postgres "-c" "config_file=other"', "other": LISTS_B}, "b"),
        ({"postmaster.opts": 'postgres "--synchronous_standby_names=c"', AUTO_CONF: LISTS_B}, None),
    ],
)
def test_the_files_show_the_list_that_a_reload_would_set(tmp_path, files, names):
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    assert standby_names(tmp_path) == names


@pytest.mark.parametrize(
    ("level", "is_lowered"),
    [
        ("on", False),
        ("remote_apply", False),
        ("remote_write", True),
        ("'Local'", True),
        ("0", True),
    ],
)
def test_the_files_show_a_lowered_synchronous_commit(tmp_path, level, is_lowered):
    assert not lowers_synchronous_commit(tmp_path)
    (tmp_path / AUTO_CONF).write_text(f"synchronous_commit = {level}")
    assert lowers_synchronous_commit(tmp_path) == is_lowered
