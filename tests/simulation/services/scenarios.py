"""Directed scenarios. Each ends with a healing, after which the service must return."""

import zlib
from collections.abc import Callable
from contextlib import ExitStack, closing
from dataclasses import replace
from functools import partial
from typing import Final, NamedTuple

from tests.simulation.checkpoints import Checkpoints
from tests.simulation.context import Violation
from tests.simulation.services import faults
from tests.simulation.services.checker import BEST_REPLICA, NOTICE_NS
from tests.simulation.services.mix import Engine, draw_service
from tests.simulation.services.server import Server
from tests.simulation.services.world import ServiceWorld
from watchdog.core.events import Command
from watchdog.core.maintenance import PAUSE
from watchdog.resources.services.rules import payload
from watchdog.timing.instant import MS, SECOND

FAILS_OVER: Final = "a complete replica replaces a lost primary"
AWAITS_UNREAD: Final = "a replica of unknown lag is not promoted"
KEEPS_SERVING: Final = "a primary that passes its monitor is not stopped"
TAKEOVER_NS: Final = 15 * SECOND
"""Enough for an election and a promotion."""


def _roles(world: ServiceWorld) -> list[Server]:
    """Let the cluster settle. Return the primary, then the replicas."""
    assert world.primary, "the scenario must start formed"
    world.advance(2 * SECOND)
    return sorted(world.servers, key=lambda server: not server.is_primary)


def _allow_takeover(world: ServiceWorld) -> bool:
    return world.wait_until(lambda: world.primary, TAKEOVER_NS)


def primary_lost(world: ServiceWorld) -> None:
    """Of two replicas, the one that the election prefers lags."""
    primary, preferred, *others = _roles(world)
    world.take_backups()
    preferred.is_link_slow = bool(others)
    world.advance(2 * SECOND)
    primary.machine.lose_power()
    if not _allow_takeover(world):
        raise Violation(FAILS_OVER, world.describe())


def switchover_while_promoting(world: ServiceWorld) -> None:
    """A stop would make the best replica rank behind the one that lags."""
    primary, lagging, best = _roles(world)
    world.take_backups()
    lagging.is_link_slow, best.slowness_s = True, 3.0
    world.advance(3 * SECOND)
    primary.machine.lose_power()
    world.wait_until(lambda: best.machine.kernel.held_epoch, TAKEOVER_NS)
    last = best.process.received[-1]
    world.advance(SECOND)
    best.machine.command(Command.SWITCHOVER)
    world.advance(2 * TAKEOVER_NS)
    if not (world.primary and last.is_in(world.primary.data.written)):
        raise Violation(BEST_REPLICA, world.describe())


def better_data_in_a_pause(world: ServiceWorld) -> None:
    """The new coordinator has the VIP, but no primary yet, when it learns of a better replica."""
    primary, lagging, best = _roles(world)
    world.take_backups()
    primary.machine.plan_work(PAUSE, None, 3 * TAKEOVER_NS // MS)
    lagging.is_link_slow = True
    world.advance(2 * SECOND)
    best.ignores_queries = True
    primary.machine.lose_power()
    assert world.wait_until(lambda: lagging.machine.kernel.has_vip, TAKEOVER_NS), world.describe()
    best.ignores_queries = False
    if not world.wait_until(lambda: best.is_primary, TAKEOVER_NS):
        raise Violation(FAILS_OVER, world.describe())


def crash_in_a_pause(world: ServiceWorld) -> None:
    primary, replica = _roles(world)
    primary.machine.plan_work(PAUSE, None, 2 * TAKEOVER_NS // MS)
    world.advance(SECOND)
    primary.kill()
    assert not _allow_takeover(world), world.describe()
    if not world.wait_until(lambda: replica.is_primary, 2 * TAKEOVER_NS):
        raise Violation(FAILS_OVER, world.describe())


def replica_restarts(world: ServiceWorld) -> None:
    """The record lists both replicas, but the preferred one has lost its unsaved writes."""
    primary, restarted, best = _roles(world)
    saved = restarted.data.written
    world.take_backups()
    primary.machine.lose_power()
    restarted.kill()
    restarted.data.written = restarted.data.synced = saved
    if not world.wait_until(lambda: best.is_primary, 6 * TAKEOVER_NS):
        raise Violation(FAILS_OVER, world.describe())


def replica_cut_off(world: ServiceWorld) -> None:
    """Only the witness can tell the returning replica what it has missed."""
    primary, replica = _roles(world)
    world.network.isolate(replica.machine.index)
    world.advance(NOTICE_NS + 2 * SECOND)
    primary.machine.lose_power()
    world.network.heal()
    _allow_takeover(world)


def replica_elected_by_udp(world: ServiceWorld) -> None:
    """The last report that it has of the witness is from before it left the record."""
    primary, replica, *_ = _roles(world)
    world.network.without_tcp, replica.is_link_broken = replica.machine.index, True
    world.advance(NOTICE_NS + 5 * SECOND)
    primary.machine.kill_node()
    world.advance(3 * SECOND)
    primary.machine.lose_power()
    world.advance(10 * SECOND)
    world.network.heal()
    _allow_takeover(world)


def replica_just_back(world: ServiceWorld) -> None:
    """Its first report is from before it noticed that it must catch up."""
    primary, replica = _roles(world)
    world.network.isolate(replica.machine.index)
    replica.is_link_broken = True
    world.advance(NOTICE_NS + 2 * SECOND)
    world.network.heal()
    world.wait_until(lambda: len(primary.machine.node.node.election_view().others) > 1, TAKEOVER_NS)
    world.advance(SECOND)
    primary.machine.lose_power()
    _allow_takeover(world)


def link_broken(world: ServiceWorld) -> None:
    """The daemons stay in contact."""
    primary, replica = _roles(world)
    replica.is_link_broken = True
    world.advance(NOTICE_NS + 2 * SECOND)
    primary.machine.lose_power()
    if not _allow_takeover(world):
        world.advance(3 * TAKEOVER_NS)  # the agent gives up on the link


def link_slow(world: ServiceWorld) -> None:
    primary, replica = _roles(world)
    replica.is_link_slow = True
    world.advance(2 * NOTICE_NS)
    primary.machine.lose_power()
    _allow_takeover(world)


def link_broken_and_runner_hung(world: ServiceWorld) -> None:
    primary, replica = _roles(world)
    replica.is_link_broken = replica.machine.keeper.loop.is_frozen = True
    world.advance(NOTICE_NS + SECOND)
    primary.machine.lose_power()
    replica.machine.keeper.thaw()
    _allow_takeover(world)


def pair_takeover(alone_ns: int, world: ServiceWorld) -> None:
    primary, replica = _roles(world)
    world.network.isolate(replica.machine.index)
    world.advance(alone_ns)
    primary.machine.lose_power()
    world.network.heal()
    world.advance(world.slowest.promise_ns + SECOND)
    replica.machine.continue_without(primary.name)
    if not (_allow_takeover(world) or alone_ns):
        raise Violation(FAILS_OVER, world.describe())


def removal_not_stored(cause: str, world: ServiceWorld) -> None:
    """The witness renews the lease, while a fault keeps the record from it."""
    primary, replica = _roles(world)
    (runner,) = (x.keeper for x in world.machines if not x.has_services)
    if cause == "hung":
        runner.loop.is_frozen = True
    else:
        runner.stop()
    world.advance(3 * NOTICE_NS if cause == "long down" else 0)
    world.network.isolate(replica.machine.index)
    world.advance(2 * NOTICE_NS)
    primary.machine.lose_power()
    world.advance(world.slowest.promise_ns)
    world.network.heal()
    runner.thaw()
    runner.start()
    _allow_takeover(world)


def removal_forgotten(world: ServiceWorld) -> None:
    """The witness hears of the removal, cannot store it, and reboots."""
    primary, replica = _roles(world)
    (witness,) = (x for x in world.machines if not x.has_services)
    witness.disk.fails = True
    world.network.isolate(replica.machine.index)
    world.advance(2 * NOTICE_NS)
    for machine in (primary.machine, witness):
        machine.lose_power()
    witness.disk.fails = False
    witness.power_on()
    world.network.heal()
    world.wait_until(lambda: world.primary, 2 * TAKEOVER_NS)


def primary_unwatched(world: ServiceWorld, *, after_s: int = 0, resumes: bool = False) -> None:
    """The primary's runner hangs `after_s` after the replica has begun to fall behind."""
    primary, replica = _roles(world)
    replica.is_link_slow = True
    world.advance(after_s * SECOND)
    primary.machine.keeper.loop.is_frozen = True
    world.advance(2 * NOTICE_NS - after_s * SECOND)
    if resumes:
        primary.machine.keeper.thaw()
        world.advance(3 * SECOND)
    primary.machine.lose_power()
    if world.mix.two_node:
        world.advance(world.slowest.promise_ns + SECOND)
        replica.machine.continue_without(primary.name)
    _allow_takeover(world)


def runner_hangs_briefly(world: ServiceWorld) -> None:
    primary, _ = _roles(world)
    world.take_backups()
    primary.machine.keeper.loop.is_frozen = True
    world.advance(3 * SECOND)
    primary.machine.lose_power()
    if not _allow_takeover(world):
        raise Violation(FAILS_OVER, world.describe())


def primary_unread(cause: str, link_fault: str, world: ServiceWorld) -> None:
    """The primary serves its clients and passes its monitor, but reports no position."""
    primary, replica = _roles(world)
    setattr(primary, cause, True)
    if link_fault:
        setattr(replica, link_fault, True)
    world.advance(NOTICE_NS * 3 // 2)
    if world.primary is not primary:
        raise Violation(KEEPS_SERVING, world.describe())
    primary.machine.lose_power()
    if _allow_takeover(world):
        raise Violation(AWAITS_UNREAD, world.describe())


def primary_frozen(world: ServiceWorld) -> None:
    """It survives a short freeze. In a long one, the replica gives up on the link."""
    primary, replica = _roles(world)
    run = primary.process
    for run.is_frozen in (True, False):
        world.advance(NOTICE_NS)
    if primary.process is not run:
        raise Violation(KEEPS_SERVING, world.describe())
    primary.has_clients = False  # the checker would count the freeze as time to replicate
    world.advance(SECOND // 2)
    run.is_frozen = True
    world.advance(NOTICE_NS)
    replica.is_link_broken = True
    _, every_ms, timeout_ms = world.engine.plan.monitors[0]
    limit_ns = (every_ms + timeout_ms) * MS + TAKEOVER_NS - NOTICE_NS
    if not world.wait_until(lambda: replica.is_primary, limit_ns):
        raise Violation(FAILS_OVER, world.describe())


def node_of_replica_frozen(world: ServiceWorld) -> None:
    """Its runner keeps a view with the primary in it, and the witness keeps no record."""
    primary, replica = _roles(world)
    (runner,) = (x.keeper for x in world.machines if not x.has_services)
    runner.stop()
    world.advance(3 * NOTICE_NS)
    replica.is_link_broken = True
    replica.machine.node.freeze(2 * NOTICE_NS)
    world.network.isolate(replica.machine.index)
    world.advance(2 * NOTICE_NS - SECOND)
    primary.machine.lose_power()
    world.network.heal()
    _allow_takeover(world)


def switchover_after_apply_error(world: ServiceWorld) -> None:
    primary, replica = _roles(world)
    world.take_backups()
    replica.is_apply_broken = replica.is_link_slow = True
    world.advance(2 * SECOND)
    primary.machine.command(Command.SWITCHOVER)
    world.advance(TAKEOVER_NS)


def primary_damaged(how: faults.Damage, world: ServiceWorld) -> None:
    primary, *_ = _roles(world)
    world.take_backups()
    for machine in world.machines:
        machine.lose_power()
    faults.damage(world, primary, how)


def successor_damaged(world: ServiceWorld) -> None:
    """A quorum has stored a promotion, and nobody can tell that it never took place."""
    primary, successor = _roles(world)
    world.take_backups()
    successor.slowness_s = 8.0
    primary.machine.lose_power()
    assert world.wait_until(lambda: world.is_claimed_for(successor), 2 * TAKEOVER_NS)
    world.advance(SECOND)
    assert not successor.is_primary
    for machine in world.machines:
        machine.lose_power()
    faults.damage(world, successor, faults.older_files)


def all_data_lost(world: ServiceWorld) -> None:
    """The operator promotes the same server again, at the position of its first promotion."""
    for server in _roles(world):
        server.machine.lose_power()
        faults.damage(world, server, faults.empty_directory)


def older_files_alone(world: ServiceWorld) -> None:
    """No replica answers, so there is nothing to compare the files with."""
    primary, replica = _roles(world)
    world.take_backups()
    replica.machine.lose_power()
    faults.damage(world, primary, faults.older_files)
    world.wait_until(lambda: world.primary, 3 * TAKEOVER_NS)


def older_files_rewritten(world: ServiceWorld) -> None:
    primary, _ = _roles(world)
    older_files_alone(world)
    primary.data.log_number += 1
    primary.kill()
    _allow_takeover(world)


def older_files_after_promotion(world: ServiceWorld) -> None:
    """The first stamp after a restart must already protect the files."""
    primary, replica = _roles(world)
    world.take_backups()
    for server in (replica, primary):
        server.kill()
    _allow_takeover(world)
    primary = world.primary
    stamp = primary.data.stamp
    world.wait_until(lambda: primary.data.stamp != stamp, TAKEOVER_NS)
    for machine in world.machines:
        machine.lose_power()
    faults.damage(world, primary, faults.older_files)


def older_files_again(world: ServiceWorld) -> None:
    """The first stamp after a new copy must protect the files, although the last one was blank."""
    primary, replica = _roles(world)
    world.take_backups()
    faults.cycle_power(world, replica.machine, TAKEOVER_NS)
    faults.damage(world, primary, faults.older_files)
    assert world.wait_until(lambda: not primary.data.stamp.serial, 3 * TAKEOVER_NS)
    assert world.wait_until(lambda: primary.data.stamp.serial, 3 * TAKEOVER_NS)
    replica.machine.lose_power()
    faults.cycle_power(world, primary.machine, SECOND)
    faults.damage(world, primary, faults.older_files)
    world.wait_until(lambda: world.primary, 3 * TAKEOVER_NS)


def machine_snapshot(world: ServiceWorld) -> None:
    """The primary returns with older data and a matching state file, and only the witness knows."""
    primary, replica = _roles(world)
    snapshot = primary.data.copy(), primary.machine.keeper.stored
    world.take_backups()
    for server in (replica, primary):
        server.machine.lose_power()
    primary.data, primary.machine.keeper.stored = snapshot
    world.damaged.add(primary)
    world.checker.heirs.discard(primary)
    primary.machine.power_on()
    world.wait_until(lambda: world.primary, 3 * TAKEOVER_NS)


def _store_stamp_generation(server: Server, generation: int) -> None:
    runner = server.machine.keeper
    stored = payload.read(zlib.decompress(runner.stored).decode())
    ranks = {name: x._replace(stamp_generation=generation) for name, x in stored.ranks.items()}
    runner.stored = zlib.compress(stored._replace(ranks=ranks).text.encode())


def snapshot_before_reinstallation(
    ahead: int, world: ServiceWorld, *, stamp_generation: int | None = None
) -> None:
    """The serial numbers of the stamp have restarted, and that of the snapshot is `ahead`.

    The stored `stamp_generation` is 0 after version 0.5.0. It is that of an old machine image
    until the first stamp after the image has been brought up to date.
    """
    server, other = _roles(world)
    snapshot = server.data.copy()
    world.take_backups()
    server.machine.lose_power()
    assert world.wait_until(lambda: world.primary is other, TAKEOVER_NS)
    faults.damage(world, server, faults.reinstalled_machine)
    server.machine.power_on()
    world.expect_service()
    world.take_backups()
    other.machine.command(Command.SWITCHOVER)
    assert world.wait_until(lambda: world.primary is server, TAKEOVER_NS)
    world.take_backups()
    snapshot.stamp = snapshot.stamp._replace(serial=server.data.stamp.serial + ahead)
    world.backups[server] = snapshot
    for machine in (other.machine, server.machine):
        machine.lose_power()
    faults.damage(world, server, faults.restored_directory)
    if stamp_generation is not None:
        _store_stamp_generation(server, stamp_generation)
    server.machine.power_on()
    world.wait_until(lambda: world.primary, 3 * TAKEOVER_NS)


def voter_forgets(world: ServiceWorld) -> None:
    """The only other voter that knows of an outdated replica loses its state files."""
    primary, outdated, *_ = _roles(world)
    (voter,) = (x for x in world.machines if x.server not in (primary, outdated))
    outdated.machine.lose_power()
    voter.server.is_link_broken = True
    world.advance(NOTICE_NS + 6 * SECOND)
    faults.forget_state(world, voter)
    primary.machine.keeper.stop()  # its node process still lets the voter rejoin the election
    primary.kill()
    for machine in (voter, outdated.machine):
        machine.power_on()
    world.advance(TAKEOVER_NS)
    primary.machine.lose_power()
    world.wait_until(lambda: world.primary, 3 * TAKEOVER_NS)


def boot_in_order(order: tuple[int, ...], world: ServiceWorld) -> None:
    """A blackout follows the loss of one replica. In `order`, 0 is the primary, 1 that replica."""
    machines = [server.machine for server in _roles(world)]
    machines += [machine for machine in world.machines if machine not in machines]
    machines[1].lose_power()
    world.advance(NOTICE_NS + 2 * SECOND)
    for machine in machines:
        machine.lose_power()
    machines[order[0]].power_on()
    world.advance(6 * SECOND)  # it starts its server without a quorum
    machines[order[1]].power_on()
    world.wait_until(lambda: world.primary, 3 * TAKEOVER_NS)


class Scenario(NamedTuple):
    story: Callable[[ServiceWorld], object]
    topology: str = "2w"
    existing: tuple[int, ...] = ()
    starts_formed: bool = False
    """Whether the story begins once a write has reached all servers, instead of at their boot."""


_AFTER_FORMATION: Final = {
    "primary lost": Scenario(primary_lost),
    "one replica lags": Scenario(primary_lost, "3"),
    "switchover while promoting": Scenario(switchover_while_promoting, "3"),
    "successor damaged": Scenario(successor_damaged),
    "better data in a pause": Scenario(better_data_in_a_pause, "3"),
    "crash in a pause": Scenario(crash_in_a_pause),
    "replica restarts": Scenario(replica_restarts, "3"),
    "replica cut off": Scenario(replica_cut_off),
    "replica elected by UDP": Scenario(replica_elected_by_udp),
    "replica just back": Scenario(replica_just_back),
    "link broken": Scenario(link_broken),
    "link slow": Scenario(link_slow),
    "link broken and runner hung": Scenario(link_broken_and_runner_hung),
    "pair loses its primary": Scenario(partial(pair_takeover, 0), "2"),
    "pair was partitioned": Scenario(partial(pair_takeover, NOTICE_NS + SECOND), "2"),
    **{
        f"witness runner {cause}": Scenario(partial(removal_not_stored, cause))
        for cause in ("hung", "down", "long down")
    },
    "witness reboots without the removal": Scenario(removal_forgotten),
    "primary unwatched": Scenario(primary_unwatched),
    "primary unwatched before a removal": Scenario(partial(primary_unwatched, after_s=7)),
    "primary unwatched for a while": Scenario(partial(primary_unwatched, resumes=True)),
    "primary unwatched in a pair": Scenario(primary_unwatched, "2"),
    "primary unwatched briefly": Scenario(runner_hangs_briefly),
    **{
        f"primary {verb} queries, link {link}": Scenario(
            partial(primary_unread, f"{verb}_queries", fault)
        )
        for verb in ("refuses", "ignores")
        for link, fault in (("up", ""), ("broken", "is_link_broken"), ("silent", "is_link_silent"))
    },
    "primary frozen": Scenario(primary_frozen),
    "node of the replica frozen": Scenario(node_of_replica_frozen),
    "switchover after apply error": Scenario(switchover_after_apply_error),
    "older files after a promotion": Scenario(older_files_after_promotion),
    "older files without a replica": Scenario(older_files_alone),
    "older files again": Scenario(older_files_again),
    "older files rewritten": Scenario(older_files_rewritten),
    "all data lost": Scenario(all_data_lost),
    "machine snapshot": Scenario(machine_snapshot),
    "snapshot before a reinstallation": Scenario(partial(snapshot_before_reinstallation, 86_400)),
    "snapshot with the expected serial": Scenario(partial(snapshot_before_reinstallation, 0)),
    "snapshot during an upgrade": Scenario(
        partial(snapshot_before_reinstallation, 86_400, stamp_generation=0)
    ),
    "snapshot after an older image": Scenario(
        partial(snapshot_before_reinstallation, 86_400, stamp_generation=1)
    ),
    "witness forgets": Scenario(voter_forgets),
    "replica forgets": Scenario(voter_forgets, "3"),
    **{
        how.__name__.replace("_", " "): Scenario(partial(primary_damaged, how))
        for how in faults.DAMAGES
    },
}
SCENARIOS: Final = {
    **{name: one._replace(starts_formed=True) for name, one in _AFTER_FORMATION.items()},
    "one server has data": Scenario(_allow_takeover, existing=(0, 5)),
    "servers have different data": Scenario(_allow_takeover, existing=(3, 5)),
}


def run_scenario(
    scenario: Scenario, engine: Engine, seed: int = 0, checkpoints: Checkpoints | None = None
) -> None:
    """Raises Violation. The `checkpoints` must be those of `initial_world`."""

    def play_and_recover(world: ServiceWorld) -> None:
        scenario.story(world)
        world.heal()
        world.expect_service()

    arguments = seed, engine, scenario.topology, scenario.existing, scenario.starts_formed
    if checkpoints:
        checkpoints.run(arguments, play_and_recover)
    else:
        with closing(initial_world(*arguments)) as world:
            play_and_recover(world)


def initial_world(
    seed: int, engine: Engine, topology: str, existing: tuple[int, ...], is_formed: bool
) -> ServiceWorld:
    """Return the cluster with which a story begins. Close it after use."""
    mix, _, _ = draw_service(seed, profile="wan", topology=topology)
    mix = replace(mix, kinds=(), failback=False, wall_spread_ms=0)
    with ExitStack() as on_failure:
        world = on_failure.enter_context(closing(ServiceWorld(mix, engine, existing)))
        if is_formed:
            world.expect_service()
        on_failure.pop_all()
    return world
