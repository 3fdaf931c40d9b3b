"""The keeper as a whole, between a node process and a server that a test plays."""

import asyncio
import os
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from watchdog.log.writer import LogWriter
from watchdog.resources.postgresql.keeper import Keeper, KeeperStateFile
from watchdog.resources.postgresql.rules.actions import Action, Rejoin, StartStandby
from watchdog.resources.postgresql.rules.payload import NO_RECORD, KeeperPayload, WalPosition, write
from watchdog.resources.postgresql.rules.server import (
    KeeperRecord,
    PrimaryRecord,
    ServerRole,
    ServerState,
)
from watchdog.resources.postgresql.rules.takeover import Takeover
from watchdog.resources.postgresql.rules.validator import PrimaryValidator
from watchdog.resources.process import ManagerLink

PRIMARY = ServerState(ServerRole.PRIMARY, "", 7, 1, 100)
A_CLAIMS = PrimaryRecord(9, 7, 1, "a")
NOTE = write(KeeperPayload(A_CLAIMS, is_manual=True))
COUNCIL: dict[str, Any] = {
    "event": "council",
    "epoch": 9,
    "coordinator": "a",
    "need": 2,
    "weight": 1,
    "others": [{"node": "b", "weight": 1, "note": ""}],
}


class FakeLink:
    """Stores the reports."""

    def __init__(self) -> None:
        self.sent: list[dict[str, Any]] = []
        self.is_open = True
        self.has_sent = asyncio.Event()

    def send(self, body: dict[str, Any]) -> bool:
        """A report of the keeper."""
        if self.is_open:
            self.sent.append(body["own"])
            self.has_sent.set()
        return self.is_open


class Stage:
    """A keeper with a file on a real disk."""

    def __init__(self, descriptor: int, log: LogWriter) -> None:
        self.file = KeeperStateFile(descriptor, b"c" * 32, "a")
        self.validator = PrimaryValidator("a", self.file.load()[0], has_server=True)
        self.keeper = Keeper(self.validator, self.file, None, log)
        self.link = FakeLink()
        self.node = self.connect(self.keeper)

    def connect(self, keeper):
        node = ManagerLink(
            keeper, "keeper", SimpleNamespace(path="", authkey_file=None), keeper._log
        )
        keeper._node, node._link = node, self.link
        return node

    async def settled(self, expected: Callable[[], bool]) -> None:
        """Wait until the keeper has stored and reported."""
        async with asyncio.timeout(5):
            while not expected():
                await self.link.has_sent.wait()
                self.link.has_sent.clear()


@pytest.fixture
def descriptor(tmp_path: Path) -> Iterator[int]:
    """The descriptor of the keeper's state file."""
    found = os.open(tmp_path / "memory", os.O_RDWR | os.O_CREAT)
    yield found
    os.close(found)


def play(descriptor: int, story: Callable[[Stage], Awaitable[None]]) -> None:
    """Run `story` alongside the keeper's save loop."""

    async def run() -> None:
        log = LogWriter("a", "keeper", fd=os.open(os.devnull, os.O_WRONLY))
        stage = Stage(descriptor, log)
        async with asyncio.TaskGroup() as group:
            work = group.create_task(stage.keeper._save_loop())
            await story(stage)
            work.cancel()
        log.close()

    asyncio.run(run())


def test_a_primary_record_is_on_disk_before_a_payload_announces_it(descriptor: int) -> None:
    """The other nodes rely on it, also after a power cut."""

    async def story(stage: Stage) -> None:
        stage.validator.on_poll(PRIMARY, 0)
        stage.node.pushed(COUNCIL)
        assert stage.link.sent[-1]["note"] == NO_RECORD
        await stage.settled(
            lambda: stage.link.sent[-1]["note"].startswith(NOTE.removesuffix(" off"))
        )
        assert stage.file.load()[0] == KeeperRecord(A_CLAIMS, 0, A_CLAIMS.epoch, 0, PRIMARY.policy)
        assert stage.link.sent[-1]["consent"] == 0

    play(descriptor, story)


def test_the_epoch_is_ready_when_the_last_missing_payload_arrives(descriptor: int) -> None:
    """Clients are waiting for it."""

    async def story(stage: Stage) -> None:
        stage.validator.on_poll(PRIMARY, 0)
        stage.node.pushed(COUNCIL)
        await stage.settled(
            lambda: stage.link.sent[-1]["note"].startswith(NOTE.removesuffix(" off"))
        )
        other = {**COUNCIL["others"][0], "note": NOTE}
        stage.node.pushed({**COUNCIL, "others": [other]})
        assert stage.link.sent[-1]["consent"] == 9

    play(descriptor, story)


def test_the_same_report_is_sent_once_and_to_each_new_node_process(descriptor: int) -> None:
    """A new one knows nothing."""

    async def story(stage: Stage) -> None:
        stage.link.is_open = False
        stage.node.pushed(COUNCIL)
        stage.link.is_open = True
        stage.node.pushed(COUNCIL)
        stage.node.pushed(COUNCIL)
        stage.node.pushed({"event": "disarmed"})
        assert len(stage.link.sent) == 1
        stage.node.registered()
        stage.node.repeat()
        assert len(stage.link.sent) == 3
        await asyncio.sleep(0)

    play(descriptor, story)


def test_a_failed_write_of_the_record_leaves_the_payload_unchanged(
    descriptor: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The VIPs stay down, and the reason is in the log."""

    async def story(stage: Stage) -> None:
        called = asyncio.Event()
        loop = asyncio.get_running_loop()

        def full(_: KeeperRecord) -> None:
            loop.call_soon_threadsafe(called.set)
            raise OSError(28, "No space left on device")

        monkeypatch.setattr(stage.file, "save", full)
        stage.validator.on_poll(PRIMARY, 0)
        stage.node.pushed(COUNCIL)
        await called.wait()
        stage.node.repeat()
        assert stage.link.sent[-1]["note"] == NO_RECORD

    play(descriptor, story)


def test_a_failed_write_of_the_record_is_retried_without_another_event(descriptor, monkeypatch):
    async def story(stage):
        def fail_once(_):
            monkeypatch.undo()
            raise OSError(28, "No space left on device")

        monkeypatch.setattr(stage.file, "save", fail_once)
        stage.validator.on_poll(PRIMARY, 0)
        stage.node.pushed(COUNCIL)
        await stage.settled(lambda: stage.link.sent[-1]["note"] != NO_RECORD)
        assert stage.file.load()[0].line == A_CLAIMS

    play(descriptor, story)


class SleepingEyes:
    """Reports a standby, and sleeps until it is woken."""

    def __init__(self) -> None:
        self.looks = 0
        self.has_looked = asyncio.Event()

    async def poll(self) -> ServerState:
        self.looks += 1
        self.has_looked.set()
        return ServerState(ServerRole.STANDBY, "", 7, 1, 100 + self.looks)

    async def sleep(self, _: float) -> None:
        """No time passes by itself."""
        await asyncio.Event().wait()


def test_nothing_is_reported_before_the_first_poll(descriptor: int) -> None:
    """A coordinator would resign for such a report, and kill a primary that is well."""

    async def story(stage: Stage) -> None:
        monitor = SleepingEyes()
        keeper = Keeper(stage.validator, stage.file, monitor, stage.keeper._log)
        node = stage.connect(keeper)
        node.pushed(COUNCIL)
        node.registered()
        watching = asyncio.get_running_loop().create_task(keeper._poll_loop(monitor))
        await monitor.has_looked.wait()
        watching.cancel()
        assert [one["elsewhere"] for one in stage.link.sent] == ["PostgreSQL: a standby"]

    play(descriptor, story)


def test_a_successor_polls_immediately_when_its_position_is_requested(descriptor: int) -> None:
    """The clients of the old primary are waiting."""

    async def story(stage: Stage) -> None:
        line = PrimaryRecord(9, 7, 1, "b")
        stage.validator = PrimaryValidator(
            "a", KeeperRecord(line), has_server=True, takeover=Takeover("a", ["a", "b"])
        )
        stage.keeper._validator = stage.validator
        monitor = SleepingEyes()
        watching = asyncio.get_running_loop().create_task(stage.keeper._poll_loop(monitor))
        await monitor.has_looked.wait()
        monitor.has_looked.clear()
        await asyncio.sleep(0)
        asked = write(KeeperPayload(line, None, WalPosition(1, 100)))
        other = {"node": "b", "weight": 1, "note": asked}
        stage.node.pushed({**COUNCIL, "epoch": 0, "coordinator": "b", "others": [other]})
        async with asyncio.timeout(5):
            await monitor.has_looked.wait()
        await asyncio.sleep(0)
        assert stage.link.sent[-1]["note"].startswith(
            write(KeeperPayload(line, None, WalPosition(1, 102)))
        )
        other["note"] = write(KeeperPayload(line, None, WalPosition(1, 103, is_final=True)))
        stage.node.pushed({**COUNCIL, "epoch": 0, "coordinator": "b", "others": [other]})
        await stage.settled(lambda: monitor.looks == 3)
        watching.cancel()

    play(descriptor, story)


class FakeHand:
    """A controller whose actions fail."""

    progress = "step 3: copies the data: 7% of 900 MiB"

    def __init__(self) -> None:
        self.may_fail = asyncio.Event()

    async def poll(self) -> ServerState:
        """Nothing has changed."""
        return PRIMARY

    async def execute(self, action: Action, is_wanted) -> None:
        """Fail when the test says so."""
        await self.may_fail.wait()
        raise OSError("no space for a copy")


def test_a_long_action_reports_its_progress_and_its_failure(
    descriptor: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An operator sees it in `status`."""

    async def story(stage: Stage) -> None:
        controller = stage.keeper._controller = FakeHand()
        monkeypatch.setattr(stage.validator, "next_action", lambda: Rejoin("b"))
        async with asyncio.TaskGroup() as group:
            work = group.create_task(stage.keeper._action_loop(controller))
            stage.keeper._may_act.set()
            await asyncio.sleep(0)
            stage.node.repeat()
            assert stage.link.sent[-1]["reason"] == "", "progress is not a warning"
            assert stage.keeper._summary({})["role"] == "rejoining (step 3 of 4)"
            controller.may_fail.set()
            await asyncio.sleep(0)
            await asyncio.sleep(0)
            said = "cannot make the server a standby of b again: no space for a copy"
            assert [problem.cause for problem in stage.keeper._state.problems] == [said]
            work.cancel()

    play(descriptor, story)


def test_the_backoff_of_a_failing_action_does_not_delay_another_one(descriptor, monkeypatch):
    """A failover must not wait for the next attempt of a rejoin."""
    monkeypatch.setattr("watchdog.resources.postgresql.keeper.RETRY_S", 3600.0)

    async def story(stage):
        controller, begun = FakeHand(), []
        controller.may_fail.set()
        monkeypatch.setattr(stage.validator, "begun", begun.append)
        async with asyncio.TaskGroup() as group:
            work = group.create_task(stage.keeper._action_loop(controller))
            for action in (Rejoin("b"), Rejoin("b"), StartStandby("b")):
                monkeypatch.setattr(stage.validator, "next_action", lambda action=action: action)
                stage.keeper._may_act.set()
                await asyncio.sleep(0)
            work.cancel()
        assert list(map(type, begun)) == [Rejoin, StartStandby]

    play(descriptor, story)
