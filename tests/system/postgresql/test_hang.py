"""A real primary is replaced when it hangs, but not when it is busy or shares a stall."""

import os
import signal
import subprocess
import time
from contextlib import ExitStack

from harness.deadlines import expect_in_time
from harness.postgresql import psql
from harness.safety import expect_rows
from tests.system.postgresql.test_cluster import rows, site, wait_for_insert
from tests.system.postgresql.test_replay import command
from watchdog.cli.demo.lab import VIP
from watchdog.resources.postgresql.rules.machine.eviction import EVICTED

OPTIONS = 'synchronous_fallback = true\nhang_timeout = "10s"\n'
BLOCKS_LOGINS = """do $$ begin lock pg_authid;
while clock_timestamp() < now() + '18 s' loop
  perform count(*) from generate_series(1, 50000); perform pg_sleep(0.04);
end loop; end $$"""


def test_only_a_primary_that_hangs_alone_is_replaced():
    with (
        site("auto", "ANY 1 (alpha, beta)", "gamma", OPTIONS) as (cluster, databases),
        ExitStack() as stack,
    ):
        alpha, beta = (databases.instance(name).postmaster_pid() for name in ("alpha", "beta"))
        cluster.wait_healthy(60)
        subprocess.run(cluster.as_client(*psql(f"host={VIP}", BLOCKS_LOGINS)), check=True)
        wait_for_insert(cluster, databases, 1)

        for pid in (alpha, beta):
            os.kill(pid, signal.SIGSTOP)
            stack.callback(os.kill, pid, signal.SIGCONT)
        cluster.pause(13)
        stack.close()
        cluster.wait_healthy(60)
        assert databases.instance("alpha").postmaster_pid() == alpha

        os.kill(alpha, signal.SIGSTOP)
        began = time.monotonic()
        cluster.wait("the failover", lambda: cluster.holding() == {"beta"}, 30)
        wait_for_insert(cluster, databases, 2)
        took_s = time.monotonic() - began
        expect_in_time(took_s < 15, f"no write for {took_s:.1f} s")

        cluster.wait_healthy(60)
        os.kill(databases.instance("beta").postmaster_pid(), signal.SIGSTOP)
        forced = command(cluster, "gamma", "switchover", "--force", "--wait")
        assert forced.returncode == 0, forced
        assert EVICTED in cluster.log("beta")
        expect_rows({1, 2}, rows(databases))


def test_the_remedy_of_a_refused_switchover_replaces_an_asynchronous_primary():
    with site("auto", witness="gamma") as (cluster, databases):
        cluster.wait_healthy(60)
        os.kill(databases.instance("alpha").postmaster_pid(), signal.SIGSTOP)
        refused = command(cluster, "gamma", "switchover", "--force", "--wait")
        assert "`quorumdog takeover --accept-loss`" in refused.stderr
        cluster.wait(
            "the countdown", lambda: "a failover begins in" in str(cluster.status("beta")), 10
        )
        assert command(cluster, "beta", "takeover", "--accept-loss").returncode == 0
        cluster.wait("the failover", lambda: cluster.holding() == {"beta"}, 30)
        assert EVICTED in cluster.log("alpha")
        wait_for_insert(cluster, databases, 1)
