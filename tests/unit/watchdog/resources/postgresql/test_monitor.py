"""Polling a server that rejects the keeper's login."""

import asyncio
from pathlib import Path

import pytest

from watchdog.resources.postgresql import markers, monitor, postmaster
from watchdog.resources.postgresql.monitor import ServerMonitor
from watchdog.resources.postgresql.postmaster import Postmaster
from watchdog.resources.postgresql.rules.protocol import PgErrorResponse
from watchdog.resources.postgresql.rules.server import ServerRole
from watchdog.resources.postgresql.session import PgRefusedError


class FakeRegistration:
    """Stores which servers the guardian gets to know."""

    may_restart = False

    def __init__(self) -> None:
        self.primaries: list[int] = []

    async def register(self, pid: int, *, is_primary: bool) -> None:
        """Store it."""
        assert is_primary
        self.primaries.append(pid)


@pytest.mark.parametrize("is_standby", [True, False])
def test_a_primary_is_bound_to_the_lease_even_if_it_rejects_the_keeper(
    is_standby: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It may have been restarted, and the guardian would know only the process before it."""

    async def refuse(*_: object) -> None:
        raise PgRefusedError(PgErrorResponse("53300", "too many clients"))

    if is_standby:
        (tmp_path / markers.STANDBY_SIGNAL).touch()
    monkeypatch.setattr(postmaster, "find", lambda _: Postmaster(42, 5432, "", "127.0.0.1"))
    monkeypatch.setattr(monitor.PgSession, "log_in", refuse)
    registration = FakeRegistration()
    found = asyncio.run(ServerMonitor(str(tmp_path), "postgres", registration).poll())
    assert found.role is ServerRole.REFUSING
    assert registration.primaries == ([] if is_standby else [42])
