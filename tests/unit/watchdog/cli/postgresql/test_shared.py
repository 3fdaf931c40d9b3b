"""What the `postgresql` commands read from the daemon's files."""

from types import SimpleNamespace

import pytest

from watchdog.cli.postgresql.shared import keeper_record
from watchdog.system.slot_format import FILE_SIZE, KEEPER_STATE


def test_a_damaged_record_is_not_taken_for_a_node_without_a_past(tmp_path):
    node = SimpleNamespace(data_dir=tmp_path, cluster_id=bytes(16), name="a")
    local, file = SimpleNamespace(plan=SimpleNamespace(node=node)), tmp_path / KEEPER_STATE
    assert keeper_record(local).record is None
    for blank in (b"", bytes(FILE_SIZE)):
        file.write_bytes(blank)
        assert keeper_record(local).record is None
    file.write_bytes(b"x" * FILE_SIZE)
    with pytest.raises(OSError, match="cannot tell"):
        keeper_record(local)
