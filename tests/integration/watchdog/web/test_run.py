"""The process of the HTTP port: it is configured by the plan, and exits on SIGTERM."""

import asyncio
import logging
import os
import signal
from pathlib import Path

import pytest

from tests.integration.web import FakeNode, WebFixture, plan_of, run_scenario, until
from watchdog.plan.model import HttpPlan
from watchdog.web.log import HTTP, WebLog
from watchdog.web.server import KeyFileError, read_key, run


def test_the_health_port_serves_until_sigterm(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    """Its requests contain the key of the control socket."""
    key = tmp_path / "key"
    key.write_text("secret\n")
    node = FakeNode(tmp_path / "node.sock")
    plan = plan_of(node.path, HttpPlan("127.0.0.1", 0), key)

    sent = ""

    def heard() -> str:
        nonlocal sent
        sent += capfd.readouterr().err
        return sent

    async def scenario() -> None:
        await node.start()
        async with asyncio.timeout(20), asyncio.TaskGroup() as tasks:
            running = tasks.create_task(run(plan, WebLog("alpha")))
            await until(lambda: "event=listening level=info node=alpha part=web" in heard())
            os.kill(os.getpid(), signal.SIGTERM)
            await running
        node.stop()

    asyncio.run(scenario())
    assert "event=web_stops" in heard()


def test_shutdown_releases_all_resources() -> None:
    """The log of the libraries is redirected only while the port runs."""
    before = list(logging.getLogger().handlers)

    async def scenario(fixture: WebFixture) -> None:
        assert (await fixture.ask("/livez")).code == 200
        assert logging.getLogger().handlers != before

    run_scenario(scenario)
    assert logging.getLogger().handlers == before
    assert logging.getLogger(HTTP).level == logging.NOTSET


def test_the_key_is_read_without_its_trailing_newline(tmp_path: Path) -> None:
    (tmp_path / "key").write_text("  s e\n")
    assert read_key(tmp_path / "key") == "s e"
    assert read_key(None) is None


def test_the_error_for_an_unreadable_key_names_its_owner(tmp_path: Path) -> None:
    """The start fails, because every request would be refused."""
    (tmp_path / "odd").write_bytes(b"\xff\xfe")
    for path in (tmp_path / "missing", tmp_path / "odd"):
        with pytest.raises(KeyFileError, match=r"\[ipc\] authkey_file.*the daemon.s user"):
            read_key(path)
