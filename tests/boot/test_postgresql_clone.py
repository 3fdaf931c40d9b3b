"""`quorumdog postgresql clone` with Debian's layout and units, beside the sandboxed daemon."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.boot.machines import CONFIGURATION, VIP, configure, connected
from tests.boot.test_postgresql import (
    DATA,
    POSTGRESQL,
    SERVER,
    VERSION,
    ask,
    install_server,
    postmaster,
    wait_until_ready,
)
from watchdog.resources.postgresql.admin.clone import NEW

CLONE = "quorumdog", "postgresql", "clone", "--yes"
SPACE = "/srv/space"
COUNT = "select count(*) from rows"


@pytest.fixture
def machines(tmp_path, stage):
    """alpha has a primary with a tablespace, which `pg_rewind` cannot rewind. beta has nothing."""
    with connected(tmp_path, stage) as found:
        alpha, beta, _ = found.values()
        install_server(found, "alpha")
        ask(alpha, "alter system set wal_log_hints = off")
        alpha.run("systemctl", "restart", SERVER)
        for machine in (alpha, beta):
            machine.run("install", "-d", "-o", "postgres", SPACE)
        ask(alpha, f"create tablespace space location '{SPACE}'")
        ask(alpha, "create table rows tablespace space as select 1 n")
        beta.run("pg_dropcluster", "--stop", VERSION, "main", check=False)
        for machine in found.values():
            configure(machine, CONFIGURATION + POSTGRESQL)
        alpha.wait("the VIP", lambda: ask(beta, COUNT, VIP) == "1", 90)
        yield found


def test_the_default_cluster_is_replaced_and_a_rejoin_copies_the_tablespace(machines):
    alpha, beta, gamma = machines.values()
    # Until then alpha needs the vote of beta, and would shut its primary down.
    gamma.wait("its vote", lambda: "state=STANDBY" in gamma.log(), 60)
    beta.run("systemctl", "stop", "quorumdog")
    beta.run("pg_createcluster", "--start", VERSION, "main", "--", "--no-sync")
    beta.run("systemctl", "start", "quorumdog")
    print(beta.run(*CLONE, "--max-rate=5M"))
    assert postmaster(beta) != "0"
    assert ask(beta, "show shared_buffers") == "16MB"
    wait_until_ready(beta)
    assert "never replaces" in alpha.run("sh", "-c", f"{' '.join(CLONE)} 2>&1", check=False)

    beta.run("kill", "-STOP", ask(beta, "select pid from pg_stat_wal_receiver"))
    ask(alpha, "create table lost as select generate_series(1, 200000)")
    alpha.run("kill", "-KILL", postmaster(alpha))
    beta.wait("a primary", lambda: ask(beta, "insert into rows select 2 returning n") == "2", 90)
    alpha.wait("the rejoin", lambda: ask(alpha, COUNT) == "2", 120)
    assert "streamed" in alpha.run("cat", f"{DATA}/backup_label.old")


def test_a_dropped_cluster_is_created_and_takes_over_during_its_next_clone(machines):
    alpha, beta, _ = machines.values()
    print(beta.run(*CLONE))
    assert postmaster(beta) != "0"
    wait_until_ready(beta)
    with ThreadPoolExecutor() as pool:
        slow = f"{' '.join(CLONE)} --max-rate=32k 2>&1"
        output = pool.submit(beta.run, "sh", "-c", slow, check=False)
        beta.wait("the copy", (beta.root / DATA[1:] / NEW / "backup_label").exists)
        alpha.run("kill", "-KILL", postmaster(alpha))
        print(output.result())
        assert "no data was discarded" in output.result()
    beta.wait(
        "a primary", lambda: ask(beta, "insert into rows select 2 returning n", VIP) == "2", 90
    )
    assert ask(beta, COUNT) == "2"
