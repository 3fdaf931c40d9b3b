"""When a reset of a primary's GTIDs is noticed, and which holes follow."""

import asyncio

import pytest

from tests.integration.lifecheck_node import FakeLog
from watchdog.log.writer import LogWriter
from watchdog.plan.services import ServicePlan
from watchdog.resources.services.gtid_watch import GUARDED_HOLE, WRITTEN, GtidWatch
from watchdog.resources.services.mariadb import MariadbServer, position_of
from watchdog.resources.services.rules.gtid_domains import RESET, after_reset
from watchdog.resources.services.rules.payload import DataRank
from watchdog.resources.services.rules.state import LogStart

PLAN = ServicePlan("db", "", "builtin", "mariadb", where="promoted")
ABOVE_500 = GUARDED_HOLE.format(domain="0", number=100_501)


@pytest.fixture
def holes(monkeypatch):
    """Show the watch the `positions` of server 1, with None for a demotion. Return its writes."""

    def run(*positions, of_peers=""):
        log = LogWriter("alpha", "runner")
        watch, sent = GtidWatch(PLAN, log), []

        async def query(_, statements):
            if statements == WRITTEN:
                return {"written": positions[-1]}
            sent.append(statements)
            return {}

        async def story():
            for text in positions:
                if text is None:
                    watch.forget()
                    continue
                written = position_of(text)
                own = {key: count for key, count in written.items() if key.endswith("-1")}
                watch.observe(written, own, position_of(of_peers))
            async with asyncio.TaskGroup() as tasks:
                task = tasks.create_task(watch.run())
                await asyncio.sleep(0)
                task.cancel()

        monkeypatch.setattr(MariadbServer, "query", query)
        asyncio.run(story())
        log.close()
        return sent

    return run


def test_the_hole_is_above_the_highest_earlier_position(holes):
    assert holes("0-2-500", "", "0-1-3") == [ABOVE_500]


@pytest.mark.parametrize(("of_peers", "expected"), [("0-1-500", [ABOVE_500]), ("0-2-500", [])])
def test_a_peer_reveals_a_reset_only_with_transactions_of_this_server(holes, of_peers, expected):
    assert holes("0-1-3", of_peers=of_peers) == expected


def test_a_hole_is_not_repeated_for_a_sample_from_before_it(holes):
    assert holes("0-1-500", "0-1-3", "0-1-100501") == []


def test_the_positions_of_an_earlier_promotion_cause_no_hole(holes):
    assert holes("0-1-500", None, "0-1-3") == []


@pytest.mark.parametrize(
    ("replies", "resets"),
    [
        pytest.param(["0-1-5", "0-1-6", "0-1-6"], 0, id="no reset"),
        pytest.param(["0-1-5", "", "0-1-1"], 1, id="a reset"),
        pytest.param(["0-1-5", "0-1-5,0-9-2"], 0, id="an older transaction is replayed"),
        pytest.param(["0-1-5", "new session", "0-1-4"], 0, id="crash recovery"),
        pytest.param(["0-1-5", "read-only", "0-1-4"], 0, id="the rebuild of a replica"),
    ],
)
def test_only_a_decrease_within_one_writable_session_is_a_reset(monkeypatch, replies, resets):
    server, status = MariadbServer(PLAN), {"count": "1"}

    async def query(*_):
        return status

    monkeypatch.setattr(MariadbServer, "_query", query)
    for reply in replies:
        if reply == "new session":
            server.close()
        else:
            status |= {"logged": reply, "is_writable": str(int(reply != "read-only"))}
            asyncio.run(server.sample())
    assert server.resets == resets


def test_unreadable_files_are_logged_once_and_give_no_verdict():
    watch, start = GtidWatch(PLAN, log := FakeLog()), LogStart((5,), is_empty=False)
    readings = OSError("denied"), OSError("denied"), start
    assert [*map(watch.checked, readings)] == [None, None, start]
    assert log.lines == [("service_binlog_not_read", {"service": "db", "why": "denied"})]


def test_only_a_new_reset_of_this_server_is_logged():
    watch, stored = GtidWatch(PLAN, log := FakeLog()), after_reset(DataRank(5, is_source=True))
    reset = after_reset(stored._replace(generation=6))
    for rank in (stored, stored, reset, reset, reset._replace(domains={RESET: 9})):
        watch.report_reset(rank)
    assert log.lines == [("service_binlog_reset", {"service": "db"})]
