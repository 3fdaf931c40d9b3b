"""A job that outlives its daemon or its keeper discards no newer data, and leaves no primary."""

from tests.system.postgresql.test_admin import ROWS, diverged
from watchdog.resources.postgresql import postmaster
from watchdog.resources.postgresql.markers import STANDBY_SIGNAL

AFTER = """
import os, subprocess
from watchdog.resources.postgresql.admin import clone, installation, lifecycle, local_wal, source
guardian = subprocess.Popen(["cat"], stdin=subprocess.PIPE)
os.environ["GUARDIAN_PID"] = str(guardian.pid)
def interrupted(*args, original={0}):
    result = original(*args)
    {1}
    return result
{0} = interrupted
"""
"""Runs a statement in the job when a function has returned."""
EXIT = "guardian.communicate()"
AT_ONCE = AFTER.format("installation.AdoptionFile.open", EXIT)


def demotion(servers):
    """A statement that restarts `b` as a standby."""
    data = servers.data("b")
    restart = f"args[0]._instance.run('pg_ctl', 'restart', '-D', '{data}', '-l', '{data}.log')"
    return f"open('{data / STANDBY_SIGNAL}', 'w').close(); {restart}"


def test_no_server_is_left_running_for_a_daemon_that_has_exited(make_servers):
    servers = make_servers()
    servers.stop("a")
    for job in ("start", "declare"):
        assert "has exited" in servers.work(job, "a", prelude=AT_ONCE)
        assert not (servers.data("a") / STANDBY_SIGNAL).exists()
    during_the_start = AFTER.format("lifecycle._wait_for_postmaster", EXIT)
    assert "has exited" in servers.work("declare", "a", prelude=during_the_start)
    assert postmaster.find(servers.data("a")) is None
    assert (servers.data("a") / STANDBY_SIGNAL).exists()


def test_the_adoption_of_a_running_server_leaves_a_later_stop_to_the_keeper(make_servers):
    servers = make_servers()
    assert servers.work("adopt", "a") == ""
    servers.stop("a", "immediate")
    prelude = "import os; os.environ['SERVER_WAS_RUNNING'] = '1'"
    assert servers.work("adopt", "a", prelude=prelude) == ""
    assert not (servers.data("a") / STANDBY_SIGNAL).exists()


def test_a_rebuild_discards_nothing_once_its_comparison_is_outdated(make_servers):
    servers = make_servers()
    diverged(servers)

    def rejoin(function, statement):
        return servers.work("rejoin", "a", "b", prelude=AFTER.format(function, statement))

    data = servers.data("a")
    assert "has exited" in rejoin("source.login_settings", EXIT)
    assert not (data / STANDBY_SIGNAL).exists()
    assert "has exited" in rejoin("local_wal.require_matching_archive", EXIT)
    restored = data / "recovery.signal"
    assert "has exited" in rejoin("lifecycle.stop", f"{EXIT}; open('{restored}', 'w').close()")
    assert restored.exists()
    used = f"os.unlink('{data / STANDBY_SIGNAL}'); "
    used += f"args[0]._instance.run('postgres', '--single', '-D', '{data}', 'postgres')"
    assert "during the copy" in rejoin("clone.BaseBackup._fetch", used)
    assert "no longer the primary" in rejoin(
        "source.SourceServer.require_unreplaced", demotion(servers)
    )
    servers.start("a")
    servers.wait("a", ROWS, "1 2")


def test_a_cancelled_job_leaves_a_standby_running(make_servers):
    servers = make_servers()
    diverged(servers)
    (servers.data("a") / STANDBY_SIGNAL).touch()
    servers.start("a")
    server = postmaster.find(servers.data("a"))

    hung = AFTER.format("local_wal.LocalWal.has_responsive_archive", f"{EXIT}; result = False")
    hung += "local_wal.divergence = lambda *_: None"
    assert "has exited" in servers.work("start", "a", "b", prelude=hung)
    demoted = AFTER.format("local_wal.require_matching_archive", demotion(servers))
    assert "no longer the primary" in servers.work("start", "a", "b", prelude=demoted)
    assert postmaster.find(servers.data("a")).pid == server.pid
