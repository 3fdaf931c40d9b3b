"""Random fault scenarios for keepers that run the real rules, with a client that writes.

A seed is a scenario. The WAL of a server is a list of rows; the end of a shutdown is a row, too.
Faults also come between two steps of the keepers. A machine that comes back has its server down, or
running as it was, as if the system had started it.
"""

import random
from typing import NamedTuple

from tests.unit.watchdog.resources.postgresql.rules.cluster import Cluster, Node
from watchdog.resources.postgresql.rules.server import ServerRole
from watchdog.resources.postgresql.rules.synchronous import SynchronousStandbys

STEPS = 40


class Outcome(NamedTuple):
    """The outcome of a scenario."""

    broken: str
    """The first broken promise; "" if all were kept."""
    takeovers: int
    """How often another node got the VIPs."""
    switchovers: int = 0
    """How many planned ones have moved them."""


class ClusterWithClient(Cluster):
    """The cluster, with the rows on its servers."""

    def __init__(self, synchronous: SynchronousStandbys, rng: random.Random) -> None:
        super().__init__(synchronous=synchronous)
        self.wal: dict[str, list[int]] = {name: [] for name in "abc"}
        self.rng = rng
        self.fault_rate = 0.0
        self.checkpoints = 0
        self.down_rate = 0.3
        """How often the server is down when its machine has started."""

    def put(self, node: Node, wal: list[int], **server: object) -> None:
        """Set the rows of a server."""
        self.wal[node.name] = list(wal)
        self.change(node.name, position=100 + len(wal), **server)

    def is_connected(self, node: Node) -> bool:
        """Some connections break a moment earlier."""
        return super().is_connected(node) and self.rng.random() < 0.8

    def may_follow(self, node: Node, source: Node) -> bool:
        """Return True if one server's rows are a prefix of the other's."""
        mine, theirs = self.wal[node.name], self.wal[source.name]
        return theirs[: len(mine)] == mine

    def copy(self, upstream: str, node: Node) -> None:
        """Execute the action, and update the rows accordingly."""
        self.wal[node.name] = list(self.wal[upstream])
        super().copy(upstream, node)

    def _shut_down(self, node: Node, server):
        self.checkpoints -= 1
        self.wal[node.name].append(self.checkpoints)
        return super()._shut_down(node, server)

    def happens(self) -> None:
        """At most one fault, at any moment."""
        if self.rng.random() < self.fault_rate:
            self.fault_rate = 0.0
            self.rng.choice((self.kill_server, self.restart_keeper, self.break_or_mend))()

    # --- faults

    def break_or_mend(self) -> None:
        """A machine is lost, or comes back."""
        node = self.nodes[self.rng.choice("abcw")]
        if node.is_up:
            self.lose(node.name)
            return
        if node.server is not None and self.rng.random() < self.down_rate:
            node.server = node.server._replace(role=ServerRole.ABSENT, is_shut_down=False)
        self.bring_back(node.name)

    def kill_server(self) -> None:
        """The processes of a server are killed."""
        name = self.rng.choice("abc")
        if self.nodes[name].is_up:
            self.crash(name)

    def restart_keeper(self) -> None:
        """A keeper dies, and the next one has only what is on the disk."""
        node = self.rng.choice(list(self.nodes.values()))
        if node.is_up:
            node.start()


class FaultInjector:
    """The cluster, and the rows that the client has seen confirmed."""

    def __init__(self, seed: int, synchronous: SynchronousStandbys) -> None:
        self.rng = random.Random(seed)
        self.synchronous = synchronous
        self.cluster = ClusterWithClient(synchronous, self.rng)
        self.confirmed: set[int] = set()
        self.rows = 0
        self.timeline = 1
        """The newest one on which the client has written."""
        self.begun_with: list[int] = []
        """The rows at the start."""
        self.planned: tuple[str, list[int]] | None = None
        """The VIP holder and its rows when the operator requested a switchover."""
        self.switchovers = 0

    def write(self) -> None:
        """The client writes a row through the VIP."""
        cluster, holder = self.cluster, self.cluster.holder
        if holder is None:
            return
        primary = cluster.nodes[holder]
        if primary.server is None or primary.server.role is not ServerRole.PRIMARY:
            return
        self.rows += 1
        cluster.put(primary, [*cluster.wal[holder], self.rows])
        number = 0
        for node in cluster.reachable:
            is_following = node.upstream == holder and node.server is not None
            if not is_following or node.server.role is not ServerRole.STANDBY:
                continue
            if cluster.may_follow(node, primary) and self.rng.random() < 0.6:
                cluster.put(node, cluster.wal[holder], timeline=primary.server.timeline)
                number += 1
        if number >= self.synchronous.need:
            self.confirmed.add(self.rows)

    def copy(self) -> None:
        """An operator makes a standby of a server that is out."""
        cluster, name = self.cluster, self.rng.choice("abc")
        holder, node = cluster.holder, cluster.nodes[name]
        if holder is None or name == holder or not node.is_up:
            return
        source = cluster.nodes[holder].server
        if source is None or source.role is not ServerRole.PRIMARY:
            return
        cluster.put(
            node,
            cluster.wal[holder],
            role=ServerRole.STANDBY,
            timeline=source.timeline,
            is_shut_down=False,
        )
        node.upstream, node.is_stalled = holder, False

    def restart_as_standby(self) -> None:
        """An operator restarts the primary with `standby.signal`."""
        if self.cluster.holder is not None:
            self.cluster.change(self.cluster.holder, role=ServerRole.STANDBY, is_shut_down=False)

    def switch_over(self) -> None:
        """An operator names another coordinator or none, or stops the daemon. Faults may follow."""
        cluster = self.cluster
        if cluster.holder is None:
            return
        others = [name for name in "abc" if name != cluster.holder]
        cluster.switch_over(self.rng.choice(["", *others]), must=self.rng.random() < 0.2)
        cluster.fault_rate = self.rng.choice((0.0, 0.0, 0.1, 0.3))
        if not cluster.fault_rate:
            self.planned = cluster.holder, list(cluster.wal[cluster.holder])

    def outage(self) -> None:
        """All machines lose power, and start one after the other."""
        cluster = self.cluster
        cluster.lose(*[node.name for node in cluster.reachable])
        for name in self.rng.sample("abcw", 4):
            node = cluster.nodes[name]
            if node.server is not None:
                node.server = node.server._replace(role=ServerRole.ABSENT, is_shut_down=False)
            cluster.bring_back(name)
            if self.rng.random() < 0.3:
                cluster.settle()

    def broken(self) -> str:
        """What the client finds behind the VIP."""
        cluster = self.cluster
        holder = cluster.settle()
        cluster.fault_rate = 0.0
        planned, self.planned = self.planned, None
        if holder is None:
            return ""
        server = cluster.nodes[holder].server
        if server is None or server.role is not ServerRole.PRIMARY:
            return f"the VIP leads to {holder}, which takes no writes"
        wal = cluster.wal[holder]
        if server.timeline < self.timeline or self.begun_with != wal[: len(self.begun_with)]:
            return f"{holder} has old data"
        if server.timeline > self.timeline:
            self.timeline, self.begun_with = server.timeline, list(wal)
        lost = self.confirmed - set(wal)
        if self.synchronous.need and lost:
            return f"{holder} lacks {len(lost)} confirmed rows"
        if planned is not None:
            before, rows = planned
            self.switchovers += before != holder
            if rows != wal[: len(rows)]:
                return f"a planned switchover from {before} to {holder} has lost rows"
        return ""


def run_story(seed: int, synchronous: SynchronousStandbys, *, only_losses: bool = False) -> Outcome:
    """Run one scenario. With `only_losses`, lost machines return with their servers running."""
    injector = FaultInjector(seed, synchronous)
    cluster = injector.cluster
    moves = [injector.write] * 9 + [cluster.break_or_mend] * 4 + [injector.copy] * 2
    moves.append(injector.restart_as_standby)
    cluster.down_rate = 0.0 if only_losses else 0.3
    if not only_losses:
        moves += [injector.switch_over] * 3 + [cluster.kill_server] * 2
        moves += [cluster.restart_keeper, injector.outage]
    for _ in range(STEPS):
        if broken := injector.broken():
            return Outcome(broken, 0)
        injector.rng.choice(moves)()
    return Outcome("", len(set(cluster.holders)) - 1, injector.switchovers)
