"""When a session is used again."""

from contextlib import suppress

import pytest

from tests.integration.scripted_postgresql import play
from tests.unit.watchdog.resources.postgresql.server_messages import READY
from watchdog.resources.postgresql import postmaster
from watchdog.resources.postgresql.session import SessionPool


@pytest.mark.parametrize(
    "event",
    ["nothing", "error", "unanswered", "closed", "restart", "clear", "reload", "reload in use"],
)
def test_only_an_intact_session_of_the_same_server_is_reused(tmp_path, event):
    async def story(server):
        pool, found, server.answer = SessionPool(), postmaster.find(tmp_path), READY
        with pool.keeping():
            with suppress(TimeoutError):
                async with pool.borrow(found, "postgres") as first:
                    await (first.begin if event == "unanswered" else first.ask)("CHECKPOINT")
                    if event == "error":
                        raise TimeoutError
                    if event == "reload in use":
                        pool.note_load_time("1")
            if event == "closed":
                await server.hang_up()
            elif event == "restart":
                found = found._replace(pid=found.pid + 1)
            elif event == "clear":
                pool.clear()
            elif event == "reload":
                pool.note_load_time("1")
            async with pool.borrow(found, "postgres") as second:
                assert (second is first) == (event == "nothing")
                async with pool.borrow(found, "postgres") as third:
                    assert third is not second

    play(tmp_path, story)
