"""The keeper registers a server, and the guardian later kills it without the keeper's help."""

import os
from pathlib import Path

from tests.integration.watchdog.guardian.resources.test_database import Running, running
from watchdog.child.packets import ServerFound
from watchdog.guardian.log import GuardianLog
from watchdog.guardian.loop import EventLoop
from watchdog.guardian.resources.terminators import PostgresTerminator
from watchdog.guardian.rules.actions import Input, ServerKilled, ServerRegistered


class Stage:
    """An event loop that records what is sent to `Deadline` and to the sentinel."""

    def __init__(self) -> None:
        self.loop = EventLoop()
        self.fed: list[Input] = []
        self.stored: list[str] = []
        log = GuardianLog(os.open(os.devnull, os.O_WRONLY), is_json=False, node="a")
        self.end = PostgresTerminator(self.loop, log, self.fed.append)
        self.end.store = self.stored.append

    def name(self, server: Running, *, is_primary: bool = True) -> str:
        """Register a server as the keeper does. Return the error message."""
        return self.end.name(ServerFound(1, server.pids[0], is_primary, is_alone=False))

    def wait(self) -> Input:
        """Run the loop until the deadline gets an input."""
        while not self.fed:
            self.loop.turn(None, lambda: None)
        return self.fed.pop(0)


def named(event: Input) -> str:
    """Return the server that was registered with `Deadline`."""
    assert isinstance(event, ServerRegistered)
    return event.server


def test_a_registered_primary_is_killed_on_request(tmp_path: Path) -> None:
    """The answer comes when no process is left."""
    stage = Stage()
    with running(tmp_path) as server:
        assert stage.name(server) == ""
        text = named(stage.fed.pop())
        assert stage.stored == [text]
        stage.end.end(text)
        assert stage.end.is_killing
        stage.end.end(text)  # Deadline repeats the request
        assert stage.wait() == ServerKilled(text)
        assert server.alive == []
        assert not stage.end.is_killing


def test_registering_a_standby_replaces_the_primary(tmp_path: Path) -> None:
    stage = Stage()
    with running(tmp_path) as old, running(tmp_path) as new:
        stage.name(old)
        stage.name(new, is_primary=False)
        assert [named(event) != "" for event in stage.fed] == [True, False]
        assert stage.stored[-1] == ""


def test_a_server_stored_by_a_previous_guardian_can_be_killed(tmp_path: Path) -> None:
    with running(tmp_path) as server:
        before, after = Stage(), Stage()
        before.name(server)
        text = named(before.fed.pop())
        after.end.end(text)
        assert after.wait() == ServerKilled(text)
        assert server.alive == []
        after.end.end("of another version")
        assert after.wait() == ServerKilled("of another version")


def test_a_primary_that_cannot_be_killed_is_refused() -> None:
    stage = Stage()
    assert "no process" in stage.end.name(ServerFound(1, 2**22 + 1, True, is_alone=False))
    assert stage.fed == []
