"""A small world of three database servers that crash, are cut off and come back.

Two witnesses are always there, so one server is enough for a quorum. One seed is one scenario. A
server is its WAL: a list of rows, each with the timeline on which it was written.
"""

import random
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import NamedTuple

from watchdog.resources.postgresql.rules.choice import (
    Candidate,
    CandidateChoice,
    LastPrimary,
    choose,
)
from watchdog.resources.postgresql.rules.server import PrimaryRecord
from watchdog.resources.postgresql.rules.synchronous import SynchronousStandbys

NAMES = ("a", "b", "c")
SYSTEM = 7
STEPS = 60
Row = tuple[int, int]
Chooser = Callable[[str, list[Candidate], LastPrimary], CandidateChoice]


def product(_: str, answers: list[Candidate], last: LastPrimary) -> CandidateChoice:
    """What the keeper does; the winner of the election has no advantage."""
    return choose(answers, last, NAMES)


@dataclass
class Server:
    """The server and the keeper of one node."""

    name: str
    wal: list[Row] = field(default_factory=list)
    timeline: int = 1
    is_up: bool = True
    upstream: str | None = "a"
    """From which node it receives; None: from none."""


class World:
    """Three servers, one primary, and one client that counts what was confirmed."""

    def __init__(self, seed: int, synchronous: SynchronousStandbys, chooser: Chooser) -> None:
        self.rng = random.Random(seed)
        self.synchronous = synchronous
        self.chooser = chooser
        self.record = PrimaryRecord(1, SYSTEM, 1, "a")
        """The newest primary record, which the witnesses store."""
        self.servers = {name: Server(name) for name in NAMES}
        self.primary: str | None = "a"
        """The node that holds the VIP."""
        self.apart: str | None = None
        """A node that no other one can reach."""
        self.confirmed: list[Row] = []
        self.begun_with: list[Row] = []
        """What the last server that was promoted had then."""
        self.rows = 0

    def group(self) -> list[Server]:
        """The servers that reach each other."""
        return [s for s in self.servers.values() if s.is_up and s.name != self.apart]

    def followers(self) -> list[Server]:
        """The standbys that receive from the present primary."""
        if self.primary in (None, self.apart):
            return []
        return [s for s in self.group() if s.upstream == self.primary != s.name]

    def write(self) -> None:
        """The client writes one row, and may get a confirmation."""
        if self.primary is None:
            return
        primary = self.servers[self.primary]
        self.rows += 1
        row = (primary.timeline, self.rows)
        primary.wal.append(row)
        receivers = [s for s in self.followers() if self.rng.random() < 0.6]
        for standby in receivers:
            standby.wal[:], standby.timeline = primary.wal, primary.timeline
        if len(receivers) >= self.synchronous.need:
            self.confirmed.append(row)

    def crash(self) -> None:
        """One server stops, or restarts with the data on its disk."""
        server = self.servers[self.rng.choice(NAMES)]
        server.is_up = not server.is_up
        if server.name == self.primary:
            self.primary = None

    def cut(self) -> None:
        """One node is cut off, or all reach each other again. A primary alone loses its lease."""
        self.apart = None if self.apart else self.rng.choice(NAMES)
        if self.apart == self.primary:
            self.primary = None

    def rejoin(self) -> None:
        """A server that is not the primary is copied from it."""
        if self.primary in (None, self.apart):
            return
        primary = self.servers[self.primary]
        for server in self.group():
            if server is not primary and self.rng.random() < 0.5:
                server.wal, server.timeline = list(primary.wal), primary.timeline
                server.upstream = primary.name

    def fail_over(self) -> str | None:
        """A quorum elects a coordinator, which chooses. Returns what was lost."""
        group = self.group()
        if self.primary is not None or not group:
            return None
        for server in group:
            server.upstream = None
        winner = self.rng.choice(group).name
        answers = [Candidate(s.name, SYSTEM, s.timeline, len(s.wal)) for s in group]
        choice = self.chooser(winner, answers, LastPrimary(self.record, self.synchronous))
        if choice.node is None:
            return None
        return self.promote(self.servers[choice.node], group)

    def promote(self, server: Server, group: list[Server]) -> str | None:
        """Make the server the primary, and let all reachable nodes record that."""
        is_new = server.name != self.record.node
        if is_new:
            server.timeline = self.record.timeline + 1
            self.record = PrimaryRecord(1, SYSTEM, server.timeline, server.name)
        self.primary = server.name
        for other in group:
            if other.wal == server.wal[: len(other.wal)]:
                other.upstream = server.name  # on the new timeline once it has received some of it
        if self.begun_with != server.wal[: len(self.begun_with)]:
            return f"{server.name} has not what the last timeline began with"
        if is_new:
            self.begun_with = list(server.wal)
        lost = set(self.confirmed) - set(server.wal)
        if self.synchronous.need and lost:
            return f"{server.name} lacks {len(lost)} confirmed rows"
        return None


class Outcome(NamedTuple):
    """The outcome of a scenario."""

    broken: str
    """The first broken promise; "" if all were kept."""
    takeovers: int = 0
    """How often another server was promoted."""


def play(seed: int, synchronous: SynchronousStandbys, chooser: Chooser = product) -> Outcome:
    """Run one random scenario."""
    world = World(seed, synchronous, chooser)
    moves = [world.write] * 6 + [world.crash, world.cut, world.rejoin]
    for _ in range(STEPS):
        world.rng.choice(moves)()
        if broken := world.fail_over():
            return Outcome(broken)
    return Outcome("", world.record.timeline - 1)
