"""The order of the faults, computed from one seed. Pure.

Each fault that applies to the cluster occurs `floor` times, in a random order. If more are
requested, the others are pairs: two faults at the same time, on different nodes.
"""

import random
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from tests.nemesis.faults import FAULTS, SERVER_DISKS, SERVER_VOLUMES, SERVERS, Fault

KINDS: Final = ("plain", "hooks", "disk", "clock", "links")
SHORT: Final = (
    "kill-node@leader",
    "stop-node@leader",
    "cut-from-peers@leader",
    "one-way-out@leader",
    "silent-cut@leader",
    "bridge@leader",
    "kill-lifecheck@leader",
    "frozen-everything@leader",
)
"""The faults of the short run."""
SHORT_SERVERS: Final = (
    "kill-server@leader",
    "silent-cut@leader",
    "kill-backend@leader",
    "switchover@leader",
)
"""Those of the short run with PostgreSQL."""
SHORT_POOLER: Final = (
    "switchover@leader",
    "kill-pgbouncer@leader",
    "stop-guardian-and-sentinel@leader",
    "kill-runner@leader",
)
SHORT_PRODUCTION: Final = ("restart-with-backlog@leader", "blocked-switchover@leader")
PAIR_MOVES: Final = (0, 4)
PAIR_RECOVERY_S: Final = 40.0


class PlanError(Exception):
    """The requested run is impossible. The text says why."""


@dataclass(frozen=True, slots=True)
class Step:
    """One injection: one fault, or two at the same time. `seed` decides the victims."""

    faults: tuple[Fault, ...]
    seed: int

    @property
    def name(self) -> str:
        """The name that is printed."""
        return " + ".join(fault.name for fault in self.faults)

    @property
    def kind(self) -> str:
        """Return the kind of cluster that this step needs."""
        return self.faults[0].kind

    @property
    def moves(self) -> tuple[int, int]:
        """The minimum and maximum number of VIP moves."""
        return self.faults[0].moves if len(self.faults) == 1 else PAIR_MOVES

    @property
    def hold_s(self) -> float:
        """The duration of the step."""
        return max(fault.hold_s for fault in self.faults)

    @property
    def recovery_s(self) -> float:
        """After this time the cluster must be healthy again."""
        longest = max(fault.recovery_s for fault in self.faults)
        return longest if len(self.faults) == 1 else max(longest, PAIR_RECOVERY_S)


def steps(
    nodes: str,
    seed: int,
    count: int | None,
    only: Sequence[str],
    faults: Sequence[Fault] = FAULTS,
) -> list[Step]:
    """Return the steps of a run, grouped by the kind of cluster they need. Raises PlanError."""
    dice = random.Random(seed)
    if only:
        names = [name for name in only for _ in range(count or 1)]
        found = [step(name, dice.getrandbits(32), faults) for name in names]
    else:
        found = _all(nodes, dice, count, faults)
    if wrong := [s.name for s in found for f in s.faults if nodes not in f.nodes]:
        raise PlanError(f"{', '.join(wrong)}: not with --nodes {nodes}")
    kinds = (*KINDS, SERVERS, SERVER_DISKS, SERVER_VOLUMES)
    return sorted(found, key=lambda one: kinds.index(one.kind))


def step(name: str, seed: int, faults: Sequence[Fault] = FAULTS) -> Step:
    """The step with this printed name."""
    names, by_name = name.split(" + "), {fault.name: fault for fault in faults}
    if unknown := [one for one in names if one not in by_name]:
        raise PlanError(f"unknown fault {unknown[0]!r}; there are {', '.join(by_name)}")
    return Step(tuple(by_name[one] for one in names), seed)


def _all(nodes: str, dice: random.Random, count: int | None, faults: Sequence[Fault]) -> list[Step]:
    fitting = [fault for fault in faults if nodes in fault.nodes for _ in range(fault.floor)]
    count = len(fitting) if count is None else count
    if count < len(fitting):
        raise PlanError(f"{count} faults are fewer than the floor, {len(fitting)} (or use --only)")
    found = [Step((fault,), dice.getrandbits(32)) for fault in fitting]
    found += [_pair(nodes, dice, faults) for _ in range(count - len(fitting))]
    dice.shuffle(found)
    return found


def _pair(nodes: str, dice: random.Random, faults: Sequence[Fault]) -> Step:
    able = [fault for fault in faults if fault.pairs]
    followers = [fault for fault in able if fault.strikes == "follower"]
    if nodes == "2w":  # only one follower has a server
        able = [fault for fault in able if fault.kind != SERVERS or fault not in followers]
    first = dice.choices(able)[0]
    second = dice.choices(followers)[0]
    return Step((first, second), dice.getrandbits(32))


def below_floor(nodes: str, injected: Sequence[str], faults: Sequence[Fault] = FAULTS) -> list[str]:
    """Faults of a full run that were injected too seldom, with their number."""
    return [
        f"{fault.name}: {injected.count(fault.name)} of {fault.floor}"
        for fault in faults
        if nodes in fault.nodes and injected.count(fault.name) < fault.floor
    ]
