"""`quorumdog node` on real processes, while a client asks the VIP all the time.

The files get exactly the lines that the command has printed. `pytest -s` shows the measurements.
"""

import re
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pytest

from harness import fork_server
from harness.cluster import SystemCluster, run_cluster
from harness.databases import Databases
from tests.system.operator_actions import configure, members_only, restart, wait_switchover_ready
from watchdog.cli.demo.lab import VIP
from watchdog.cli.demo.scenario import ASK_MS

PATIENCE_S = 60.0


class GrowingCluster:
    """A set of hosts of which the first form a cluster, and the rest can be added."""

    def __init__(self, cluster: SystemCluster, count: int) -> None:
        self.cluster = cluster
        self.layout = cluster.cluster.layout
        self.first = cluster.names[:count]
        for name in self.first:
            configure(cluster, name, members_only(self.layout, self.first))
            cluster.start(name)
        self.leader = self.healthy(*self.first)
        self.standbys = [name for name in self.first if name != self.leader]

    def run(self, machine: str, words: str, code: int = 0) -> str:
        """The output of a command on a machine, which must exit with `code`."""
        config = "--config", str(self.cluster.cluster.config(machine))
        argv = self.cluster.cluster.command(machine, *words.split(), *config)
        began_s = time.monotonic()
        done = fork_server.run(argv, timeout=120)
        if words.startswith("node"):
            print(f"\n{words}: {time.monotonic() - began_s:.2f} s")
        assert done.returncode == code, done.stdout + done.stderr
        return " ".join((done.stdout + done.stderr).split()) if code else done.stdout

    def at(self, name: str) -> str:
        """NAME=ADDRESS."""
        return f"{name}={self.layout.addresses[name]}"

    def write(self, machine: str, said: str) -> None:
        """Put the printed lines into the file of a machine."""
        file = self.cluster.cluster.config(machine)
        text = re.sub(r"(?m)^(\w+ = \{ address|tie_breaker).*\n", "", file.read_text())
        lines = re.findall(r'tie_breaker = ".*|\[nodes\]|\w+ = \{.*', said)
        file.write_text(text.replace("[nodes]", "\n".join(lines)))

    def correct(self, said: str, *machines: str) -> str:
        """Correct and reload all files, and wait until all is well. Returns the coordinator."""
        for machine in machines:
            self.write(machine, said)
            assert "differs from the members" not in self.run(machine, "reload")
        return self.healthy(*machines)

    def healthy(self, *machines: str) -> str:
        """Wait until `status` exits with 0 on these machines. Returns the coordinator."""
        self.cluster.cluster.names = machines
        return self.cluster.wait_healthy(PATIENCE_S)

    def wait(self, machine: str, what: str, fact: Callable[[dict], object]) -> None:
        """Wait for a fact in the status of a machine."""

        def is_so() -> bool:
            body = self.cluster.cluster.status(machine)
            return body is not None and bool(fact(body))

        self.cluster.cluster.interrupt.wait(f"{machine}: {what}", is_so, PATIENCE_S)

    def wait_voters(self, machine: str, *names: str) -> None:
        """Wait until exactly these nodes vote."""

        def is_so(body: dict) -> bool:
            entries = body["membership"]["seats"]
            voters = {
                entry["name"] for entry in entries if entry["weight"] and not entry["joining"]
            }
            return voters == set(names) and not body["membership"]["changing"]

        self.wait(machine, f"the voters are {names}", is_so)

    def wait_outside(self, machine: str) -> None:
        """Wait until a machine knows that it is not a member."""
        self.wait(machine, "removed", lambda body: body["membership"]["standing"] == "removed")

    def _answers(self) -> list[dict]:
        return [one for one in self.cluster.observations() if one["kind"] == "answer"]

    def _next_answer(self) -> int:
        count = len(self._answers())
        wait = self.cluster.cluster.interrupt.wait
        wait("an answer of the VIP", lambda: len(self._answers()) > count, PATIENCE_S)
        return count

    @contextmanager
    def served(self, moves: int = 0) -> Iterator[None]:
        """The VIP moves exactly so often. If it stays, every question is answered."""
        first, changes = self._next_answer(), len(self.cluster.changes())
        self.cluster.mark("the members change")
        yield
        self._next_answer()
        numbers = {one["seq"] for one in self._answers()[first:]}
        lost = max(numbers) - min(numbers) + 1 - len(numbers)
        print(f"{len(numbers)} questions answered, {lost} not")
        ends = [c for c in self.cluster.changes()[changes:] if not c.is_up and c.what == VIP]
        assert len(ends) == moves, ends
        assert moves or not lost
        self.cluster.expect_one_holder()


def test_two_nodes_grow_to_three_and_an_outdated_file_does_not_undo_it() -> None:
    """The new machine is started after the command. The pair has a tie-breaker, as from `init`."""
    with run_cluster(
        3, start=False, cluster='tie_breaker = "alpha"', ask_every_ms=ASK_MS
    ) as cluster:
        site = GrowingCluster(cluster, 2)
        (standby,) = site.standbys
        with site.served():
            assert "nothing was changed" in site.run(
                standby, f"node add {site.at('gamma')} --dry-run"
            )
            assert not cluster.status(standby)["membership"]["stored"]
            said = site.run(standby, f"node add {site.at('gamma')}")
            assert "gamma gets its vote when it runs" in said
            assert "gamma is joining" in site.run(standby, "status", 1)
            site.write("gamma", said)
            cluster.start("gamma")
            site.wait_voters("gamma", *cluster.names)
            site.wait(
                "gamma",
                "both peers report their files",
                lambda body: len(body["membership"]["file_differs"]) == 2,
            )
            shown = site.run("gamma", "status", 1)
            assert all(f"file of {name} has other members" in shown for name in ("alpha", "beta"))
            assert "is outdated on" not in shown
            restart(cluster, standby)
            site.wait_voters(standby, *cluster.names)
            assert site.correct(said, *cluster.names) == site.leader
            assert not any("member" in text for text in cluster.status(standby)["warnings"])
        cluster.kill(site.leader)
        site.wait("gamma", "the will arrives", lambda body: body["datagrams"]["wills"])


def test_three_nodes_grow_to_five_and_shrink_to_three_without_the_coordinator() -> None:
    """The new machines run before the command. A removed node can be added again as it runs."""
    with run_cluster(5, start=False, ask_every_ms=ASK_MS) as cluster:
        site = GrowingCluster(cluster, 3)
        with site.served():
            for name in ("delta", "epsilon"):
                cluster.start(name)
            for name in ("delta", "epsilon"):
                site.wait(name, "it waits", lambda body: not body["sitout_left_ms"])
            said = site.run("beta", f"node add {site.at('delta')} {site.at('epsilon')} --wait")
            assert "epsilon has joined and has its vote" in said
            assert "nothing to change" in site.run("beta", f"node add {site.at('delta')} --wait")
            assert site.correct(said, *cluster.names) == site.leader
            assert cluster.status("delta")["quorum"] == {"have": 5, "need": 3, "ok": True}
            assert "epsilon" in site.run("alpha", "history")
        with site.served():
            site.run("delta", "node remove delta epsilon")
            site.wait_outside("epsilon")
            for name in ("alpha", "beta"):
                site.wait_voters(name, *site.first)
            assert "nothing to change" in site.run("alpha", "node remove delta epsilon")
            site.run("beta", f"node add {site.at('delta')} {site.at('epsilon')} --wait")
            site.healthy(*cluster.names)
        gone, kept = site.standbys
        with site.served(moves=1):
            said = site.run(site.leader, f"node remove {site.leader} {gone}")
            site.correct(said, kept, "delta", "epsilon")
        assert cluster.status("delta")["quorum"] == {"have": 3, "need": 2, "ok": True}
        for name in (site.leader, gone):
            site.wait_outside(name)
            shown = site.run(name, "status", 2)
            assert f"{name} is not a member" in shown
            assert "quorumdog form" not in shown
        assert "run the command on a member" in site.run(gone, "node remove delta", 1)
        assert "nothing to change" in site.run(site.leader, f"node remove {site.leader} {gone}")


def test_two_nodes_get_a_witness_and_survive_the_loss_of_one() -> None:
    """Before, the other node alone had no quorum."""
    with run_cluster(3, start=False, ask_every_ms=ASK_MS) as cluster:
        site = GrowingCluster(cluster, 2)
        with site.served():
            words = f"node add {site.at('gamma')} --witness"
            site.write("gamma", site.run("alpha", f"{words} --dry-run"))
            cluster.start("gamma")
            site.wait("gamma", "it waits", lambda body: not body["sitout_left_ms"])
            site.correct(site.run("alpha", f"{words} --wait"), *cluster.names)
        cluster.cut(site.leader)
        assert [cluster.wait_coordinator(other_than=site.leader)] == site.standbys
        site.wait(site.leader, "no quorum", lambda body: not body["quorum"]["ok"])
        assert "this node has no quorum" in site.run(site.leader, "node remove gamma", 1)


def test_a_replaced_machine_is_refused_when_it_comes_back() -> None:
    """It was off during the change, and learns of it from the nodes that refuse it."""
    with run_cluster(4, start=False, ask_every_ms=ASK_MS) as cluster:
        site = GrowingCluster(cluster, 3)
        kept, lost = site.standbys
        with site.served():
            assert cluster.stop(lost) == 0
            said = site.run(kept, f"node replace {lost}={site.layout.addresses['delta']}")
            site.write("delta", said)
            cluster.start("delta", "--node", lost)
            site.wait_voters("delta", *site.first)
            site.correct(said, site.leader, kept, "delta")
            cluster.start(lost)
            site.wait_outside(lost)
            restart(cluster, lost)
            site.wait_outside(lost)
            assert site.healthy(site.leader, kept, "delta") == site.leader
        counts = [cluster.log(name).count("kind=not_a_member") for name in (site.leader, kept)]
        assert max(counts) == 1
        site.run(kept, f"switchover {lost} --wait")
        assert cluster.wait_coordinator() == "delta"


def test_accept_and_form_still_work_after_an_online_member_change() -> None:
    """And an acceptance does not take a later command back when a process starts again."""
    with run_cluster(3, start=False, ask_every_ms=ASK_MS) as cluster:
        site = GrowingCluster(cluster, 3)
        kept, gone = site.standbys
        assert "2 voters are an even number" in site.run(kept, f"node remove {gone}")
        site.wait_outside(gone)
        assert cluster.cluster.stop_all() == []
        for name in (kept, gone):
            assert f"{gone} is in the file, but not stored" in site.run(name, "accept")
            cluster.start(name)
        cluster.start(site.leader, "--accept-membership")
        site.healthy(*cluster.names)
        said = site.run(kept, f"node remove {gone}")
        site.wait_voters(site.leader, site.leader, kept)
        cluster.kill(site.leader)
        restart(cluster, kept)
        site.wait_voters(kept, site.leader, kept)
        site.wait_voters(site.leader, site.leader, kept)
        site.correct(said, site.leader, kept)
        assert cluster.stop(site.leader) == 0
        site.wait(kept, "alone", lambda body: not (body["quorum"]["ok"] or body["coordinator"]))
        site.run(kept, f"form --without {site.leader} --yes")
        assert cluster.wait_coordinator() == kept
        with site.served():
            cluster.start(site.leader)
            site.wait_voters(site.leader, kept)
            site.run(kept, f"node replace {site.at(site.leader)} --wait")
            assert site.healthy(site.leader, kept) == kept


@pytest.mark.postgresql
def test_an_added_node_becomes_the_primary_and_the_old_one_follows_it() -> None:
    """The keepers and guardians of the first nodes have never read its address in a file."""
    table = '[postgresql]\ndata = "{home}/pg"\nfailover = "auto"\n'
    with run_cluster(3, start=False, tables=table, ask_every_ms=ASK_MS) as cluster:
        databases = Databases(cluster)

        def wait_for_row(name: str, row: int) -> None:
            def is_there() -> bool:
                databases.ask(VIP, f"insert into rows select {row}")
                address = cluster.lab.places[name].address
                return databases.ask(address, "select max(n) from rows") == str(row)

            cluster.cluster.interrupt.wait(f"row {row} on {name}", is_there, PATIENCE_S)

        try:
            databases.create()
            site = GrowingCluster(cluster, 2)
            databases.ask(VIP, "create table rows (n int)")
            with site.served():
                cluster.start("gamma")
                site.run("beta", f"node add {site.at('gamma')} --wait")
                wait_for_row("gamma", 1)
            cluster.cluster.names = (*site.first, "gamma")
            wait_switchover_ready(cluster, "beta", "gamma", PATIENCE_S)
            site.run("beta", "switchover gamma --wait")
            assert databases.name_at(VIP) == "gamma"
            wait_for_row("alpha", 2)
            wait_for_row("beta", 3)
            # A standby can show a new row before its node reports that it follows the new primary.
            for name in site.first:
                wait_switchover_ready(cluster, "beta", name, PATIENCE_S)
            assert "stop PostgreSQL" in site.run("beta", "node remove gamma")
            assert databases.name_at(VIP) in site.first
            wait_for_row("alpha", 4)
            wait_for_row("beta", 5)
        finally:
            databases.fleet.end()
