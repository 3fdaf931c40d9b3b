"""The keeper names a server, and the guardian ends it later, whoever is alive then."""

import os
from pathlib import Path

from tests.integration.watchdog.guardian.resources.test_database import Running, running
from watchdog.child.packets import ServerFound
from watchdog.guardian.log import GuardianLog
from watchdog.guardian.loop import EventLoop
from watchdog.guardian.resources.postgres_terminator import PostgresTerminator
from watchdog.guardian.rules.actions import Input, ServerKilled, ServerRegistered


class Stage:
    """A guardian's loop, with what the deadline and the sentinel are told."""

    def __init__(self) -> None:
        self.loop = EventLoop()
        self.fed: list[Input] = []
        self.stored: list[str] = []
        log = GuardianLog(os.open(os.devnull, os.O_WRONLY), is_json=False, node="a")
        self.end = PostgresTerminator(self.loop, log, self.fed.append)
        self.end.store = self.stored.append

    def name(self, server: Running, *, is_primary: bool = True) -> str:
        """As the keeper does. Returns the error text."""
        return self.end.name(ServerFound(1, server.pids[0], is_primary, is_alone=False))

    def wait(self) -> Input:
        """Run the loop until the deadline gets an input."""
        while not self.fed:
            self.loop.turn(None, lambda: None)
        return self.fed.pop(0)


def named(event: Input) -> str:
    """The server that the deadline got to know."""
    assert isinstance(event, ServerRegistered)
    return event.server


def test_a_named_primary_is_ended_on_order(tmp_path: Path) -> None:
    """The answer comes when no process is left."""
    stage = Stage()
    with running(tmp_path) as server:
        assert stage.name(server) == ""
        text = named(stage.fed.pop())
        assert stage.stored == [text]
        stage.end.end(text)
        assert stage.end.is_killing
        stage.end.end(text)  # the deadline repeats its order
        assert stage.wait() == ServerKilled(text)
        assert server.alive == []
        assert not stage.end.is_killing


def test_a_standby_is_no_server_that_must_end(tmp_path: Path) -> None:
    """It takes the place of the primary that was named before."""
    stage = Stage()
    with running(tmp_path) as old, running(tmp_path) as new:
        stage.name(old)
        stage.name(new, is_primary=False)
        assert [named(event) != "" for event in stage.fed] == [True, False]
        assert stage.stored[-1] == ""


def test_the_server_of_an_earlier_guardian_is_known_by_its_text(tmp_path: Path) -> None:
    """It was read from the disk."""
    with running(tmp_path) as server:
        before, after = Stage(), Stage()
        before.name(server)
        text = named(before.fed.pop())
        after.end.end(text)
        assert after.wait() == ServerKilled(text)
        assert server.alive == []
        after.end.end("of another version")
        assert after.wait() == ServerKilled("of another version")


def test_a_primary_that_cannot_be_ended_is_refused() -> None:
    """So the VIPs do not come here."""
    stage = Stage()
    assert "no process" in stage.end.name(ServerFound(1, 2**22 + 1, True, is_alone=False))
    assert stage.fed == []
