"""The package is upgraded under running daemons of a release, and nothing is restarted.

The old processes must keep working, although the files that they open later are new. The old
guardian must be able to start each new child by its old module path, with its old plan.
"""

import json
import os
import re
import signal

import pytest

from harness.cluster import run_cluster
from harness.databases import Databases
from harness.processes import put_script
from harness.release import RELEASES, ReleasedNodes
from harness.safety import guarded
from tests.support import REPOSITORY
from tests.system.interfaces import health
from tests.system.operator_actions import quorumdog, switch_over
from tests.system.services.managed import managed, table
from watchdog.cli.demo.lab import VIP

pytestmark = [
    pytest.mark.parametrize("release", RELEASES.values(), ids=list(RELEASES)),
]
TIMEOUT_S = 120.0
POSTGRESQL = """
[postgresql]
data = "{home}/pg"
[http]
listen = "0.0.0.0:8780"
[check.file]
file = "{home}/quorumdog.conf"
"""
MORE_CHECKS = """
[check.tcp]
tcp = "127.0.0.1:8780"
[check.http]
http = "http://127.0.0.1:8780/livez"
[check.command]
command = ["/bin/true"]
[check.ping]
ping = ["127.0.0.1"]
[check.load]
load = 10000
[check.log_match]
log_match = "{home}/quorumdog.conf"
pattern = "never"
[check.log_growth]
log_growth = "{home}/quorumdog.conf"
within = "1h"
"""
OCF_SERVICE = '[service.ocf]\nagent = "ocf:{shared}/ocf"\nwhere = "everywhere"\nevery = "300ms"\n'
OCF_AGENT = """
state=$(dirname "$0")/$QUORUMDOG_NODE.ocf
case $1 in
meta-data) echo '<resource-agent name="ocf"></resource-agent>' ;;
start) touch "$state" ;;
stop) rm -f "$state" ;;
monitor)
    [ -e "$state" ] || exit 7
    "$HA_SBIN_DIR/crm_attribute" -n test -v 1 && echo >> "$state" ;;
esac
"""
"""Its monitor calls a tool that is a symbolic link to a file of the package."""


class UpgradedInPlace:
    """A cluster that starts on a release."""

    def __init__(self, cluster, release):
        self.cluster = cluster
        self._released = ReleasedNodes(cluster.cluster, release.commit)
        self._guardians = {}
        self._killed = 0
        self._checked = dict.fromkeys(cluster.names, 0)

    def install(self):
        """Replace the files on all nodes."""
        for name in self.cluster.names:
            self._released.upgrade(name)
            self._guardians[name] = self.cluster.guardian_pid(name)
        assert self._released.installed(name) == REPOSITORY

    def wait(self, what, condition):
        """Wait until `condition` returns true."""
        self.cluster.cluster.interrupt.wait(what, condition, TIMEOUT_S)

    def reload(self, name, more=""):
        """Append to the configuration file and reload it. Nothing may need a restart."""
        file = self.cluster.cluster.config(name)
        file.write_text(file.read_text() + more.replace("{home}", str(file.parent)))
        done = quorumdog(self.cluster, name, "reload", "--json")
        assert done.returncode == 0, done.stdout + done.stderr
        report = json.loads(done.stdout)
        assert (bool(report["changes"]), report["restart"]) == (bool(more), []), report

    def replace(self, name, module):
        """Kill a child, and wait until its successor works. Returns the coordinator."""
        old = self.cluster.helper_pid(name, module)
        started = "node_started" if module == b"watchdog.shell" else "helper_started"
        count = self.cluster.log(name).count(f"event={started} ")
        os.kill(old, signal.SIGKILL)
        self._killed += 1
        self.wait(started, lambda: self.cluster.log(name).count(f"event={started} ") > count)
        self.cluster.pause(2.0)
        return self.cluster.wait_healthy(TIMEOUT_S)

    def move_to(self, name):
        """Switch over as soon as the node may lead."""
        if self.cluster.wait_healthy(TIMEOUT_S) != name:
            switch_over(self.cluster, name, "--wait", to=name, seconds=TIMEOUT_S)
            assert self.cluster.wait_healthy(TIMEOUT_S) == name

    def forget_exits(self):
        """Make `expect_no_other_exits` ignore what has been logged so far."""
        self._killed = 0
        self._checked = {name: len(self.cluster.log(name)) for name in self.cluster.names}

    def expect_no_other_exits(self):
        """Only the killed processes have exited, and the guardians are still the old ones."""
        logs = "".join(self.cluster.log(name)[self._checked[name] :] for name in self._guardians)
        assert not re.search("event=crashed|Traceback", logs), logs
        exits = re.findall(r"event=(?:helper|node)_exited.*", logs)
        assert len(exits) == self._killed, exits
        for name, pid in self._guardians.items():
            running = self.cluster.cluster.running[name]
            assert (running.pid, running.exit_code) == (pid, None)


def test_an_old_guardian_runs_new_children_with_postgresql_and_checks(release):
    with run_cluster(3, start=False, tables=POSTGRESQL) as cluster:
        daemons, databases = UpgradedInPlace(cluster, release), Databases(cluster)

        def checks_are_up(name):
            rows = (cluster.cluster.status(name) or {}).get("lifecheck", {}).get("checks", [])
            return [row["verdict"] for row in rows] == ["up"] * 8

        def has_started(name):
            """A process that is importing while the files change fails, and is started again."""
            log = cluster.log(name)
            is_idle = 0 < log.count("=server_work_started") == log.count("=server_work_ended")
            return is_idle and health.ask(cluster, name, "/livez").code == 200

        try:
            databases.create()
            cluster.cluster.start_all()
            first = cluster.wait_healthy(TIMEOUT_S)
            daemons.wait("all processes", lambda: all(map(has_started, cluster.names)))
            with guarded(databases.expect_one_primary):
                daemons.install()

                # The reader and the worker of a reload are new; all that take its plan are old.
                daemons.reload(first)
                daemons.expect_no_other_exits()

                # The old lifecheck cannot import a new kind of probe. It may exit, and its
                # successor must take the plan without a move of the VIP.
                epoch = cluster.status(first)["epoch"]
                for name in cluster.names:
                    daemons.reload(name, MORE_CHECKS)
                daemons.wait("the new checks", lambda: all(map(checks_are_up, cluster.names)))
                assert cluster.status(first)["epoch"] == epoch
                daemons.forget_exits()

                for module in (b"lifecheck", b"watchdog.web", release.keeper):
                    assert daemons.replace(first, module) == first
                daemons.wait("the new lifecheck", lambda: checks_are_up(first))
                daemons.wait("the port", lambda: health.ask(cluster, first, "/leader").code == 200)
                daemons.reload(first)

                # A new node process with an old keeper, then all children new.
                second = cluster.names[1]
                daemons.replace(second, b"watchdog.shell")
                daemons.replace(first, b"watchdog.shell")

                # The keeper, new on one node and old on another, has its server started again.
                for name in (first, second):
                    daemons.move_to(name)
                    assert databases.name_at(VIP) == name
                    pid = (databases.data(name) / "postmaster.pid").read_text().split()[0]
                    os.kill(int(pid), signal.SIGKILL)
                    databases.fleet.kill(name)  # reap it, if it is the one that the test started
                    cluster.wait_coordinator(name, TIMEOUT_S)
                    daemons.wait("the rejoin", lambda name=name: is_standby(databases, name))
                    cluster.wait_healthy(TIMEOUT_S)
                daemons.expect_no_other_exits()
        finally:
            databases.fleet.end()


def is_standby(databases, name):
    sql = "select status from pg_stat_wal_receiver"
    return databases.try_query(databases.address(name), sql) == "streaming"


def test_an_old_guardian_runs_new_children_with_services_and_a_fence(release):
    made = []

    def use_release(lab):
        put_script(lab.shared / "ocf", OCF_AGENT)
        made.append(UpgradedInPlace(lab.cluster, release))

    tables = table("app", "shared_storage = true") + OCF_SERVICE
    with managed(tables, 'fence = ["{shared}/fence"]', before_start=use_release) as lab:
        (daemons,), first = made, lab.settled()
        pid, monitors = lab.pid(first), lab.shared / f"{first}.ocf"
        daemons.install()
        count = monitors.stat().st_size
        daemons.wait(
            "three monitors by the old runner",
            lambda: lab.row(first, "ocf").get("fail_count") or monitors.stat().st_size > count + 2,
        )
        assert lab.row(first, "ocf")["fail_count"] == 0, lab.row(first, "ocf")
        daemons.reload(first)

        assert daemons.replace(first, release.runner) == first
        assert (lab.events(), lab.pid(first)) == ([], pid), "the service was restarted"
        daemons.reload(first)

        # One node gets a new node process with an old runner; the first has all children new.
        second = next(name for name in lab.cluster.names if name != first)
        daemons.replace(second, b"watchdog.shell")
        daemons.replace(first, b"watchdog.shell")
        for name in (second, first):
            daemons.move_to(name)
            assert lab.settled() == name
        lab.order(second, "restart", "app")
        daemons.wait("the restart", lambda: f"{first} app starts" in lab.events())
        daemons.expect_no_other_exits()
