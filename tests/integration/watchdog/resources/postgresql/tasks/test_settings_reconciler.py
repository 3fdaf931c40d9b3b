"""What every server needs before a takeover."""

import asyncio
from pathlib import Path

import pytest

from tests.integration.scripted_postgresql import FakeServer, play
from watchdog.resources.postgresql.replication import Replication
from watchdog.resources.postgresql.tasks import settings_reconciler
from watchdog.resources.postgresql.tasks.settings_reconciler import SettingsReconciler


class FakeAdminRequests:
    """Counts what is ordered."""

    def __init__(self) -> None:
        self.ordered: list[str] = []
        self.failures = 0

    async def run(self, work: str, node: str = "") -> None:
        """Do nothing."""
        assert node == ""
        if self.failures:
            self.failures -= 1
            raise OSError("no rights")
        self.ordered.append(work)


class FakeLog:
    """Keeps the events."""

    def __init__(self) -> None:
        self.lines: list[str] = []

    def warning(self, event: str, *, why: str) -> None:
        """Something failed."""
        self.lines.append(f"{event} {why}")


async def run_for(work: SettingsReconciler, seconds: float) -> None:
    """Let it work."""
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(seconds):
            await work.run()


def test_a_running_server_is_adopted_once(tmp_path: Path) -> None:
    """Even if its settings cannot be read."""

    async def story(_: FakeServer) -> None:
        admin = FakeAdminRequests()
        work = SettingsReconciler(
            str(tmp_path), "postgres", Replication("a", {}), 1024, admin, FakeLog()
        )
        await run_for(work, 0.4)
        assert admin.ordered == ["adopt"]

    play(tmp_path, story)


def test_a_failure_is_logged_once_and_tried_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A server that is down gets its file as soon as that is possible."""
    monkeypatch.setattr(settings_reconciler, "RETRY_S", 0.01)
    admin, log = FakeAdminRequests(), FakeLog()
    admin.failures = 3
    work = SettingsReconciler(str(tmp_path), "postgres", Replication("a", {}), 1024, admin, log)
    asyncio.run(run_for(work, 0.2))
    assert admin.ordered == ["adopt"]
    assert log.lines == ["server_not_tended no rights"]
