"""What a liveness seed stands for: the workload, the cluster, and the random faults before."""

from dataclasses import replace
from random import Random
from typing import Final

from tests.simulation.liveness.pairs import PairLivenessWorld
from tests.simulation.liveness.postgresql import PostgresLivenessWorld
from tests.simulation.liveness.replicated import ReplicatedLivenessWorld, ReplicatedPairWorld
from tests.simulation.liveness.services import PlainServiceWorld
from tests.simulation.liveness.world import LivenessWorld
from tests.simulation.mix import MEMBERS, STOP_ALL, Mix, draw
from tests.simulation.pairs.mix import MODES, OPERATOR, draw_pair
from tests.simulation.postgresql.mix import draw_cluster
from tests.simulation.services.faults import DAMAGE_FAULTS, RACK_OUTAGE
from tests.simulation.services.mix import draw_builtin
from watchdog.timing.instant import SECOND

FIRST_LIVENESS_SEED: Final = 3_000_000_000
WORKLOADS: Final = ("election", "services", "postgresql")
FIRST_REPLICATED_SEED: Final = 4_000_000_000
REPLICATED: Final = "replicated"
"""This workload needs much more CPU time, and has its own seeds."""
OCF_SHARE: Final = 0.2
PAIR_SHARE: Final = 0.2
"""Of the seeds without a workload."""
OMITTED: Final = (
    # A node with lost state, or with another configuration, is not part of a healthy quorum.
    *("state lost", "old copy of state", "state corrupt", "majority wiped", "witness wiped"),
    *("membership edit", MEMBERS, "timing rolled, growing", "timing rolled, shrinking"),
    # The operator has asked for the wait.
    *("drain", "pause", "planned restart", STOP_ALL),
    # Without clients, nothing shows whether they would be served.
    *("clients idle", "no clients"),
    # Only an operator ends these.
    *("service command", "state files lost", "apply error", OPERATOR, *DAMAGE_FAULTS),
)


def workload_of(seed: int) -> str:
    if seed >= FIRST_REPLICATED_SEED:
        return REPLICATED
    return WORKLOADS[(seed - FIRST_LIVENESS_SEED) % len(WORKLOADS)]


def draw_world(
    seed: int, *, profile: str | None = None, topology: str | None = None
) -> LivenessWorld:
    """Draw the world of `seed`. Given values replace the drawn ones."""
    rng = Random(f"liveness/{seed}")
    if workload_of(seed) == REPLICATED:
        return _draw_replicated(seed, rng, profile, topology)
    drawn = rng.choice(("default", "default-H", "wan")), rng.choice(("3", "3", "2w", "2w", "5"))
    if workload_of(seed) == "election":
        if topology is None and Random(f"liveness/pair/{seed}").random() < PAIR_SHARE:
            # After random faults, a node alone may rightly need its peer or an operator.
            mix = draw_pair(seed, profile=profile, mode=rng.choice(("fence", "gateway")))
            return PairLivenessWorld(replace(mix, kinds=(), has_keeper=False))
        mix = draw(seed, profile=profile, topology=topology)
        return LivenessWorld(replace(_with_short_round(mix, rng), has_keeper=False))
    profile, topology = profile or drawn[0], topology or drawn[1]
    if workload_of(seed) == "services":
        mix = draw(seed, profile=profile, topology=topology)
        return PlainServiceWorld(replace(_with_short_round(mix, rng), has_keeper=True))
    mix, database = draw_cluster(seed, profile=profile, topology=topology)
    return PostgresLivenessWorld(_with_short_round(mix, rng), database)


def _draw_replicated(
    seed: int, rng: Random, profile: str | None, topology: str | None
) -> LivenessWorld:
    mix, engine, _ = draw_builtin(seed, profile=profile, topology=topology)
    if rng.random() < OCF_SHARE:
        engine = engine._replace(builtin_on=())
    mix = _with_short_round(replace(mix, kinds=(*mix.kinds, *[RACK_OUTAGE] * 2)), rng)
    if mix.two_node:
        return ReplicatedPairWorld(replace(mix, two_node=rng.choice(MODES)), engine)
    return ReplicatedLivenessWorld(mix, engine)


def _with_short_round(mix: Mix, rng: Random) -> Mix:
    """Half of the seeds have no random faults, and therefore a much lower bound."""
    kinds = tuple(kind for kind in mix.kinds if kind not in OMITTED)
    phase_ns = rng.randrange(SECOND, 20 * SECOND)
    return replace(mix, kinds=kinds if rng.random() < 0.5 else (), phase_ns=phase_ns)
