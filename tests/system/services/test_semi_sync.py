"""What `synchronous_fallback` relies on in real MariaDB servers, without a cluster."""

import subprocess
import tempfile
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import pytest

from harness.deadlines import until
from tests.system.services import test_builtin_mariadb
from tests.system.services.test_builtin_mariadb import INSERT, frozen
from tests.system.services.test_replicated_servers import ROWS, WAIT_S, running
from watchdog.resources.services.mariadb import MariadbServer
from watchdog.resources.services.rules.fallback import Command
from watchdog.resources.services.semi_sync import SemiSync, skip_gtids

pytestmark = pytest.mark.mariadb
servers, pair = test_builtin_mariadb.servers, test_builtin_mariadb.pair
AWAITS_REPLICA = "%semi-sync ACK%"
WRITERS = 4
TOGGLES = 10


def execute(primary, command=Command.READ):
    return primary.run(SemiSync(primary.server, "a").execute(command))


@pytest.fixture(autouse=True)
def _synchronous(pair):
    assert execute(pair[0], Command.START_WAITING).is_synchronous


def fall_back(primary):
    execute(primary)
    assert not execute(primary, Command.STOP_WAITING).is_synchronous


@contextmanager
def load(primary):
    """Yield a function that returns the sequence numbers of the acknowledged commits."""
    statements = f"{INSERT}; SELECT @@last_gtid;"
    with ExitStack() as stack:
        log = stack.enter_context(tempfile.NamedTemporaryFile("a"))
        for _ in range(WRITERS):
            feed = stack.enter_context(running("yes", statements, stdout=subprocess.PIPE))
            command = *primary.client[:-1], "-Nn", "-uapp"
            stack.enter_context(running(*command, stdin=feed.stdout, stdout=log))
        yield lambda: [int(x.split("-")[2]) for x in Path(log.name).read_text().split("\n")[:-1]]


def wait_for_more(commits):
    count = len(commits()) + 2 * WRITERS
    until("more commits", lambda: len(commits()) > count, WAIT_S)


def test_a_waiting_commit_returns_and_the_next_waits_again(pair):
    primary, replica = pair
    with ExitStack() as stack:
        with frozen(replica), primary.session(INSERT, AWAITS_REPLICA) as first:
            assert execute(primary)[:3] == (True, True, True)
            fall_back(primary)
            assert first.wait(WAIT_S) == 0
            before = execute(primary, Command.START_WAITING)
            second = stack.enter_context(primary.session(INSERT, AWAITS_REPLICA))
            assert execute(primary, Command.START_WAITING).has_waiting
        assert second.wait(WAIT_S) == 0
    assert execute(primary).confirmed == before.confirmed + 1


def test_a_replica_that_connects_during_a_fallback_confirms_commits_after_it(pair):
    primary, replica = pair
    replica.sql("STOP SLAVE")
    fall_back(primary)
    until("no link", lambda: not execute(primary).has_link, WAIT_S)
    replica.sql("START SLAVE")
    until("the link", lambda: execute(primary).has_link, WAIT_S)
    with load(primary) as commits:
        for _ in range(TOGGLES):
            fall_back(primary)
            assert execute(primary, Command.START_WAITING).is_synchronous
            wait_for_more(commits)


def test_no_commit_beyond_the_position_of_a_reading_returns_without_a_replica(pair):
    primary, replica = pair
    replica.sql("STOP SLAVE")
    with load(primary) as commits:
        for _ in range(TOGGLES):
            fall_back(primary)
            wait_for_more(commits)
            mark = execute(primary, Command.START_WAITING).position["0-1"]
            until("a waiting commit", lambda: execute(primary).has_waiting, WAIT_S)
            assert max(commits()) <= mark
        fall_back(primary)


@pytest.mark.parametrize("moment", ["idle", "busy", "waiting again"])
def test_crash_recovery_keeps_the_commits_of_a_fallback(pair, moment):
    """With the setting 1, and no later commit to sync the log, it would discard the last one."""
    primary, replica = pair
    replica.sql("STOP SLAVE")
    primary.sql("SET GLOBAL innodb_flush_log_at_trx_commit = 1")
    fall_back(primary)
    primary.sql(INSERT)
    with ExitStack() as stack:
        commits = list if moment == "idle" else stack.enter_context(load(primary))
        if moment != "idle":
            wait_for_more(commits)
        if moment == "waiting again":
            execute(primary, Command.START_WAITING)
            until("a waiting commit", lambda: execute(primary).has_waiting, WAIT_S)
        primary.kill()
        primary.start()
        end = execute(primary).position["0-1"]
        assert end >= max(commits(), default=0)
        assert int(primary.sql(ROWS)) > len(commits())


def test_another_connection_can_neither_end_the_wait_nor_prove_it(pair):
    primary = pair[0]
    execute(primary)
    with closing(MariadbServer(primary.plan)) as other, pytest.raises(OSError, match="the lock"):
        primary.run(SemiSync(other, "a").execute(Command.STOP_WAITING))
    assert execute(primary).is_synchronous


@pytest.mark.parametrize("setting", ["timeout = 1", "wait_no_slave = OFF", "enabled = OFF"])
def test_a_server_that_would_stop_waiting_by_itself_is_corrected(pair, setting):
    primary, replica = pair
    replica.sql("STOP SLAVE")
    primary.sql(f"SET GLOBAL rpl_semi_sync_master_{setting}; {INSERT}")
    assert not execute(primary).is_synchronous
    assert execute(primary, Command.START_WAITING).is_synchronous
    with primary.session(INSERT, AWAITS_REPLICA):
        fall_back(primary)


@pytest.mark.parametrize("domain", [0, 7], ids=["known domain", "new domain"])
def test_a_replica_with_a_discarded_commit_does_not_mistake_a_later_one_for_it(pair, domain):
    primary, replica = pair
    primary.sql(f"SET GLOBAL gtid_domain_id = {domain}")
    replica.sql("STOP SLAVE; SET GLOBAL rpl_semi_sync_slave_enabled = OFF; START SLAVE")
    with primary.session(INSERT, AWAITS_REPLICA):  # as if the confirmation were lost
        replica.catch_up(primary)
        replica.sql("STOP SLAVE; SET GLOBAL rpl_semi_sync_slave_enabled = ON")
        primary.kill()
    primary.start()
    primary.sql(f"SET GLOBAL gtid_domain_id = {domain}")
    primary.run(skip_gtids(primary.server))
    primary.run(primary.driver.promote())
    fall_back(primary)
    primary.sql("INSERT INTO test.t VALUES (2); INSERT INTO test.t VALUES (3)")
    replica.follow(primary)
    until("a result", lambda: "1236" in replica.sample().why or replica.sql(ROWS) != "1", WAIT_S)
    assert replica.sql("SELECT i FROM test.t") == "1"
    assert replica.sample().lacks(primary.sample().received)
    position = primary.sql("SET GLOBAL gtid_domain_id = 0; SELECT @@gtid_binlog_pos")
    replica.sql(f"STOP SLAVE; RESET MASTER; SET GLOBAL gtid_slave_pos = '{position}'")


def test_a_replica_without_a_discarded_commit_follows_across_the_skipped_gtids(pair):
    primary, replica = pair
    replica.sql("STOP SLAVE")
    primary.run(primary.driver.demote())
    for rebuilt in pair:
        rebuilt.sql("SET GLOBAL gtid_slave_pos = CONCAT(@@gtid_current_pos, ',8-5-500000')")
    primary.run(skip_gtids(primary.server, ["8-5", "9-1"]))
    assert primary.sample().received["8-1"] == 600_001
    assert primary.sample().received["9-1"] == 100_001
    primary.run(primary.driver.promote())
    replica.follow(primary)
    primary.sql(INSERT)
    replica.catch_up(primary)
    assert replica.sql(ROWS) == "1"
