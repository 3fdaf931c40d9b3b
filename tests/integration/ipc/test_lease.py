"""A program leads only while the last push that it can read is valid."""

import socket
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from ipc.client import RefusedError
from ipc.framing import pack_reply
from ipc.lease import Lease
from ipc.words import NATIVE_PUSH, OK

VALID = {"event": "armed", "epoch": 7, "until_boottime_ns": 2**62}


@pytest.fixture
def leading(tmp_path):
    """A valid lease, and the daemon's end of its connection."""
    with ExitStack() as stack:
        lease = stack.enter_context(closing(Lease(tmp_path / "s", timeout_s=60)))
        with socket.socket(socket.AF_UNIX) as listener, ThreadPoolExecutor() as pool:
            listener.bind(str(tmp_path / "s"))
            listener.listen()
            epoch = pool.submit(lease.epoch)
            daemon = stack.enter_context(listener.accept()[0])
            daemon.sendall(pack_reply(OK, {}) + pack_reply(NATIVE_PUSH, VALID))
            assert epoch.result() == 7
        yield lease, daemon


def test_a_renewal_that_is_read_too_late_does_not_count(leading):
    lease, daemon = leading
    late = {"until_boottime_ns": time.clock_gettime_ns(time.CLOCK_BOOTTIME), "valid_ms": 60_000}
    daemon.sendall(pack_reply(NATIVE_PUSH, VALID | late))
    assert not lease


def test_the_last_of_the_pending_pushes_decides(leading):
    lease, daemon = leading
    daemon.sendall(pack_reply(NATIVE_PUSH, VALID) + pack_reply(NATIVE_PUSH, {"event": "disarmed"}))
    assert not lease
    daemon.sendall(pack_reply(NATIVE_PUSH, VALID | {"epoch": 8}))
    assert lease.epoch() == 8


def test_the_lease_ends_with_the_connection(leading):
    lease, daemon = leading
    daemon.close()
    assert not lease


def test_a_daemon_that_reports_no_validity_is_refused(leading):
    lease, daemon = leading
    daemon.sendall(pack_reply(NATIVE_PUSH, {"event": "armed", "epoch": 7}))
    with pytest.raises(RefusedError, match="upgrade"):
        lease.epoch()


def test_the_job_in_the_manual_stops_when_the_node_no_longer_leads(leading, monkeypatch):
    lease, daemon = leading
    manual = (Path(__file__).parents[3] / "docs/reference/ipc.md").read_text()
    (job,) = (code for code in manual.split("```") if "import Lease" in code)
    monkeypatch.setattr("ipc.lease.Lease", lambda _: lease)
    stored = []

    def store(batch, fencing_token):
        stored.append((batch, fencing_token))
        daemon.sendall(pack_reply(NATIVE_PUSH, {"event": "disarmed"}))

    exec(job.removeprefix("python"), {"batches": lambda: "ab", "store": store})  # noqa: S102
    assert stored == [("a", 7)]
