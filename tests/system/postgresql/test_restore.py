"""Point-in-time recovery with pgBackRest, as in docs/postgresql-restore.md."""

import pytest

from harness.cluster import run_cluster
from harness.databases import Databases
from harness.postgresql import make_directory
from harness.safety import expect_safe
from tests.system.operator_actions import quorumdog
from tests.system.postgresql.test_cluster import TABLE, all_follow
from watchdog.cli.demo.lab import VIP
from watchdog.resources.postgresql import postmaster

pytestmark = pytest.mark.root
WAIT_S = 120
COUNT = "select count(*) from rows"
KEPT = "100"


class Site:
    """Two servers and a witness. The rows were deleted after the restore point `good`."""

    def __init__(self, cluster):
        self.cluster = cluster
        self._repository = cluster.home("gamma") / "backups"
        make_directory(self._repository)
        push = " ".join(self._command("{home}", "archive-push", "%p"))
        settings = f"archive_mode = on\narchive_command = '{push}'\n"
        self.databases = Databases(cluster, witnesses=1, settings=settings)

    def _command(self, home, *words):
        paths = (f"--{name}-path={self._repository}" for name in ("repo1", "lock", "log"))
        return "pgbackrest", "--no-config", "--stanza=main", f"--pg1-path={home}/pg", *paths, *words

    def pgbackrest(self, name, *words):
        self.databases.run(name, *self._command(self.cluster.home(name), *words))

    def create(self):
        cluster, databases = self.cluster, self.databases
        databases.create()
        socket = f"--pg1-socket-path={cluster.home('alpha')}/sockets"
        self.pgbackrest("alpha", "stanza-create", socket)
        cluster.cluster.start_all()
        cluster.wait("the votes of all", lambda: all_follow(cluster), WAIT_S)
        self.pgbackrest("alpha", "backup", "--start-fast", "--compress-type=none", socket)
        databases.query(VIP, f"create table rows as select generate_series(1, {KEPT}) n")
        databases.query(VIP, "select pg_create_restore_point('good')")
        databases.query(VIP, "delete from rows")
        last = databases.query(VIP, "select pg_walfile_name(pg_switch_wal())")
        archived = f"select last_archived_wal >= '{last}' from pg_stat_archiver"
        cluster.wait("the archive", lambda: databases.query(VIP, archived) == "t", WAIT_S)
        self.wait_for_rows("beta", "0")

    def restore(self, name):
        configuration = self.databases.data(name) / "postgresql.conf"
        own = configuration.read_text()
        if self.is_running(name):
            self.databases.instance(name).stop()
        target = "--type=name", "--target=good", "--target-timeline=current"
        self.pgbackrest(name, "restore", "--delta", *target, "--target-action=promote")
        configuration.write_text(own)

    def is_running(self, name):
        return postmaster.find(self.databases.data(name)) is not None

    def run(self, name, *words, code=0):
        done = quorumdog(self.cluster, name, *words)
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + done.stderr

    def wait_for_text(self, name, text):
        self.cluster.wait(text, lambda: text in str(self.cluster.cluster.status(name)), WAIT_S)

    def wait_for_rows(self, name, count):
        address = self.databases.address(name)
        self.cluster.wait(count, lambda: self.databases.try_query(address, COUNT) == count, WAIT_S)

    def expect_replication(self, primary, standby, count):
        """The standby gets a new row, so no recovery target holds it back."""
        self.cluster.wait(primary, lambda: self.databases.name_at(VIP) == primary, WAIT_S)
        expect_safe(self.databases.query(VIP, COUNT) == count, "the VIP serves the wrong data")
        self.databases.query(VIP, "insert into rows values (0)")
        self.wait_for_rows(standby, str(int(count) + 1))
        for name in (primary, standby):
            file = self.databases.data(name) / "postgresql.auto.conf"
            self.cluster.wait(name, lambda x=file: "recovery_target" not in x.read_text(), WAIT_S)


@pytest.fixture
def site():
    witness = {"gamma": 'role = "witness"'}
    with run_cluster(3, start=False, tables=TABLE % "auto", nodes=witness) as cluster:
        site = Site(cluster)
        try:
            site.create()
            yield site
            cluster.expect_one_holder()
        finally:
            site.databases.fleet.end()


def test_the_cluster_waits_for_a_restore_of_the_primary_that_has_not_been_started(site):
    for name in ("beta", "gamma", "alpha"):
        assert site.cluster.stop(name, 60) == 0
    site.restore("alpha")
    for name in ("gamma", "beta"):
        site.cluster.start(name)
    site.wait_for_text("beta", "stopped on purpose")
    site.cluster.start("alpha")
    site.wait_for_text("gamma", "restore_unfinished")
    assert "has not finished" in site.run("alpha", "takeover", "--accept-loss", code=1)
    assert not (site.databases.data("alpha") / "standby.signal").exists()
    site.databases.instance("alpha").start()
    site.expect_replication("alpha", "beta", KEPT)
    assert "0 bytes were lost" not in site.run("alpha", "why")


@pytest.mark.parametrize(
    ("command", "outcome"),
    [("takeover", ("beta", "alpha", KEPT)), ("rejoin", ("alpha", "beta", "0"))],
    ids=["kept", "discarded"],
)
def test_a_restore_beside_the_primary_is_stopped_until_the_operator_chooses(site, command, outcome):
    site.run("beta", "pause", "--for", "10m")
    site.restore("beta")
    site.databases.instance("beta").start()
    site.wait_for_text("gamma", "POSTGRESQL_RESTORED")
    site.run("beta", "resume")
    site.cluster.wait("its stop", lambda: not site.is_running("beta"), WAIT_S)
    assert site.cluster.stop("beta", 60) == 0
    site.cluster.start("beta")
    site.wait_for_text("beta", "`quorumdog rejoin` there")
    site.cluster.wait("the votes of all", lambda: all_follow(site.cluster), WAIT_S)
    assert f"{outcome[1]} loses all commits after" in site.run("beta", command, code=1)
    assert not site.is_running("beta")
    site.run("beta", command, "--accept-loss")
    site.expect_replication(*outcome)
    site.cluster.wait("no alarm", lambda: not site.cluster.status("beta")["alarms"], WAIT_S)
