"""The admin jobs that the guardian runs for the keeper."""

import asyncio
import os
from pathlib import Path

import pytest

from watchdog.child.packets import ServerWanted
from watchdog.resources.postgresql.registration import REPORT, AdminRequests
from watchdog.system.job_locks import LockByte


class FakePermits(set):
    hold = set.add
    heartbeats = 0

    def send_heartbeat(self):
        self.heartbeats += 1

    def revoke(self):
        self.intersection_update({LockByte.KEEPER})


class FakeGuard:
    """Refuses everything for the same reason."""

    def __init__(self, why: str) -> None:
        self.why = why
        self.asked: list[ServerWanted] = []

    async def ask(self, request: ServerWanted) -> str:
        """Answer."""
        self.asked.append(request)
        return self.why


@pytest.mark.parametrize("report", ["no space for a copy", ""])
def test_a_failed_admin_job_raises_the_reason_in_its_report_file(
    report: str, tmp_path: Path
) -> None:
    """Operators see it in `status`."""
    admin = AdminRequests(FakeGuard("exit code 1"), str(tmp_path), FakePermits())
    if report:
        (tmp_path / REPORT).write_text(report, encoding="utf-8")
    with pytest.raises(OSError, match=report or "exit code 1"):
        asyncio.run(admin.run("rejoin", "beta"))


def test_a_successful_job_reports_no_progress(tmp_path: Path) -> None:
    """The node is a name from the file."""
    guard = FakeGuard("")
    admin = AdminRequests(guard, str(tmp_path), FakePermits())
    asyncio.run(admin.run("start", "beta"))
    assert guard.asked == [ServerWanted(0, "start", "beta")]
    assert admin.progress == ""


@pytest.mark.parametrize("make", [os.symlink, os.link, lambda _, report: os.mkfifo(report)])
def test_a_report_that_is_not_a_regular_file_is_ignored(make, tmp_path):
    """The node's user owns the directory, and must neither read our files nor block us."""
    (tmp_path / "password").write_text("secret")
    make(tmp_path / "password", tmp_path / "server.report")
    assert AdminRequests(None, str(tmp_path), FakePermits()).progress == ""


@pytest.mark.parametrize("outcome", ["bound", "unbound", "unwanted"])
def test_a_permit_follows_the_keeper_and_ends_with_its_job(outcome, tmp_path):
    permits, seen, step = FakePermits(), [], asyncio.Event()

    class SlowGuard:
        async def ask(self, _):
            seen.append(max(permits))
            step.set()
            await asyncio.sleep(1)
            seen.append(max(permits))
            return ""

    async def binding():
        await step.wait()
        if outcome == "unbound":
            raise TimeoutError

    def is_wanted():
        return not (outcome == "unwanted" and seen)

    admin = AdminRequests(SlowGuard(), str(tmp_path), permits)
    asyncio.run(admin.run("declare", is_wanted=is_wanted, binding=binding))
    assert seen == [LockByte.PERMIT, LockByte.BOUND if outcome == "bound" else LockByte.KEEPER]
    assert permits == {LockByte.KEEPER}
    assert (permits.heartbeats == 1) == (outcome == "unwanted")
