"""An operator declares the primary's node off while it is only cut off, so both sides get commits.

Two holders are expected here. But when the sides meet, no commit may be discarded unasked.
"""

from contextlib import contextmanager

import pytest

from harness.cluster import VIPS, diagnosed, open_cluster
from harness.databases import Databases
from harness.hosts import create_hosts
from harness.safety import expect_safe
from tests.system.operator_actions import is_alone, quorumdog
from watchdog.cli.demo.lab import run

TABLE = '[postgresql]\ndata = "{home}/pg"\nlag_max_mib = "any"\n'
WAIT_S = 60


class SplitCluster:
    def __init__(self, cluster, databases):
        self.cluster, self.databases = cluster, databases
        self.others = [name for name in cluster.names if name != "beta"]

    def ask(self, name, sql):
        return self.databases.try_query(self.cluster.address(name), sql)

    def run(self, name, *words):
        done = quorumdog(self.cluster, name, *words)
        assert done.returncode == 0, done.stdout + done.stderr

    def problems(self, name):
        body = self.cluster.cluster.status(name)
        return {one["code"] for one in body["postgresql_problems"]} if body else {"no answer"}

    def wait_for_rows(self, name, rows):
        sql = "select string_agg(n::text, ' ' order by n) from rows"
        self.cluster.wait(f"{rows} on {name}", lambda: self.ask(name, sql) == rows, WAIT_S)

    def insert(self, name, row):
        sql = f"insert into rows select {row} on conflict do nothing"
        self.cluster.wait(f"a commit on {name}", lambda: self.ask(name, sql) is not None, WAIT_S)

    def split(self, *, on_both_sides, is_list_stored):
        if "gamma" not in self.others:
            caught_up = "alone=false"
            self.cluster.wait(caught_up, lambda: caught_up in self.cluster.log("alpha"), WAIT_S)
        self.cluster.wait("a complete standby", lambda: not self.problems("beta"), WAIT_S)
        if is_list_stored:
            self.remove_witness()
        self.insert("alpha", 1)
        self.wait_for_rows("beta", "1")
        for name in self.others:
            self.cluster.block("beta", name)
            self.cluster.block(name, "beta")

        if on_both_sides:
            self.cluster.stop("gamma", WAIT_S)
        self.continue_alone("beta", self.others)
        if on_both_sides:
            self.continue_alone("alpha", ["beta", *self.others[1:]])
        self.insert("beta", 2)
        self.insert("alpha", 3)

    def remove_witness(self):
        """Only after an online change does one side adopt the member list of the other."""
        nodes = self.cluster.cluster
        config = "--config", str(nodes.config("alpha"))
        run(nodes.command("alpha", "node", "remove", "gamma", *config))
        self.others = ["alpha"]

    def continue_alone(self, name, lost):
        self.cluster.wait(f"{name} alone", lambda: is_alone(self.cluster.status(name)), WAIT_S)
        self.run(name, "form", "--without", ",".join(lost), "--yes")

    def heal(self):
        for name in self.others:
            self.cluster.unblock("beta", name)
            self.cluster.unblock(name, "beta")

    def restart_rival_and_heal(self):
        assert self.cluster.stop("beta", WAIT_S) == 0
        self.heal()
        self.cluster.start("beta")

    def wait_until_alone(self):
        """Until then, a pair loses no more than `lag_max_mib` allows."""

        def is_stored():
            return self.cluster.log("alpha").rpartition("alone=")[2].startswith("true")

        self.cluster.wait("alpha alone", is_stored, WAIT_S)

    def wait_until_held(self):
        def is_held():
            is_lost = self.ask("alpha", "select count(*) from rows where n = 2") == "1"
            expect_safe(not is_lost, "alpha was rewound without an operator's consent")
            return "restored" in self.problems("alpha")

        self.cluster.wait("alpha held", is_held, WAIT_S)

    def wait_for_rivals_promotion(self):
        """A promotion that alpha learns of only after a takeover cancels that takeover."""

        def is_known():
            segment = self.ask("beta", "select pg_walfile_name(pg_current_wal_lsn())")
            log = self.cluster.log("alpha")
            return segment and f'"beta, timeline {int(segment[:8], 16)},' in log

        self.cluster.wait("the promotion of beta", is_known, WAIT_S)

    def keep_data_of_alpha(self):
        def is_offered():
            preview = quorumdog(self.cluster, "alpha", "takeover")
            return "beta loses" in preview.stdout + preview.stderr

        self.cluster.wait("a possible takeover", is_offered, WAIT_S)
        self.run("alpha", "takeover", "--accept-loss")
        self.wait_for_rows("beta", "1 3")


@contextmanager
def split_cluster(*, has_witness, on_both_sides=False, is_list_stored=False):
    nodes = {"alpha": "priority = 9", "beta": "priority = 8"}
    nodes |= {"gamma": 'role = "witness"'} if has_witness else {}
    mode = "" if has_witness else 'two_node = "manual"'
    with (
        create_hosts(tuple(nodes)) as hosts,
        open_cluster(hosts, vips=VIPS, nodes=nodes, cluster=mode, tables=TABLE) as cluster,
    ):
        databases = Databases(cluster, "", int(has_witness))
        try:
            databases.create()
            databases.query(cluster.address("alpha"), "create table rows (n int primary key)")
            cluster.cluster.start_all()
            assert cluster.wait_healthy(WAIT_S) == "alpha"
            site = SplitCluster(cluster, databases)
            with diagnosed(cluster, lambda: None):
                site.split(on_both_sides=on_both_sides, is_list_stored=is_list_stored)
                yield site
        finally:
            cluster.stop_all()
            databases.fleet.end()


@pytest.mark.parametrize("has_witness", [True, False], ids=["witness", "pair"])
def test_a_primary_that_has_served_beside_its_successor_keeps_its_commits(has_witness):
    with split_cluster(has_witness=has_witness) as site:
        if not has_witness:
            site.wait_until_alone()
        site.restart_rival_and_heal()
        site.wait_until_held()
        site.wait_for_rivals_promotion()
        site.keep_data_of_alpha()


def test_it_also_keeps_them_if_it_was_restarted_as_a_standby_before_the_sides_met():
    with split_cluster(has_witness=True) as site:
        site.cluster.stop("gamma", WAIT_S)

        def is_standby():
            return site.ask("alpha", "select pg_is_in_recovery()") == "t"

        site.cluster.wait("alpha as a standby", is_standby, WAIT_S)
        site.heal()
        site.wait_until_held()
        site.keep_data_of_alpha()


def test_an_operator_discards_the_commits_of_a_primary_whose_machine_has_crashed_since():
    with split_cluster(has_witness=True) as site:
        site.cluster.kill("alpha", "guardian")
        site.cluster.cluster.running["alpha"].wait(5)
        site.databases.fleet.kill("alpha")
        site.heal()
        site.cluster.start("alpha")
        site.wait_until_held()
        site.run("alpha", "rejoin", "--accept-loss")
        site.wait_for_rows("alpha", "1 2")


def test_it_also_keeps_them_if_each_side_was_told_that_the_other_one_is_off():
    """So soon after the bootstrap, both takeovers choose the same term."""
    with split_cluster(has_witness=True, on_both_sides=True, is_list_stored=True) as site:
        site.heal()
        site.wait_until_held()
        site.wait_for_rivals_promotion()  # both sides have stepped down
        site.run("alpha", "rejoin", "--accept-loss")
        site.wait_for_rows("alpha", "1 2")


def test_sides_that_have_left_each_other_out_merge_once_one_forgets_its_election_state():
    """The procedure of the manual, for members that were never changed online."""
    with split_cluster(has_witness=True, on_both_sides=True) as site:
        assert site.cluster.stop("beta", WAIT_S) == 0
        site.heal()
        (site.cluster.home("beta") / "data" / "state").unlink()
        site.cluster.start("beta")
        site.wait_until_held()
        site.wait_for_rows("beta", "1 2")
        site.wait_for_rivals_promotion()
        site.keep_data_of_alpha()
