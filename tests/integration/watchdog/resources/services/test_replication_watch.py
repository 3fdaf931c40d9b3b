"""What the watch reads from a fake Redis on a Unix socket, and from a fake SQL client."""

import asyncio
import os
from types import SimpleNamespace

import pytest

from harness.processes import put_script
from watchdog.log.writer import LogWriter
from watchdog.plan.services import ServicePlan
from watchdog.resources.services import stamp_file
from watchdog.resources.services.mariadb import MariadbServer
from watchdog.resources.services.redis import RedisServer
from watchdog.resources.services.redis_log import NotTrimmedError
from watchdog.resources.services.replication_watch import HUNG_STOP_MS, ReplicationWatch
from watchdog.resources.services.rules import events, phases
from watchdog.resources.services.rules.payload import DataRank, ServicesPayload
from watchdog.resources.services.rules.planner import ServicePlanner
from watchdog.resources.services.rules.state import (
    AgentJob,
    DataStamp,
    ReplicationSample,
    ServerReading,
    ServiceState,
)

MARIADB = ServicePlan("db", "", "ocf", "/mariadb", where="promoted")
OWN_WRITE = {"written": "0-2-9", "applied": "0-1-8,0-2-9"}


def followed_after(folder, links, *, password=b"", agent="redis"):
    """Poll once for each state in `links`; return the node that the replica then follows."""
    (folder / "conf").write_bytes(b"# requirepass no\n requirepass '%b' \n" % password)
    params = {"rundir": str(folder), "socket_name": "s", "config": str(folder / "conf")}
    params["client_binary"] = "false"
    plan = ServicePlan("db", agent, "ocf", f"/agents/{agent}", params, where="promoted")
    service, link = ServiceState(plan, phase=phases.Running("beta")), b""
    planner = ServicePlanner("alpha", "::1", [service], ServicesPayload(), has_fence=False)

    async def answer(reader, writer):
        is_allowed = not password
        while request := await reader.read(1000):
            is_allowed |= b"\r\n%b\r\n" % password in request
            info = b"role:slave\r\nmaster_link_status:%b\r\n" % link
            info += b"master_replid:0123456789abcdef\r\nmaster_repl_offset:1\r\n"
            reply = b"$%d\r\n%b\r\n" % (len(info), info) if is_allowed else b"-NOAUTH\r\n"
            writer.write(reply * request.count(b"*"))
            if is_allowed and b"AUTH" not in request:
                break
        writer.close()

    async def story():
        nonlocal link
        log = LogWriter("alpha", "runner")
        watch = ReplicationWatch(service, planner, log, lambda: None, "alpha")
        async with await asyncio.start_unix_server(answer, folder / "s"):
            for link in links:  # noqa: B007 `answer` reads it
                await watch.poll()
        await watch.poll()
        log.close()

    asyncio.run(story())
    return planner.services["db"].followed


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


def test_a_log_on_a_hung_disk_does_not_keep_the_agent_from_failing_the_start(monkeypatch):
    monkeypatch.setattr("watchdog.resources.services.replication_watch.TIMEOUT_S", 0)
    monkeypatch.setattr(RedisServer, "trim_log", lambda _: asyncio.Future())
    service = ServiceState(ServicePlan("db", "", "ocf", "/redis", where="promoted"))
    planner = ServicePlanner("alpha", "::1", [service], ServicesPayload(), has_fence=False)

    async def story():
        log = LogWriter("alpha", "runner")
        watch = ReplicationWatch(service, planner, log, lambda: None, "alpha")
        start = watch.execute(AgentJob("start"), lambda: asyncio.sleep(0, ("failed", "timed out")))
        assert await asyncio.wait_for(start, 30) == ("failed", "timed out")
        log.close()

    asyncio.run(story())


def test_zeros_that_stay_in_the_log_are_reported_and_the_start_is_tried(monkeypatch):
    async def refuse(_):
        raise NotTrimmedError("no lease")

    monkeypatch.setattr(RedisServer, "trim_log", refuse)
    service, logged = ServiceState(ServicePlan("db", "", "ocf", "/redis", where="promoted")), []
    log = SimpleNamespace(warning=lambda event, why, **_: logged.append((event, why)))
    planner = ServicePlanner("alpha", "::1", [service], ServicesPayload(), has_fence=False)
    watch = ReplicationWatch(service, planner, log, lambda: None, "alpha")
    start = watch.execute(AgentJob("start"), lambda: asyncio.sleep(0, ("failed", "bad file")))
    assert asyncio.run(start) == ("failed", "bad file")
    assert logged == [("service_log_not_trimmed", "no lease")]


def test_queued_requests_do_not_delay_the_health_question_to_a_frozen_primary(monkeypatch):
    asked = []

    def hang(name):
        monkeypatch.setattr(MariadbServer, name, lambda _: asked.append(name) or asyncio.Future())

    monkeypatch.setattr("watchdog.resources.services.replication_watch.TIMEOUT_S", 0.01)
    for name in ("extent", "has_position", "health"):
        hang(name)
    service = ServiceState(MARIADB, phase=phases.Promoted())
    planner = ServicePlanner("alpha", "::1", [service], ServicesPayload(), has_fence=False)

    async def story():
        watch = ReplicationWatch(service, planner, SimpleNamespace(), lambda: None, "alpha")
        return await asyncio.gather(watch.extent(), watch.stamp_path(), return_exceptions=True)

    assert [type(error) for error in asyncio.run(story())] == [TimeoutError] * 2
    assert asked == ["extent", "health"]


def test_the_failure_of_a_frozen_primary_does_not_wait_for_a_query(monkeypatch):
    monkeypatch.setattr("watchdog.resources.services.replication_watch.TIMEOUT_S", 3600)
    monkeypatch.setattr(MariadbServer, "sample", lambda _: asyncio.Future())
    service = ServiceState(MARIADB, phase=phases.Promoted())
    planner = ServicePlanner("alpha", "::1", [service], ServicesPayload(), has_fence=False)
    planner.apply("db", ServerReading(ReplicationSample(is_known=True)))

    async def monitor():
        return "failed", "timed out"

    async def story():
        log = LogWriter("alpha", "runner")
        watch = ReplicationWatch(service, planner, log, lambda: None, "alpha")
        await asyncio.wait_for(watch.execute(AgentJob("monitor"), monitor), 30)
        log.close()

    asyncio.run(story())
    assert planner.services["db"].kill_after_ms == HUNG_STOP_MS


@pytest.mark.parametrize(
    ("status", "seconds", "cause"),
    [
        ({}, 60, ""),
        ({"written": "0-1-12", "applied": "0-2-5,0-1-12"}, 60, ""),
        ({"written": "0-2-5", "applied": "0-2-5"}, 60, ""),
        ({"written": "0-2-10", "applied": "0-1-9,0-2-10"}, 1, "that the primary lacks"),
        ({"written": "0-2-10", "applied": "0-1-9,0-2-10", "peer": "promoting"}, 1, ""),
        (OWN_WRITE | {"Slave_SQL_Running": "No", "Last_SQL_Errno": "1950"}, 1, "save them"),
        (OWN_WRITE | {"Slave_IO_Running": "No", "Last_IO_Errno": "1236"}, 1, "save them"),
        ({"applied": "0-1-8", "obstacle": "MASTER_DELAY"}, 29, ""),
        ({"applied": "0-1-8", "obstacle": "MASTER_DELAY"}, 30, "MASTER_DELAY"),
    ],
    ids=[
        "current",
        "read later",
        "former primary",
        "own write",
        "just demoted",
        "own write stops it",
        "own write is refused",
        "briefly held up",
        "held up",
    ],
)
def test_a_mariadb_replica_that_would_block_a_failover_counts_as_broken(
    monkeypatch, status, seconds, cause
):
    row = {"server_id": "2", "is_writable": "0", "count": "1"}
    row |= dict.fromkeys(("written", "applied", "Gtid_IO_Pos"), "0-1-9")
    row |= dict.fromkeys(("Slave_IO_Running", "Slave_SQL_Running"), "Yes")
    monkeypatch.setattr(MariadbServer, "_query", lambda *_: asyncio.sleep(0, row | status))
    service = ServiceState(MARIADB, phase=phases.Running("beta"))
    planner = ServicePlanner("alpha", "::1", [service], ServicesPayload(), has_fence=False)
    primary = ReplicationSample({"0-1": 9}, {"0-2": 5, "0-1": 9}, is_known=True)
    peer = SimpleNamespace(state=status.get("peer", "promoted"))
    choice = SimpleNamespace(
        promoted="beta",
        source_position=primary.received,
        source_history=primary.applied,
        instances={"beta": SimpleNamespace(sample=primary, row=peer)},
        rank=DataRank(1),
    )
    monkeypatch.setattr(ReplicationWatch, "_choice", choice)

    async def story():
        log = LogWriter("alpha", "runner")
        watch = ReplicationWatch(service, planner, log, lambda: None, "alpha")
        for now in (1, 1 + seconds * 1000):
            monkeypatch.setattr("watchdog.timing.clock.now_ms", lambda now=now: now)
            await watch.poll()
        log.close()

    asyncio.run(story())
    db = planner.services["db"]
    assert (db.reading.broken_ms is not None) == bool(cause)
    assert cause in db.replication.why


@pytest.mark.parametrize(
    "change",
    [{}, {"Master_Host": "gamma"}, {"Slave_IO_Running": "Connecting"}, {"Slave_SQL_Running": "No"}],
)
def test_the_agent_reconnects_a_mariadb_replica_only_if_that_is_needed(monkeypatch, change):
    row = {"Master_Host": "beta", "is_writable": "0", "count": "1"}
    row |= dict.fromkeys(("Slave_IO_Running", "Slave_SQL_Running"), "Yes")
    monkeypatch.setattr(MariadbServer, "_query", lambda *_: asyncio.sleep(0, row))
    service = ServiceState(MARIADB, phase=phases.Running())
    planner = ServicePlanner("alpha", "::1", [service], ServicesPayload(), has_fence=False)

    async def agent():
        return "failed", "the agent ran"

    async def story():
        log = LogWriter("alpha", "runner")
        watch = ReplicationWatch(service, planner, log, lambda: None, "alpha")
        await watch.poll()
        row.update(change)
        outcome = await watch.execute(AgentJob("follow", leader="beta"), agent)
        log.close()
        return outcome

    assert asyncio.run(story()) == (("failed", "the agent ran") if change else ("running", ""))


@pytest.mark.parametrize(("error", "followed"), [("1595", ""), ("1236", "beta"), ("0", "beta")])
def test_a_built_in_mariadb_reconnects_unless_it_has_diverged_or_was_stopped(
    monkeypatch, error, followed
):
    row = {"is_writable": "0", "count": "1", "Last_IO_Errno": error}
    row |= {"Slave_IO_Running": "No", "Slave_SQL_Running": "Yes"}
    monkeypatch.setattr(MariadbServer, "_query", lambda *_: asyncio.sleep(0, row))
    plan = ServicePlan("db", "", "builtin", "mariadb", where="promoted")
    service = ServiceState(plan, phase=phases.Running("beta"))
    planner = ServicePlanner("alpha", "::1", [service], ServicesPayload(), has_fence=False)

    async def story():
        log = LogWriter("alpha", "runner")
        watch = ReplicationWatch(service, planner, log, lambda: None, "alpha")
        await watch.poll()
        await watch.poll()
        log.close()

    asyncio.run(story())
    assert planner.services["db"].followed == followed


ORACLE = r"""
while read -r line; do
    case $line in
    *is_mariadb*) printf 'is_mariadb\n0\n' ;;
    *datadir*) printf 'path\n{directory}\n' ;;
    *sync_binlog*) printf 'Value\n0\n' ;;
    *gtid*) exit 1 ;;
    esac
    printf 'end_of_reply\n1\n'
done
"""


def test_the_mysql_of_oracle_has_a_stamp_and_settings_but_no_position_to_wait_for(tmp_path):
    put_script(tmp_path / "client", ORACLE.format(directory=bytes(tmp_path).hex()))
    params = {"client_binary": str(tmp_path / "client"), "socket": str(tmp_path / "s")}
    service = ServiceState(ServicePlan("db", "", "ocf", "/mysql", params, where="promoted"))
    planner = ServicePlanner("alpha", "::1", [service], ServicesPayload(), has_fence=False)

    async def start():
        planner.apply("db", service.examination())
        planner.apply("db", events.JobEnded("running", "", 0))
        return "running", ""

    async def stop():
        return "stopped", ""

    async def story():
        log = LogWriter("alpha", "runner")
        watch = ReplicationWatch(service, planner, log, lambda: None, "alpha")
        await watch.execute(AgentJob("start"), start)
        await watch.poll()
        db = planner.services["db"]
        assert (db.is_measured, db.reading.broken_ms) == (False, None)
        assert db.stamp == stamp_file.read(tmp_path / "quorumdog.stamp", "alpha") == DataStamp(1)
        assert [one.correction for one in db.unsafe_settings] == ["sync_binlog = 1"]
        assert await watch.apply_relay_log()
        planner.apply("db", events.Died("", 0))
        await watch.execute(AgentJob("stop"), stop)
        assert not isinstance(planner.services["db"].stamp, DataStamp)
        await asyncio.sleep(1)  # the loop reaps the client
        log.close()

    asyncio.run(story())


def test_a_client_that_fails_is_reaped_before_its_error_is_reported(tmp_path):
    put_script(tmp_path / "client", 'echo "ERROR: $$" >&2; exec sleep 0.2 <&- >&- 2>&-')
    params = {"client_binary": str(tmp_path / "client"), "socket": str(tmp_path / "s")}
    server = MariadbServer(ServicePlan("db", "", "ocf", "/mariadb", params, where="promoted"))

    async def story():
        with pytest.raises(OSError, match=r"^\d+$") as pid:
            await server.has_position()
        with pytest.raises(ProcessLookupError):
            os.kill(int(str(pid.value)), 0)

    asyncio.run(story())


@pytest.mark.parametrize(
    ("change", "cause", "remedy"),
    [
        ({"Slave_SQL_Running": "No"}, "its SQL thread is stopped", ""),
        (
            {"Slave_SQL_Running": "No", "Last_SQL_Errno": "1062"},
            "its SQL thread fails with error 1062",
            "see SHOW SLAVE STATUS",
        ),
        (
            {"Slave_IO_Running": "No", "Last_IO_Errno": "1045"},
            "it is not connected to the primary: error 1045",
            "check replication_user and its password",
        ),
    ],
)
def test_a_replication_error_is_read_with_its_remedy_apart(monkeypatch, change, cause, remedy):
    row = {"is_writable": "0", "count": "1", "Slave_IO_Running": "Yes", "Slave_SQL_Running": "Yes"}
    monkeypatch.setattr(MariadbServer, "_query", lambda *_: asyncio.sleep(0, row | change))
    service = ServiceState(MARIADB, phase=phases.Running("beta"))
    planner = ServicePlanner("alpha", "::1", [service], ServicesPayload(), has_fence=False)

    async def story():
        log = LogWriter("alpha", "runner")
        await ReplicationWatch(service, planner, log, lambda: None, "alpha").poll()
        log.close()

    asyncio.run(story())
    reading = planner.services["db"].reading
    assert reading.obstacle == (cause, remedy)
    assert reading.sample.why == (f"{cause}; {remedy}" if remedy else cause)
