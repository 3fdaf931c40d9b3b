"""What the keeper reads in the data directory, beside the answers of the server."""

import asyncio
from pathlib import Path

import pytest

from tests.shell.keeping import FakeServer, play
from tests.unit.watchdog.keeper.rules.test_control import pg_control
from tests.unit.watchdog.keeper.speech import READY, row_of
from watchdog.keeper.files import is_diverged
from watchdog.keeper.look import Looker
from watchdog.keeper.rules.server import Role, Server

pytestmark = pytest.mark.usefixtures("fake_controldata")

HISTORY = "1\t0/30\tno recovery target specified\n"


def test_a_server_that_was_shut_down_has_a_position(tmp_path: Path) -> None:
    """Its successor is compared with it."""
    (tmp_path / "global").mkdir()
    (tmp_path / "global/pg_control").write_bytes(pg_control(0x28))
    found = asyncio.run(Looker(str(tmp_path), "postgres").look())
    why = "it does not run"
    assert found == Server(Role.ABSENT, why, 7, 3, 0x28 + 120, is_shut_down=True)


@pytest.mark.parametrize(("position", "is_late"), [("0/30", False), ("0/38", True)])
def test_a_standby_with_rows_of_its_own_cannot_follow(
    position: str, is_late: object, tmp_path: Path
) -> None:
    """It has fetched the history of the timeline that it should follow."""
    (tmp_path / "pg_wal").mkdir()
    (tmp_path / "pg_wal/00000002.history").write_text(HISTORY, encoding="ascii")

    async def story(server: FakeServer) -> None:
        server.answer = row_of("t", "7", "1", position) + READY
        server.answers = {"IDENTIFY": [row_of("7", "1", position, None) + READY]}
        looker = Looker(str(tmp_path), "postgres")
        assert (await looker.look()).is_diverged == is_late
        looker.close()

    play(tmp_path, story)


def test_a_standby_without_a_receiver_may_be_ahead_of_its_pg_control(tmp_path: Path) -> None:
    """There the timeline is that of the last restart point."""
    (tmp_path / "pg_wal").mkdir()
    (tmp_path / "pg_wal/00000002.history").write_text(HISTORY, encoding="ascii")

    async def story(server: FakeServer) -> None:
        server.answer = row_of("t", "7", "1", "0/40") + READY
        server.answers = {"IDENTIFY": [row_of("7", "2", "0/48", None) + READY]}
        looker = Looker(str(tmp_path), "postgres")
        assert await looker.look() == Server(Role.STANDBY, "", 7, 2, 0x48)
        looker.close()

    play(tmp_path, story)


def test_only_a_newer_timeline_counts(tmp_path: Path) -> None:
    """The history of its own timeline says where older ones were left."""
    (tmp_path / "pg_wal").mkdir()
    assert not is_diverged(tmp_path, 1, 0x40)
    (tmp_path / "pg_wal/00000002.history").write_text(HISTORY, encoding="ascii")
    assert not is_diverged(tmp_path, 2, 0x40)
