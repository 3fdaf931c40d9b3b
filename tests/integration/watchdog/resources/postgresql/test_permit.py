"""How long a rewind may continue without its permit."""

import os

import pytest

from watchdog.resources.postgresql.admin import permit
from watchdog.system.job_locks import LockByte


@pytest.mark.parametrize("cause", ["deadline", "pause", "older guardian"])
def test_a_step_is_finished_only_briefly_and_while_a_stop_waits(cause, tmp_path, monkeypatch):
    holders = {LockByte.KEEPER: 7}
    monkeypatch.setattr(permit.JobPermit, "_holder", lambda _, byte: holders.get(byte))
    monkeypatch.setattr(permit.clock, "now_ms", lambda: 0)
    monkeypatch.setenv("GUARDIAN_PID", str(os.getpid()))
    granted = permit.JobPermit(tmp_path)
    holders.clear()
    with permit.finishing():
        granted.require()
        if cause == "deadline":
            monkeypatch.setattr(permit.clock, "now_ms", lambda: permit.GRACE_MS)
        elif cause == "pause":
            holders[LockByte.KEEPER] = 7
        else:
            monkeypatch.delenv("GUARDIAN_PID")
        with pytest.raises(permit.JobCancelledError):
            granted.require()
