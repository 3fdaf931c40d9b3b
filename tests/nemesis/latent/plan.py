"""The trials of a run, computed from one seed. Pure.

Every kind of fault is drawn once before any is repeated. Where the number of trials is given, some
of them get a second fault on the other node.
"""

import random
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from tests.nemesis.latent.fault import NODES_OF, Feature, LatentFault, lasting
from tests.nemesis.latent.machine_faults import MACHINE_FAULTS, RECOVERED
from tests.nemesis.latent.network_faults import NETWORK_FAULTS
from tests.nemesis.latent.operator_faults import COMMANDS, FILE_FAULTS
from tests.nemesis.latent.workload_faults import WORKLOAD_FAULTS
from tests.nemesis.plan import PlanError

NONE: Final = LatentFault("none", lasting(lambda _: None), ("standby", "one"), is_harmless=True)
LATENT_FAULTS: Final = (
    NONE,
    *RECOVERED,
    *COMMANDS,
    *FILE_FAULTS,
    *WORKLOAD_FAULTS,
    *NETWORK_FAULTS,
    *MACHINE_FAULTS,
)
"""In the order of injection: those that need a working cluster come first."""
BY_NAME: Final = {fault.name: fault for fault in LATENT_FAULTS}
SECOND_TARGET: Final = {"standby": "witness", "witness": "standby", "one": "other"}
PAIR_SHARE: Final = 0.3


@dataclass(frozen=True, slots=True)
class Trial:
    """The faults for one cluster, each with its target."""

    faults: tuple[tuple[LatentFault, str], ...]

    @property
    def name(self) -> str:
        return " + ".join(f"{fault.name}@{target}" for fault, target in self.faults)

    @property
    def nodes(self) -> str:
        return NODES_OF[self.faults[0][1]]

    @property
    def features(self) -> set[Feature]:
        return {feature for fault, _ in self.faults for feature in fault.needs}

    @property
    def is_harmless(self) -> bool:
        return all(fault.is_harmless for fault, _ in self.faults)

    @property
    def is_transient(self) -> bool:
        return any(fault.is_transient for fault, _ in self.faults)

    @property
    def delay_s(self) -> float:
        return sum(fault.delay_s for fault, _ in self.faults)


def trials(seed: int, count: int | None, only: Sequence[str]) -> list[Trial]:
    """Return the trials of a run. Raises PlanError."""
    if only:
        return [named(name) for name in only for _ in range(count or 1)]
    dice, found, deck = random.Random(seed), [], []
    for _ in range(len(LATENT_FAULTS) if count is None else count):
        deck = deck or dice.sample(LATENT_FAULTS, len(LATENT_FAULTS))
        fault = deck.pop()
        first = fault, dice.choice(fault.targets)
        pairs = _pairs(*first) if count is not None and dice.random() < PAIR_SHARE else []
        found.append(dice.choice(pairs) if pairs else Trial((first,)))
    return found


def named(name: str) -> Trial:
    """Return the trial with this printed name. Raises PlanError."""
    faults = []
    for part in name.split(" + "):
        kind, _, target = part.partition("@")
        if kind not in BY_NAME:
            raise PlanError(f"unknown latent fault {kind!r}; there are {', '.join(BY_NAME)}")
        if not _accepts(BY_NAME[kind], target):
            raise PlanError(f"{kind} needs one of @{', @'.join(BY_NAME[kind].targets)}")
        faults.append((BY_NAME[kind], target))
    if len({NODES_OF[target] for _, target in faults}) > 1:
        raise PlanError(f"{name}: these targets are not in the same kind of cluster")
    return _ordered(faults)


def _accepts(fault: LatentFault, target: str) -> bool:
    return ("one" if target == "other" else target) in fault.targets


def _ordered(faults: Sequence[tuple[LatentFault, str]]) -> Trial:
    return Trial(tuple(sorted(faults, key=lambda one: LATENT_FAULTS.index(one[0]))))


def _pairs(fault: LatentFault, target: str) -> list[Trial]:
    """Return all trials that combine this fault with one on the other node."""
    if not fault.pairs or target not in SECOND_TARGET:
        return []
    found = [
        _ordered([(fault, target), (second, SECOND_TARGET[target])])
        for second in LATENT_FAULTS
        if second.pairs and _accepts(second, SECOND_TARGET[target])
    ]
    # The servers replicate over the interface of the VIPs, at the addresses of the members.
    return [t for t in found if not {Feature.POSTGRESQL, Feature.PRIVATE_NETWORK} <= t.features]
