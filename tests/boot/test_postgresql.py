"""Debian's PostgreSQL and the installed unit with all its restrictions, on booted machines.

The unit may not write to the data directory, so this shows that everything else happens outside it.
"""

import fcntl
from collections.abc import Iterator
from pathlib import Path

import pytest

from harness.systemd import UNIT, Systemd
from tests.boot.machines import ADDRESSES, CONFIGURATION, VIP, configure, connected
from watchdog.resources.postgresql import markers

# The machines are copies of this one, so they have its distribution's PostgreSQL.
SERVERS = Path("/usr/lib/postgresql").glob("*/bin/postgres")
VERSION = max((server.parents[1].name for server in SERVERS), key=float, default="")
DATA = f"/var/lib/postgresql/{VERSION}/main"
SETTINGS = """
listen_addresses = '*'
fsync = off
shared_buffers = 16MB
wal_log_hints = on
"""
POSTGRESQL = f"""
[postgresql]
data = "{DATA}"
failover = "auto"
"""
SERVER = f"postgresql@{VERSION}-main.service"


def as_owner(machine: Systemd, *words: str, check: bool = True) -> str:
    """Run a command as the owner of the data."""
    user = "setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups"
    return machine.run(*user, *words, check=check).strip()


def ask(machine: Systemd, question: str, host: str = "/var/run/postgresql") -> str:
    """The answer of a server; "" if there is none."""
    place = f"host={host} dbname=postgres connect_timeout=2"
    return as_owner(machine, "psql", "-XAtqw", "-c", question, place, check=False)


def install_server(machines: dict[str, Systemd], name: str) -> None:
    """A new primary on alpha, and its standby on beta."""
    machine = machines[name]
    machine.run("pg_dropcluster", "--stop", VERSION, "main", check=False)
    machine.run("pg_createcluster", VERSION, "main", "--", "--no-sync")
    folder = machine.root / f"etc/postgresql/{VERSION}/main"
    (folder / "conf.d/test.conf").write_text(SETTINGS, encoding="utf-8")
    with (folder / "pg_hba.conf").open("a", encoding="utf-8") as file:
        file.write("host all,replication all 10.79.0.0/24 trust\n")
    if name != "alpha":
        machine.run("rm", "-r", DATA)
        place = f"host={ADDRESSES['alpha']} user=postgres"
        as_owner(machine, "pg_basebackup", "-D", DATA, "-R", "-c", "fast", "-d", place)
    machine.run("systemctl", "daemon-reload")
    machine.run("systemctl", "start", SERVER)


@pytest.fixture
def machines(tmp_path: Path, stage: Path) -> Iterator[dict[str, Systemd]]:
    """Two machines with a server, and a witness."""
    with connected(tmp_path, stage) as found:
        install_server(found, "alpha")
        install_server(found, "beta")
        for machine in found.values():
            configure(machine, CONFIGURATION + POSTGRESQL)
        yield found


def postmaster(machine: Systemd) -> str:
    """The main process of the server's unit, as systemd knows it."""
    return machine.run("systemctl", "show", "-P", "MainPID", SERVER).strip()


def test_a_server_changes_its_role_under_its_own_unit(machines: dict[str, Systemd]) -> None:
    """Adopted without a restart, killed, started as a standby, and switched back."""
    alpha, beta, _ = machines.values()
    before = postmaster(alpha)

    def insert(row: int) -> bool:
        return ask(beta, f"insert into rows select {row} returning n", VIP) == str(row)

    alpha.wait("the VIP", lambda: ask(beta, "select 1", VIP) == "1")
    ask(beta, "create table rows (n int)", VIP)
    assert insert(1)
    start = alpha.root / f"etc/postgresql/{VERSION}/main/start.conf"
    alpha.wait("adoption", lambda: "\nmanual" in start.read_text(encoding="utf-8"))
    assert postmaster(alpha) == before
    assert "server_not_tended" not in alpha.log()  # pg_basebackup has stored /root/.pgpass

    config = f"/etc/postgresql/{VERSION}/main/postgresql.conf"
    beta.run("sed", "-i", "/^max_wal_size/s/GB/ GB/", config)  # this blocks every reload
    known = len(alpha.log())
    alpha.run("kill", "-KILL", before)
    alpha.wait("the resignation", lambda: "event=resigns" in alpha.log()[known:])
    data = alpha.root / DATA[1:]
    assert markers.is_start_locked(data) or (data / "standby.signal").exists()
    beta.wait("a new primary", lambda: insert(2))
    assert "pinned=max_wal_size" in beta.log()
    alpha.wait("a standby", lambda: ask(alpha, "select max(n) from rows") == "2")
    alpha.wait("its unit", lambda: postmaster(alpha) not in {"0", before})
    after = postmaster(alpha)
    alpha.run("systemctl", "restart", UNIT)
    assert postmaster(alpha) == after, "the server does not end with quorumdog"

    words = "failover: ready (alpha"
    beta.wait("a successor", lambda: words in beta.run("quorumdog", "status", check=False))
    beta.run("quorumdog", "switchover", "alpha", "--wait")
    assert insert(3)
    assert ask(alpha, "select pg_is_in_recovery()") == "f"
    beta.wait("a standby", lambda: ask(beta, "select max(n) from rows") == "3")


def test_a_primary_stops_when_all_daemon_processes_are_killed(machines: dict[str, Systemd]) -> None:
    """Nothing of quorumdog is left, except what the service manager runs after its end."""
    alpha, beta, _ = machines.values()
    alpha.wait("the VIP", lambda: ask(beta, "select 1", VIP) == "1")
    ask(beta, "create table rows (n int)", VIP)
    before = postmaster(alpha)
    alpha.freeze_sentinel()
    alpha.run("systemctl", "kill", "--signal=KILL", "--kill-whom=all", UNIT)
    alpha.wait(
        "the clean-up", lambda: "clear_vips: killed processes of the database" in alpha.log()
    )
    assert postmaster(alpha) != before
    beta.wait(
        "a new primary", lambda: ask(beta, "insert into rows select 1 returning n", VIP) == "1"
    )


def wait_until_ready(machine):
    """Wait until `status` exits with 0, and the standby follows."""
    streaming = "select count(*) from pg_stat_replication where state = 'streaming'"
    healthy = "sh", "-c", "quorumdog status >/dev/null && echo yes"
    machine.wait("a standby", lambda: ask(machine, streaming, VIP) == "1", 90)
    machine.wait("a healthy status", lambda: "yes" in machine.run(*healthy, check=False), 90)


def test_a_pause_allows_restarts_but_not_the_start_of_a_primary_that_was_killed(machines):
    """`ExecStopPost` kills it, and the daemon stays down."""
    alpha, beta, _ = machines.values()
    wait_until_ready(beta)
    tools = (
        lambda verb, **options: alpha.run("systemctl", verb, SERVER, **options),
        lambda verb, **options: alpha.run("pg_ctlcluster", VERSION, "main", verb, **options),
    )
    alpha.run("quorumdog", "pause", "--for", "10m")
    for tool in tools:
        tool("restart")
        assert ask(alpha, "select pg_is_in_recovery()") == "f"
        alpha.wait("the lock", lambda: markers.is_start_locked(alpha.root / DATA[1:]))
    alpha.wait("the standby", lambda: ask(alpha, "select state from pg_stat_replication"), 60)
    (alpha.root / f"run/systemd/system/{UNIT}.d/down.conf").write_text("[Service]\nRestart=no\n")
    alpha.run("systemctl", "daemon-reload")
    alpha.freeze_sentinel()
    alpha.run("systemctl", "kill", "--signal=KILL", "--kill-whom=all", UNIT)
    beta.wait("a new primary", lambda: ask(beta, "select pg_is_in_recovery()") == "f", 60)
    for tool in tools:
        tool("start", check=False)
        assert ask(alpha, "select pg_is_in_recovery()") != "f"
    beta.run("quorumdog", "resume")
    alpha.run("systemctl", "start", UNIT)
    wait_until_ready(beta)


def test_a_shutdown_switches_over_before_the_server_stops(machines):
    """All units are stopped in one transaction, as at a reboot."""
    alpha, beta, _ = machines.values()
    wait_until_ready(beta)
    alpha.wait("adoption", lambda: "stop-order" in alpha.run("systemctl", "list-units", "--full"))
    units = alpha.root / "run/systemd/system"
    # The test machines omit the default dependencies of the daemon.
    (units / f"{UNIT}.d/shutdown.conf").write_text(
        "[Unit]\nConflicts=shutdown.target\nBefore=shutdown.target\n"
    )
    (units / "down.target").write_text(
        "[Unit]\nDefaultDependencies=no\nRequires=shutdown.target\nAfter=shutdown.target\n"
    )
    alpha.run("systemctl", "daemon-reload")
    alpha.run("systemctl", "start", "--job-mode=replace-irreversibly", "down.target")
    beta.wait("a new primary", lambda: ask(beta, "select pg_is_in_recovery()") == "f", 60)
    beta.wait("a planned promotion", lambda: "it has all that the last primary" in beta.log())
    alpha.wait("standby.signal", (alpha.root / DATA[1:] / "standby.signal").exists)


def test_a_server_is_not_started_while_dpkg_replaces_its_binaries(machines):
    """The package's scripts stop the server first, and would not restart a running one."""
    _, beta, _ = machines.values()
    wait_until_ready(beta)
    status = beta.root / "var/lib/dpkg/status"
    installed, entry = status.read_text(), f"Package: postgresql-{VERSION}\nStatus: install ok "
    with (beta.root / "var/lib/dpkg/lock").open("w") as lock:
        fcntl.lockf(lock, fcntl.LOCK_EX)
        status.write_text(installed.replace(f"{entry}installed", f"{entry}half-installed"))
        beta.run("systemctl", "stop", SERVER)
        beta.wait("a postponed start", lambda: "dpkg is upgrading" in beta.log())
        assert postmaster(beta) == "0"
        status.write_text(installed)
    wait_until_ready(beta)


def test_removing_quorumdog_leaves_a_server_that_runs_and_starts_at_boot(machines):
    """The former primary follows the new one."""
    alpha, beta, _ = machines.values()
    wait_until_ready(beta)
    start = alpha.root / f"etc/postgresql/{VERSION}/main/start.conf"
    alpha.wait("adoption", lambda: "\nmanual" in start.read_text())
    script = Path(__file__).parents[2] / "packaging/uninstall.sh"
    assert "no longer managed" in alpha.run("sh", "-c", script.read_text())
    assert "\nauto" in start.read_text()
    assert not list(alpha.root.glob("etc/systemd/system/*/quorumdog-boot.conf"))
    beta.wait("a write", lambda: ask(beta, "create table rows as select 1; select 1", VIP) == "1")
    alpha.wait("a standby", lambda: ask(alpha, "select count(*) from rows") == "1")


def test_a_unit_that_requires_the_server_does_not_boot_an_old_primary(machines):
    """`start.conf` and a disabled unit do not prevent that."""
    alpha, beta, _ = machines.values()
    wait_until_ready(beta)
    guard = alpha.root / f"etc/systemd/system/{SERVER}.d/quorumdog-boot.conf"
    alpha.wait("adoption", guard.exists)
    alpha.run("systemctl", "stop", UNIT)
    # What a loss of power leaves behind.
    (alpha.root / DATA[1:] / "standby.signal").unlink()
    alpha.run("sh", "-c", "rm /run/quorumdog-adopted-*")
    target = f"[Unit]\nRequires={SERVER}\nAfter={SERVER}\n"
    (alpha.root / "run/systemd/system/application.target").write_text(target)
    alpha.run("systemctl", "daemon-reload")
    alpha.run("systemctl", "start", "application.target")
    assert postmaster(alpha) == "0"
    alpha.run("systemctl", "start", UNIT)
    wait_until_ready(beta)
