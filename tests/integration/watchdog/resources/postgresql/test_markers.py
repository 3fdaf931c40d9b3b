"""Which files show an unfinished restore, and which belong to a standby or to a rewind."""

import pytest

from watchdog.resources.postgresql import markers

LABEL = "START WAL LOCATION: 0/2000028 (file 000000010000000000000002)\nBACKUP METHOD: {}\n"
BACKUP = {"backup_label": LABEL.format("streamed")}


@pytest.mark.parametrize(
    ("contents", "is_restore"),
    [
        ({}, False),
        ({"recovery.signal": ""}, True),
        (BACKUP, True),
        (BACKUP | {"standby.signal": ""}, False),
        ({"backup_label": LABEL.format("pg_rewind")}, False),
        ({"backup_label": LABEL.format("pg_start_backup")}, False),
        ({"backup_label.old": LABEL.format("streamed")}, False),
    ],
)
def test_a_restore_is_unfinished_until_its_recovery_has_ended(tmp_path, contents, is_restore):
    for name, text in contents.items():
        (tmp_path / name).write_text(text)
    assert markers.is_being_restored(tmp_path), "pg_control is still missing"
    (tmp_path / "global").mkdir()
    (tmp_path / "global/pg_control").touch()
    assert markers.is_being_restored(tmp_path) == is_restore


def test_recovery_signal_is_removed_only_where_the_server_ignores_it(tmp_path):
    for name, is_kept in (("recovery.signal", True), ("standby.signal", False)):
        (tmp_path / name).touch()
        markers.remove_unused_signal(tmp_path)
        assert (tmp_path / "recovery.signal").exists() == is_kept
