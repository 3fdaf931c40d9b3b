"""What the keeper does to a server, as the server sees it."""

from pathlib import Path

import pytest

from tests.shell.keeping import PORT, FakeServer, play
from tests.unit.watchdog.keeper.speech import READY, row_of
from watchdog.keeper import hand
from watchdog.keeper.hand import Hand
from watchdog.keeper.replication import Replication
from watchdog.keeper.rules.conninfo import STOPPED
from watchdog.keeper.rules.orders import Detach, Follow, Promote, Stopped
from watchdog.keeper.rules.server import Role, Server
from watchdog.keeper.rules.synchronous import Synchronous

CONNINFO = "host=10.0.0.1 user=rep password=secret"
DONE = READY


def hand_of(data: Path) -> Hand:
    """The hand of node b."""
    return Hand(
        str(data), "postgres", Replication("b", {"a": "10.0.0.1", "b": "10.0.0.2", "c": "10.0.0.3"})
    )


def standby(server: FakeServer, cluster_name: str = "b") -> None:
    """Let the server answer as a standby."""
    names = "ANY 1 (a, b)"
    server.answers = {
        "current_setting('primary_conninfo')": [row_of(CONNINFO, cluster_name, names) + READY],
        "synchronous_standby_names": [row_of(names) + READY],
        "pg_stat_wal_receiver": [row_of("1") + READY, row_of("0") + READY],
        "IDENTIFY_SYSTEM": [row_of("7", "2", "0/40", None) + READY],
        "ALTER SYSTEM": [DONE],
        "pg_reload_conf": [row_of("t") + READY],
    }


def test_a_stopped_standby_reports_its_last_position(tmp_path: Path) -> None:
    """Only after its receiver has ended: until then the position may change."""

    async def story(server: FakeServer) -> None:
        standby(server)
        result = await hand_of(tmp_path).carry_out(Detach(9))
        assert result == Stopped(7, 2, 0x40, Synchronous(1, ("a", "b")))
        receives = [n for n, text in enumerate(server.asked) if "pg_stat_wal_receiver" in text]
        assert len(receives) == 2
        assert server.asked.index("IDENTIFY_SYSTEM") > receives[-1]
        (change,) = (text for text in server.asked if "primary_conninfo =" in text)
        assert STOPPED in change
        assert "secret" in change, "it is needed again"

    play(tmp_path, story)


def test_a_standby_follows_the_node_with_the_primary(tmp_path: Path) -> None:
    """All servers have the same port."""

    async def story(server: FakeServer) -> None:
        standby(server)
        await hand_of(tmp_path).carry_out(Follow("c", 9))
        (change,) = (text for text in server.asked if "primary_conninfo =" in text)
        assert f"10.0.0.3'' port=''{PORT}" in change
        assert "SELECT pg_reload_conf()" in server.asked

    play(tmp_path, story)


def test_a_standby_that_follows_already_is_left_alone(tmp_path: Path) -> None:
    """A change would interrupt it for a moment."""

    async def story(server: FakeServer) -> None:
        standby(server)
        await hand_of(tmp_path).carry_out(Follow("a", 9))
        assert not [text for text in server.asked if "primary_conninfo =" in text]

    play(tmp_path, story)


def test_a_standby_gets_the_name_of_its_node(tmp_path: Path) -> None:
    """Otherwise each COMMIT waits as soon as `synchronous_standby_names` has the nodes."""

    async def story(server: FakeServer) -> None:
        standby(server, cluster_name="15/main")
        await hand_of(tmp_path).carry_out(Follow("a", 9))
        (change,) = (text for text in server.asked if "primary_conninfo =" in text)
        assert "application_name=''b''" in change
        assert "10.0.0.1" in change
        assert not [text for text in server.asked if "primary_slot_name" in text], "it has its slot"

    play(tmp_path, story)


def test_a_promotion_that_takes_too_long_has_failed(tmp_path: Path) -> None:
    """It is tried again while this node leads."""

    async def story(server: FakeServer) -> None:
        server.answers = {"pg_promote": [row_of("t") + READY, row_of("f") + READY]}
        assert await hand_of(tmp_path).carry_out(Promote(9)) is None
        with pytest.raises(TimeoutError, match="not promoted"):
            await hand_of(tmp_path).carry_out(Promote(9))

    play(tmp_path, story)


def test_a_server_that_does_not_run_obeys_nothing(tmp_path: Path) -> None:
    """The order is repeated later."""

    async def story(server: FakeServer) -> None:
        server.write_pid_file(pid=1)
        with pytest.raises(ConnectionRefusedError):
            await hand_of(tmp_path).carry_out(Detach(9))
        assert await hand_of(tmp_path).look() == Server(Role.ABSENT, "it does not run")

    play(tmp_path, story)


def test_a_promotion_ends_before_the_election_gives_up() -> None:
    """A later one would happen without the lead."""
    assert hand.PROMOTE_S < 30
