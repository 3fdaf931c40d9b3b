"""Reasons for `run` to refuse a start; tests/system tests the rest."""

import json
from pathlib import Path

import pytest

from watchdog.cli.daemon.run import store_addresses


def test_data_directory_is_created_and_member_addresses_are_stored(tmp_path: Path) -> None:
    """So the next start can notice a member that has moved."""
    plan = {
        "data_dir": str(tmp_path / "deep" / "data"),
        "cluster_id": "00" * 32,
        "node_process": {"members": [{"name": "alpha", "address": "10.0.0.11"}]},
    }
    store_addresses(plan)
    kept = json.loads((tmp_path / "deep" / "data" / "addresses.json").read_text())
    assert kept["members"] == {"alpha": "10.0.0.11"}


def test_members_addresses_that_cannot_be_stored_are_a_warning(tmp_path: Path) -> None:
    """A full disk must not prevent each node in turn from restarting."""
    (tmp_path / "addresses.json").mkdir()
    plan = {
        "data_dir": str(tmp_path),
        "cluster_id": "00" * 32,
        "node_process": {"members": [{"name": "alpha", "address": "10.0.0.11"}]},
    }
    warning = store_addresses(plan)
    assert warning is not None
    assert warning.startswith(f"cannot write to {tmp_path}: Is a directory; ")


def test_data_directory_that_cannot_be_created_is_exit_2(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """A node that cannot store its vote must not start."""
    (tmp_path / "file").touch()
    plan = {"data_dir": str(tmp_path / "file"), "cluster_id": "00", "node_process": {"members": []}}
    with pytest.raises(SystemExit) as caught:
        store_addresses(plan)
    assert caught.value.code == 2
    assert "set [cluster] data_dir" in capsys.readouterr().err
