"""Latent faults of what the coordinator runs: a service, the fence agent and PostgreSQL."""

import signal
from typing import Final

from tests.nemesis import faults, server_faults
from tests.nemesis.faults import Does, Injection
from tests.nemesis.latent.fault import STANDBYS, Feature, LatentFault, lasting
from tests.nemesis.latent.operator_faults import removed, with_mode

SERVICE: Final = (Feature.SERVICE,)
DELAY_S: Final = 15.0
"""The time allowed for a promotion, and for the other standby to follow the new primary."""
OF_THREE: Final = ("one", "both")
"""For faults that stop replication. With one asynchronous standby they lose rows by design."""


def stop_for_good(it: Injection) -> None:
    """Stop the server with an error in its configuration, so that it cannot be started again."""
    server = it.testbed.site.databases.instance(it.victim)
    server.configure("shared_preload_libraries = 'uninstalled'\n")
    server.stop()


def executed(*statements: str) -> Does:
    """Run SQL statements on the victim's server."""

    def execute(it: Injection) -> None:
        databases = it.testbed.site.databases
        for statement in statements:
            databases.query(databases.address(it.victim), statement)

    return lasting(execute)


def rejecting(rule: str) -> Does:
    """Put a rule at the top of the victim's pg_hba.conf, and reload."""

    def reject(it: Injection) -> None:
        server = it.testbed.site.databases.instance(it.victim)
        file = server.data / "pg_hba.conf"
        file.write_text(f"{rule} reject\n{file.read_text(encoding='utf-8')}", encoding="utf-8")
        server.run("pg_ctl", "reload")

    return lasting(reject)


def break_replication(it: Injection) -> None:
    """The other servers refuse the victim's replication connections, and the current one ends."""
    databases = it.testbed.site.databases
    address = databases.address(it.victim)
    for name in it.others:
        rejecting(f"host replication all {address}/32")(Injection(it.testbed, "", (name,), 0.0))
    senders = f"pg_stat_replication WHERE client_addr = '{address}'"
    databases.query(
        databases.address(it.leader), f"SELECT pg_terminate_backend(pid) FROM {senders}"
    )


def _of_server(name: str, does: Does, targets: tuple[str, ...], **more: bool) -> LatentFault:
    return LatentFault(name, does, targets, (Feature.POSTGRESQL,), delay_s=DELAY_S, **more)


TUNING: Final = ("ALTER SYSTEM SET work_mem = '8MB'", "SELECT pg_reload_conf()")
WORKLOAD_FAULTS: Final = (
    LatentFault("agent-missing", removed("agent"), STANDBYS, SERVICE),
    LatentFault("agent-not-executable", with_mode("agent", 0o644), STANDBYS, SERVICE),
    LatentFault("runner-frozen", faults.stopped("runner"), STANDBYS, SERVICE),
    LatentFault("fence-agent-missing", removed("fence"), STANDBYS, (*SERVICE, Feature.FENCE)),
    _of_server("keeper-frozen", faults.stopped("keeper"), STANDBYS),
    _of_server("server-stopped", lasting(stop_for_good), STANDBYS),
    _of_server("server-frozen", server_faults.frozen, OF_THREE),
    _of_server(
        "server-restarted",
        server_faults.signalled(signal.SIGINT, slice(1)),
        STANDBYS,
        is_transient=True,
    ),
    _of_server("server-login-refused", rejecting("local all all"), STANDBYS),
    _of_server("server-disk-full", server_faults.full_disk, OF_THREE),
    _of_server("replication-refused", lasting(break_replication), OF_THREE),
    _of_server("replay-paused", executed("SELECT pg_wal_replay_pause()"), STANDBYS),
    _of_server("server-tuned", executed(*TUNING), STANDBYS, is_harmless=True),
)
