"""The replication link of Redis, read from a fake server on a Unix socket."""

import asyncio

import pytest

from watchdog.log.writer import LogWriter
from watchdog.plan.services import ServicePlan
from watchdog.resources.services.replication_watch import ReplicationWatch
from watchdog.resources.services.rules.payload import ServicesPayload
from watchdog.resources.services.rules.planner import ServicePlanner
from watchdog.resources.services.rules.state import ServiceState


def followed_after(folder, links, *, password=b"", agent="redis"):
    """Poll once for each state in `links`; return the node that the replica then follows."""
    (folder / "conf").write_bytes(b"# requirepass no\n requirepass %b \n" % password)
    params = {"rundir": str(folder), "socket_name": "s", "config": str(folder / "conf")}
    params["client_binary"] = "false"
    plan = ServicePlan("db", agent, "ocf", f"/agents/{agent}", params, where="promoted")
    service, link = ServiceState(plan), b""
    service.state, service.followed = "running", "beta"

    async def answer(reader, writer):
        request = await reader.readuntil(b"QUIT\r\n")
        is_allowed = not password or b"\r\n%b\r\n" % password in request
        info = b"$99\r\nrole:slave\r\nmaster_link_status:%b\r\n" % link
        info += b"master_replid:0123456789abcdef\r\nmaster_repl_offset:1\r\n"
        writer.write(b"+OK\r\n" * request.count(b"AUTH"))
        writer.write(info if is_allowed else b"-NOAUTH Authentication required.\r\n")
        writer.close()

    async def story():
        nonlocal link
        log = LogWriter("alpha", "runner")
        planner = ServicePlanner("alpha", "::1", [service], ServicesPayload(), has_fence=False)
        watch = ReplicationWatch(service, planner, log, lambda: None)
        async with await asyncio.start_unix_server(answer, folder / "s"):
            for link in links:  # noqa: B007 `answer` reads it
                await watch.poll()
        await watch.poll()
        log.close()

    asyncio.run(story())
    return service.followed


@pytest.fixture(autouse=True)
def without_delay(monkeypatch):
    monkeypatch.setattr("watchdog.resources.services.replication_watch.PERIOD_MS", 0)


@pytest.mark.parametrize("password", [b"", b"two words"])
def test_a_replica_without_a_link_must_follow_again(tmp_path, password):
    assert followed_after(tmp_path, [b"up", b"down", b"down"], password=password) == ""


def test_a_link_that_drops_for_one_poll_or_a_silent_server_changes_nothing(tmp_path):
    assert followed_after(tmp_path, [b"down", b"up", b"down"]) == "beta"


def test_the_replication_link_is_checked_only_for_redis(tmp_path):
    assert followed_after(tmp_path, [b"down", b"down"], agent="mariadb") == "beta"
