"""Real servers whose disks hang or are slow."""

import re
import shutil
import subprocess
from contextlib import ExitStack, contextmanager
from functools import partial

import pytest

from harness.cluster import run_cluster
from harness.databases import Databases
from harness.pair import run_pair
from harness.postgresql import psql
from harness.safety import expect_rows, expect_safe
from harness.slow_disk import slow_disk
from tests.nemesis.disks import Disk
from tests.system.postgresql.test_cluster import TABLE, all_follow, lose, rows, wait_for_insert
from tests.system.postgresql.test_replay import configure, wait_for
from watchdog.cli.demo.lab import VIP

pytestmark = pytest.mark.root
AUTO = TABLE % "auto"


@contextmanager
def wal_disk(cluster, databases, name):
    """Move the WAL of a server to a file system of its own."""
    place, wal = cluster.home(name) / "wal", databases.data(name) / "pg_wal"
    disk = Disk(place.with_suffix(".image"), place)
    try:
        disk.make(256 << 20)
        databases.fleet.stop(name)
        subprocess.run(["mv", wal, place], check=True)
        shutil.chown(place, "postgres")
        wal.symlink_to(place / wal.name)
        databases.fleet.start(name)
        databases.fleet.wait(name)
        yield disk
    finally:
        disk.remove()


def start(cluster, databases):
    cluster.cluster.start_all()
    cluster.wait("the votes of all", partial(all_follow, cluster), 30)
    databases.query(VIP, "create table if not exists rows (n int)")
    wait_for_insert(cluster, databases, 1)
    wait_for(cluster, databases, "beta", "select max(n) from rows", "1")
    cluster.wait_healthy(60)


def hung(cluster, name):
    problems = cluster.status(name)["postgresql_problems"]
    return {one["node"] for one in problems if one["code"] == "disk_hung"}


def test_a_primary_with_a_hung_disk_is_replaced_once_the_standbys_disk_works():
    """A manual pair moves only after a release, so the blocked backend must count as dead."""
    with run_pair("manual", tables=AUTO, start=False) as pair, ExitStack() as stack:
        databases = Databases(pair)
        stack.callback(databases.fleet.end)
        databases.create()
        alpha, beta = (stack.enter_context(wal_disk(pair, databases, x)) for x in pair.names)
        start(pair, databases)
        alpha.freeze()
        beta.freeze()
        insert = psql(f"host={pair.address('alpha')}", "insert into rows select 2")
        client = stack.enter_context(subprocess.Popen(pair.as_client(*insert)))
        stack.callback(client.kill)
        pair.wait("the report", lambda: hung(pair, "beta") == {"alpha", "beta"}, 30)
        pair.pause(22)
        assert pair.holding() == {"alpha"}
        beta.thaw()
        pair.wait_coordinator(other_than="alpha", seconds=30)
        wait_for_insert(pair, databases, 3)
        assert "event=server_blocked" in pair.log("alpha")
        alpha.thaw()
        expect_safe(client.wait(30) != 0, "the killed primary acknowledged a commit")
        wait_for(pair, databases, "alpha", "select sum(distinct n) from rows", "4")
        databases.expect_one_primary()
        pair.wait_healthy(60)


def test_a_standby_gets_more_time_after_its_syncs_have_exceeded_the_limit():
    """Only the server is slow, as with a throttled cgroup, so that no probe can tell."""
    witness = {"gamma": 'role = "witness"'}
    with slow_disk() as disk, run_cluster(3, start=False, tables=AUTO, nodes=witness) as cluster:
        databases = Databases(cluster, witnesses=1)
        try:
            databases.create()
            databases.fleet.stop("beta")
            disk.run(databases.fleet.start, "beta")
            start(cluster, databases)
            configure(cluster, databases, "beta", "fsync", "on")
            disk.delay_ms = 2100
            lose(cluster, databases, "alpha")
            is_detached = 'event=order_done.* order="stop receiving"'
            cluster.wait("a position", lambda: re.search(is_detached, cluster.log("beta")), 90)
            disk.delay_ms = 0
            expect_rows({1}, rows(databases))
        finally:
            disk.delay_ms = 0
            databases.fleet.end()
