"""The Ansible role sets up PostgreSQL's replication on clean machines."""

import os

import pytest

from tests.packages.systems import WITH_POSTGRESQL, create_default_cluster, unpack
from tests.packages.test_ansible import RELAXED, clean_machines

POSTGRESQL = """
[postgresql]
data = "/var/lib/postgresql/15/main"
password_file = "/etc/quorumdog/replication-password"
"""


@pytest.fixture
def databases(tmp_path, packages):
    """Machines with Debian's default databases, and the variables that describe them."""
    system = unpack("bookworm", tmp_path, WITH_POSTGRESQL)
    with clean_machines(tmp_path, system, packages[0]) as deployment:
        servers, password = ["alpha", "beta"], tmp_path / "password"
        for name in servers:
            create_default_cluster(deployment.machines[name])
        ask(deployment.machines["alpha"], "create table rows as select 7 as n")
        deployment.config.write_text(RELAXED + POSTGRESQL)
        password.write_text(f"{os.urandom(16).hex()}\n")
        variables = {
            "quorumdog_postgresql_servers": servers,
            "quorumdog_postgresql_password": str(password),
        }
        yield deployment, variables


def ask(machine, sql):
    return machine.run("runuser", "-u", "postgres", "--", "psql", "-XAtqc", sql).strip()


def test_no_server_is_restarted_or_replaced_without_its_variable(databases):
    deployment, variables = databases
    alpha, beta, _ = deployment.machines.values()
    started = "select pg_postmaster_start_time()"
    before = ask(alpha, started), ask(beta, started)
    assert "PostgreSQL needs a restart" in deployment.play(succeeds=False, **variables)
    assert ask(alpha, started) == before[0]
    variables["quorumdog_postgresql_restart"] = True
    assert "beta has another database" in deployment.play(succeeds=False, **variables)
    ask(beta, "create table precious as select 1")
    variables["quorumdog_postgresql_replace"] = ["beta"]
    assert "a clone never replaces" in deployment.play(succeeds=False, **variables)
    assert ask(beta, started) == before[1]


@pytest.fixture
def switched_over(databases):
    deployment, variables = databases
    alpha, beta, witness = deployment.machines.values()
    variables["quorumdog_postgresql_restart"] = True
    variables["quorumdog_postgresql_replace"] = ["alpha", "beta"]
    deployment.play(**variables)
    assert ask(beta, "select n, pg_is_in_recovery() from rows") == "7|t"
    assert not (witness.root / "etc/quorumdog/replication-password").exists()
    alpha.run("quorumdog", "switchover", "--wait")
    alpha.run("quorumdog", "wait", "--healthy", "--timeout", "60s")
    return databases


def test_a_run_after_a_switchover_changes_nothing(switched_over):
    deployment, variables = switched_over
    deployment.expect_no_change(**variables)


def test_a_reinstalled_first_server_becomes_a_standby(switched_over):
    deployment, variables = switched_over
    alpha = deployment.machines["alpha"]
    alpha.run("dpkg", "--purge", "quorumdog")
    alpha.run("rm", "-rf", "/etc/quorumdog", "/var/lib/quorumdog")
    create_default_cluster(alpha)
    deployment.play(**variables)
    assert ask(alpha, "select n, pg_is_in_recovery() from rows") == "7|t"
