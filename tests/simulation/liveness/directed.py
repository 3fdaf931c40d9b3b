"""Liveness worlds with chosen faults."""

from dataclasses import replace

from tests.simulation.liveness.postgresql import PostgresLivenessWorld
from tests.simulation.liveness.replicated import ReplicatedLivenessWorld, ReplicatedPairWorld
from tests.simulation.liveness.services import PlainServiceWorld
from tests.simulation.liveness.world import LivenessWorld
from tests.simulation.mix import draw
from tests.simulation.postgresql.mix import DatabaseConfig
from tests.simulation.services.mix import Engine, draw_service


def replicated_cluster(engine: Engine, topology: str = "2w") -> ReplicatedLivenessWorld:
    """Return a cluster that has settled. Close it after use."""
    mix, _, _ = draw_service(0, profile="wan", topology=topology)
    world_class = ReplicatedPairWorld if mix.two_node else ReplicatedLivenessWorld
    world = world_class(replace(mix, kinds=(), failback=False), engine)
    world.start_cluster()
    return world


def with_faulty_coordinator(
    workload: str, *kinds: str, topology: str = "3", **settings: object
) -> LivenessWorld:
    """Return three nodes whose coordinator has just got the faults `kinds`. Close it after use."""
    mix = draw(0, profile="default", topology=topology)
    mix = replace(mix, kinds=(), on_loss_release=False, has_keeper=workload != "election")
    if workload == "postgresql":
        falls_back = topology == "2w"
        database = DatabaseConfig(hung_ms=10_000, falls_back=falls_back, **settings)
        world: LivenessWorld = PostgresLivenessWorld(mix, database)
    else:
        world = PlainServiceWorld(mix) if workload == "services" else LivenessWorld(mix)
    world.start_cluster()
    coordinator = world.holder
    world.keep_healthy([machine for machine in world.machines if machine is not coordinator])
    for kind in kinds:
        world.break_permanently(coordinator, kind)
    return world
