"""Looking at a server: everything that it may answer, and its silence."""

import asyncio
import os
from pathlib import Path

import pytest

from tests.integration.scripted_postgresql import FakeServer, play, primary_row, standby_row
from tests.task_views import show
from tests.unit.watchdog.resources.postgresql.server_messages import (
    AUTHENTICATION_OK,
    READY,
    error,
    message,
)
from watchdog.resources.postgresql import monitor
from watchdog.resources.postgresql.monitor import ServerMonitor
from watchdog.resources.postgresql.rules.server import DataOrigin, ServerRole, ServerState
from watchdog.resources.postgresql.rules.task_channel import TaskChannel
from watchdog.status.reasons import ReasonForm

PRIMARY, STANDBY = primary_row(), standby_row()


def test_a_poll_distinguishes_a_primary_from_a_standby(tmp_path: Path) -> None:
    """Over one connection. The timeline of a primary is hexadecimal."""

    async def story(server: FakeServer) -> None:
        poller = ServerMonitor(str(tmp_path), "postgres")
        server.answer = PRIMARY
        assert await poller.poll() == ServerState(ServerRole.PRIMARY, "", 7, 17, 0x30)
        server.answer = STANDBY
        assert await poller.poll() == ServerState(ServerRole.STANDBY, "", 7, 11, 0x20)
        assert len(server.logins) == 1
        assert b"user\0postgres\0" in server.logins[0]
        poller.close()

    play(tmp_path, story)


@pytest.mark.parametrize(
    ("login", "role", "why"),
    [
        (error("57P03", "the database system is starting up"), ServerRole.STARTING, "starting up"),
        (
            error("53300", "sorry, too many clients already"),
            ServerRole.REFUSING,
            "too many clients",
        ),
        (error("28000", "no pg_hba.conf entry"), ServerRole.REFUSING, "pg_hba.conf"),
        (message(b"R", b"\0\0\0\x0aSCRAM"), ServerRole.REFUSING, "asks for a password"),
        (b"HTTP/1.1 400 Bad Request", ServerRole.STARTING, "a message of"),
        (b"Ecould not fork new process\n\0", ServerRole.STARTING, "could not fork"),
        (b"", ServerRole.STARTING, "no answer within"),
    ],
)
def test_a_refused_login_reports_the_reason(
    login: bytes, role: ServerRole, why: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only some of the reasons mean that it does not work."""
    monkeypatch.setattr(monitor, "POLL_TIMEOUT_S", 30 if login else 0.2)

    async def story(server: FakeServer) -> None:
        server.login = login
        found = await ServerMonitor(str(tmp_path), "postgres").poll()
        assert found.role is role
        assert why in found.why
        assert not found.stays_closed
        await server.hang_up()

    play(tmp_path, story)


def test_a_refused_query_does_not_count_as_a_server_exit(tmp_path: Path) -> None:
    """A right may be missing."""

    async def story(server: FakeServer) -> None:
        server.answer = error("42501", "permission denied") + READY
        found = await ServerMonitor(str(tmp_path), "postgres").poll()
        assert found == ServerState(ServerRole.REFUSING, "permission denied")
        await server.hang_up()

    play(tmp_path, story)


@pytest.mark.parametrize("answer", [READY, standby_row(replayed=None)])
def test_an_answer_without_a_value_is_not_used(answer: bytes, tmp_path: Path) -> None:
    """A position that is missing must not count as the beginning."""

    async def story(server: FakeServer) -> None:
        server.answer = answer
        found = await ServerMonitor(str(tmp_path), "postgres").poll()
        assert found.role is ServerRole.STARTING

    play(tmp_path, story)


def test_a_server_exit_is_noticed_immediately(tmp_path: Path) -> None:
    """A killed server leaves its pid file, and the pid may be that of another program."""

    async def story(server: FakeServer) -> None:
        server.answer = PRIMARY
        poller = ServerMonitor(str(tmp_path), "postgres")
        await poller.poll()
        async with asyncio.TaskGroup() as group:
            group.create_task(poller.sleep(60))
            group.create_task(server.hang_up())
        server.write_pid_file(pid=1)
        assert await poller.poll() == ServerState(
            ServerRole.ABSENT,
            "it does not run",
            origin=DataOrigin(is_incomplete=True),
            why_form=ReasonForm.SERVER_IT,
        )
        await poller.sleep(0)

    play(tmp_path, story)


def test_a_connection_that_was_lost_is_made_again(tmp_path: Path) -> None:
    """An administrator may have terminated the session."""

    async def story(server: FakeServer) -> None:
        server.answer = PRIMARY
        poller = ServerMonitor(str(tmp_path), "postgres")
        await poller.poll()
        await poller.sleep(0.01)
        await server.hang_up()
        assert (await poller.poll()).role is ServerRole.PRIMARY
        assert len(server.logins) == 2
        poller.close()

    play(tmp_path, story)


def test_a_server_that_is_being_stopped_is_left_alone(tmp_path: Path) -> None:
    """A smart shutdown waits for every client, so also for the keeper."""

    async def story(server: FakeServer) -> None:
        server.answer = PRIMARY
        poller = ServerMonitor(str(tmp_path), "postgres")
        await poller.poll()
        server.write_pid_file(state="stopping")
        assert (await poller.poll()).is_wal_lost
        (tmp_path / "pg_wal").mkdir()
        assert await poller.poll() == ServerState(
            ServerRole.STARTING, "it is being stopped", why_form=ReasonForm.SERVER_IT
        )
        await poller.sleep(0)
        assert len(server.logins) == 1

    play(tmp_path, story)


def test_a_missing_data_directory_is_named(tmp_path: Path) -> None:
    """Its volume may not be mounted."""
    missing = tmp_path / "none"
    found = asyncio.run(ServerMonitor(str(missing), "postgres").poll())
    assert found == ServerState(
        ServerRole.ABSENT,
        f"there is no {missing}",
        origin=DataOrigin(is_incomplete=True),
        why_form=ReasonForm.SERVER,
    )


def test_the_timeline_of_a_standby_is_that_of_its_last_wal_file(tmp_path):
    """Timeline 13 is only a history file, and 14 begins after the end of this WAL."""
    wal = tmp_path / "pg_wal"
    wal.mkdir()
    for timeline, point in ((12, "0/10"), (13, "0/18"), (14, "0/28")):
        (wal / f"{timeline:08X}.history").write_text(f"1\t0/8\tx\n\n11\t{point}\tx\n")
    for timeline in (11, 12, 14):
        (wal / f"{timeline:08X}{0:016X}").touch()

    async def story(server):
        server.answer = STANDBY
        poller = ServerMonitor(str(tmp_path), "postgres")
        assert (await poller.poll()).timeline == 12
        poller.close()

    play(tmp_path, story)


def test_an_open_session_does_not_hide_a_hung_or_refusing_postmaster(tmp_path, monkeypatch):
    """A refusal is reported, and only silence counts as a failure."""
    monkeypatch.setattr(monitor, "LOGIN_EVERY_S", 0)

    async def story(server):
        server.answer = PRIMARY
        poller = ServerMonitor(str(tmp_path), "postgres")
        await poller.poll()
        server.login = error("53300", "too many clients")
        assert (await poller.poll())[:2] == (ServerRole.PRIMARY, "too many clients")
        server.login = b""
        monkeypatch.setattr(monitor, "POLL_TIMEOUT_S", 0.2)
        assert (await poller.poll()).role is ServerRole.STARTING

    play(tmp_path, story)


def test_the_scripted_server_asks_for_no_password() -> None:
    """As `peer` and `trust` do."""
    assert message(b"R", bytes(4)) == AUTHENTICATION_OK


def test_a_poll_times_out_if_reading_the_data_directory_hangs(tmp_path, monkeypatch):
    monkeypatch.setattr("watchdog.resources.postgresql.monitor.POLL_TIMEOUT_S", 0.05)
    file = tmp_path / "postmaster.pid"
    os.mkfifo(file)
    with file.open("r+b", buffering=0):
        found = asyncio.run(ServerMonitor(str(tmp_path), "postgres").poll())
        file.unlink()
    assert found.why == "no answer within 0.05 s"
    assert found.unreadable is not None


def test_a_hung_server_does_not_hide_its_unfinished_restore(tmp_path, monkeypatch):
    monkeypatch.setattr(monitor, "FILES_TIMEOUT_S", 30)
    (tmp_path / "recovery.signal").touch()

    async def story(server):
        server.answer = STANDBY
        poller = ServerMonitor(str(tmp_path), "postgres")
        await poller.poll()
        server.answer = b""
        monkeypatch.setattr(monitor, "POLL_TIMEOUT_S", 0.1)
        found = await poller.poll()
        assert (found.is_known, found.origin.is_restoring, found.unreadable) == (False, True, None)

    play(tmp_path, story)


def test_a_server_that_dies_during_the_login_is_down_in_the_same_poll(tmp_path):
    async def story(server):
        def die(*_):
            server.write_pid_file(pid=1)
            return b""

        server._answer_to = die
        assert (await ServerMonitor(str(tmp_path), "postgres").poll()).role is ServerRole.ABSENT

    play(tmp_path, story)


def make_unreadable(file):
    """Unlike a mode, this also stops root."""
    file.unlink(missing_ok=True)
    file.mkdir()


@pytest.mark.parametrize(
    ("login", "role"),
    [
        (AUTHENTICATION_OK + READY, ServerRole.UNKNOWN),
        (error("53300", "too many clients"), ServerRole.UNKNOWN),
        (error("57P03", "in recovery mode"), ServerRole.STARTING),
        (error("58030", "could not open file: Input/output error"), ServerRole.STARTING),
    ],
)
def test_a_server_with_unreadable_files_has_failed_only_if_it_fails_itself(login, role, tmp_path):
    async def story(server):
        server.answer, channel = PRIMARY, TaskChannel()
        poller = ServerMonitor(str(tmp_path), "postgres", channel=channel)
        await poller.poll()
        make_unreadable(file := tmp_path / "postmaster.pid")
        server.login = login
        found = await poller.poll()
        assert (found.role, found.stays_closed) == (role, b"58030" in login)
        assert [x[:2] for x in channel.findings.problems] == [
            ("data_unreadable", f"cannot read {file}: Is a directory")
        ]
        file.rmdir()
        server.write_pid_file()
        await poller.poll()
        assert not channel.findings.problems
        poller.close()

    play(tmp_path, story)


def test_a_server_whose_directory_was_renamed_is_not_stopped(tmp_path):
    (data := tmp_path / "a").mkdir()

    async def story(server):
        server.answer = PRIMARY
        poller = ServerMonitor(str(data), "postgres")
        await poller.poll()
        data.rename(tmp_path / "b")
        assert (await poller.poll()).role is ServerRole.UNKNOWN

    play(data, story)


def test_a_deleted_socket_file_is_no_failure_of_the_server(tmp_path):
    async def story(_):
        (tmp_path / ".s.PGSQL.5432").unlink()
        found = await ServerMonitor(str(tmp_path), "postgres").poll()
        assert found.role is ServerRole.UNKNOWN
        assert ".s.PGSQL.5432" in found.why

    play(tmp_path, story)


@pytest.mark.parametrize("name", ["backup_label", "backup_label.old", "global/pg_control"])
def test_unreadable_traces_do_not_rule_out_a_restore(name, tmp_path):
    (tmp_path / "global").mkdir()
    make_unreadable(tmp_path / name)
    found = asyncio.run(ServerMonitor(str(tmp_path), "postgres").poll())
    assert (found.role, found.unreadable.subject) == (ServerRole.ABSENT, str(tmp_path / name))


def test_a_hung_wal_volume_does_not_hide_that_the_server_has_exited(tmp_path, monkeypatch):
    monkeypatch.setattr(monitor, "FILES_TIMEOUT_S", 0.05)
    (tmp_path / "pg_wal").mkdir()
    os.mkfifo(segment := tmp_path / "pg_wal" / ("1" * 24))
    polls = [asyncio.run(ServerMonitor(str(tmp_path), "postgres").poll()) for _ in range(2)]
    with segment.open("r+b", buffering=0):
        segment.unlink()
    assert {(one.role, one.written) for one in polls} == {(ServerRole.ABSENT, None)}


@pytest.mark.parametrize(
    ("change", "why"), [({"state": "stopping"}, "it is being stopped"), ({}, "too many clients")]
)
def test_a_steady_cluster_hides_no_shutdown_or_refusal(tmp_path, monkeypatch, change, why):
    monkeypatch.setattr(monitor, "LOGIN_EVERY_S", 0)

    async def story(server):
        server.answer, channel = PRIMARY, TaskChannel()
        poller = ServerMonitor(str(tmp_path), "postgres", channel=channel)
        await poller.poll()
        show(channel, is_steady=True)
        server.login = error("53300", "too many clients")
        server.write_pid_file(**change)
        assert (await poller.poll()).why == why
        poller.close()

    play(tmp_path, story)


def test_a_primary_that_has_lost_a_standby_must_answer_a_new_login(tmp_path: Path) -> None:
    async def story(server: FakeServer) -> None:
        poller = ServerMonitor(str(tmp_path), "postgres")
        server.answer = primary_row(senders=[["b", "0/30", "0/30", False]])
        assert (await poller.poll()).role is ServerRole.PRIMARY
        server.answer, server.login = PRIMARY, b"not a postmaster's reply"
        assert (await poller.poll()).role is ServerRole.STARTING
        await server.hang_up()

    play(tmp_path, story)


@pytest.mark.parametrize("is_steady", [False, True])
def test_a_poll_reports_only_replayed_wal_that_has_been_received(tmp_path, is_steady):
    async def story(server):
        channel = TaskChannel()
        poller = ServerMonitor(str(tmp_path), "postgres", channel=channel)
        server.answer = STANDBY
        await poller.poll()
        show(channel, is_steady=is_steady)
        for received, replayed in (("0/18", 0x18), ("0/20", 0x20), (None, 0)):
            server.answer = standby_row(received=received)
            await poller.poll()
            assert channel.findings.replayed == (channel.findings.postmaster, replayed)
        server.answer = PRIMARY
        await poller.poll()
        assert channel.findings.replayed[1] == 0
        poller.close()

    play(tmp_path, story)


def test_a_poll_reports_the_standbys_that_are_still_catching_up(tmp_path):
    async def story(server):
        poller = ServerMonitor(str(tmp_path), "postgres")
        server.answer = primary_row(starting=["b"])
        assert (await poller.poll()).starting_senders == ("b",)
        poller.close()

    play(tmp_path, story)
