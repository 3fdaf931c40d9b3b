"""With `synchronous_fallback`, two MariaDB servers keep committing, and lose no commit."""

from functools import partial

import pytest

from tests.simulation.context import Violation
from tests.simulation.planted import Plant
from tests.simulation.services.fallback import OUTDATED
from tests.simulation.services.mix import MARIADB_FALLBACK
from tests.simulation.services.scenarios import Scenario, run_scenario
from watchdog.core.events import Command
from watchdog.resources.services.rules import exclusion, fallback, payload
from watchdog.resources.services.rules.state import PeerDisks
from watchdog.timing.instant import MS, SECOND

GOAL_NS = 15 * SECOND
PHASES = "excluding", "alone", "resuming", "confirming", "synchronous"


def play(story, topology="2w", checkpoints=None, engine=MARIADB_FALLBACK.builtin):
    """Call `story` with the world, the primary and the replicas. Every commit must survive it."""

    def checked(world):
        checker, commits = world.checker, [*world.checker.acknowledged]
        note = checker.on_acknowledged
        checker.on_acknowledged = lambda write: (commits.append(write), note(write))
        expect_complete(world)
        story(world, *sorted(world.servers, key=lambda server: not server.is_primary))
        world.heal()
        expect_complete(world)
        assert all(write.is_in(world.primary.data.written) for write in commits)

    scenario = Scenario(checked, topology, starts_formed=True)
    run_scenario(scenario, engine, checkpoints=checkpoints)


@pytest.fixture
def run(service_checkpoints):
    return partial(play, checkpoints=service_checkpoints)


def expect_complete(world):
    def lists_all():
        record = world.primary and world.primary.machine.keeper.stored_record
        return record and not record.is_claim and len(record.replicas) == len(world.servers) - 1

    assert commits_within(world, 4 * GOAL_NS), world.describe()
    assert world.wait_until(lists_all, 4 * GOAL_NS), world.describe()
    assert world.primary.is_synchronous


def commits_within(world, limit_ns=GOAL_NS):
    start = world.heap.now
    return world.wait_until(lambda: world.checker.last_write_ns > start, limit_ns)


def at_phase(world, server, phase, action):
    """Run `action` as soon as the runner logs `phase`. The returned list is empty until then."""
    done, trace = [], world.context.log or (lambda *_: None)

    def log(node, part, text):
        trace(node, part, text)
        is_due = "service_fallback_phase" in text and f"'phase': '{phase}'" in text
        if is_due and node == server.name and not done:
            done.append(world.heap.after(0, action))

    world.context.log = log
    return done


def restart_runner(server):
    server.machine.keeper.stop()
    server.machine.keeper.start()


FAULTS = {
    "power": lambda server: server.machine.lose_power(),
    "killed": lambda server: server.kill(),
    "frozen": lambda server: setattr(server.process, "is_frozen", True),
    "cut off": lambda server: server.machine.context.network.isolate(server.machine.index),
    "link broken": lambda server: setattr(server, "is_link_broken", True),
    "disk full": lambda server: (
        setattr(server, "is_disk_full", True),
        setattr(server.machine.disk, "fails", True),
    ),
    "runner restarted": restart_runner,
}


@pytest.mark.parametrize("fault", FAULTS)
def test_commits_continue_without_the_replica(run, fault):
    def story(world, primary, replica):
        process = replica.process
        FAULTS[fault](replica)
        assert commits_within(world, 8 * SECOND)
        assert primary.is_synchronous == (fault == "runner restarted")
        process.is_frozen = False

    run(story)


@pytest.mark.parametrize(
    "engine", [MARIADB_FALLBACK, MARIADB_FALLBACK.builtin], ids=["ocf", "builtin"]
)
@pytest.mark.parametrize("fault", ["power", "killed"])
def test_the_survivor_of_a_failover_commits(run, fault, engine):
    def story(world, primary, replica):
        FAULTS[fault](primary)
        assert commits_within(world)
        assert replica.is_primary

    run(story, engine=engine)


@pytest.mark.parametrize("fault", ["killed", "cut off", "runner restarted"])
@pytest.mark.parametrize("phase", PHASES)
def test_the_primary_can_fail_in_each_phase(run, phase, fault):
    def story(world, primary, replica):
        done = at_phase(world, primary, phase, partial(FAULTS[fault], primary))
        at_phase(world, primary, "alone", partial(world.later, SECOND, replica.heal))
        replica.is_link_silent = True
        assert world.wait_until(lambda: done, 2 * GOAL_NS)
        assert commits_within(world) or fault == "cut off"

    run(story)


def test_a_primary_that_loses_its_state_file_still_outranks_the_running_replica(run):
    def story(world, primary, replica):
        FAULTS["cut off"](replica)
        assert commits_within(world)
        world.advance(2 * SECOND)
        primary.machine.lose_power()
        primary.machine.keeper.stored = None
        world.advance(SECOND)
        world.network.heal()
        assert not commits_within(world, 8 * SECOND)
        primary.machine.power_on()
        assert commits_within(world, 2 * GOAL_NS), world.describe()

    run(story)


def record_is_late(world, primary, replica):
    """The primary's runner reaches nobody, while its node keeps the lease."""
    replica.is_link_silent = True
    link = primary.machine.keeper.link
    done = at_phase(world, primary, "excluding", bool)
    send = link.send
    link.send = lambda body: bool(done) or send(body)
    assert world.wait_until(lambda: done, GOAL_NS)
    world.advance(200 * MS)
    primary.machine.lose_power()
    assert commits_within(world)


def link_fails_before_commits_wait(world, primary, replica):
    """The replica has reported that it has everything, and then misses some more commits."""
    replica.is_link_silent = True
    assert commits_within(world)
    replica.is_link_silent = primary.has_clients = False

    def miss_a_commit():
        replica.is_link_silent = True
        primary._write()

    done = at_phase(world, primary, "resuming", miss_a_commit)
    assert world.wait_until(lambda: done, GOAL_NS)
    world.advance(SECOND)
    primary.machine.lose_power()
    assert not world.wait_until(lambda: world.primary, GOAL_NS)


def _trusts_in(phase):
    return lambda right: (
        lambda now, before: PeerDisks.CURRENT if isinstance(now, phase) else right(now, before)
    )


PLANTS = {
    Plant(
        "no quorum is awaited", exclusion, "is_binding", lambda _: lambda *_, **__: True
    ): record_is_late,
    Plant(
        "waiting commits suffice", fallback, "peer_disks", _trusts_in(fallback.Confirming)
    ): link_fails_before_commits_wait,
    Plant(
        "catching up suffices", fallback, "peer_disks", _trusts_in(fallback.Resuming)
    ): link_fails_before_commits_wait,
}


@pytest.mark.parametrize("story", [record_is_late, link_fails_before_commits_wait])
def test_a_replica_that_lacks_a_commit_does_not_take_over(run, story):
    run(story)


@pytest.mark.parametrize("plant", PLANTS, ids=lambda plant: plant.name)
def test_the_checker_finds_the_planted_bug(plant):
    with plant.planted(), pytest.raises(Violation) as caught:
        play(PLANTS[plant])
    assert caught.value.checker == OUTDATED


def test_a_switchover_works_as_soon_as_the_replica_is_complete(run):
    def story(world, primary, replica):
        replica.is_link_silent = True
        assert commits_within(world)
        primary.machine.command(Command.SWITCHOVER)
        assert not world.wait_until(lambda: not primary.is_primary, 2 * SECOND)
        replica.heal()
        expect_complete(world)
        primary.machine.command(Command.SWITCHOVER)
        assert world.wait_until(lambda: replica.is_primary, GOAL_NS)
        assert commits_within(world)
        assert not replica.unconfirmed

    run(story)


def test_three_servers_never_commit_alone(run):
    def story(world, _, *replicas):
        for replica in replicas:
            replica.is_link_silent = True
        assert not commits_within(world)

    run(story, "3")


@pytest.mark.parametrize(("fault", "is_quick"), [("disk full", True), ("cut off", False)])
def test_the_primary_of_a_pair_waits_until_its_peer_cannot_take_over(run, fault, is_quick):
    def story(world, primary, replica):
        FAULTS[fault](replica)
        assert commits_within(world) == is_quick
        assert commits_within(world, 2 * GOAL_NS)
        primary.machine.lose_power()
        replica.machine.disk.fails = False
        world.advance(world.slowest.promise_ns + SECOND)
        replica.machine.continue_without(primary.name)
        assert not world.wait_until(lambda: world.primary, 2 * GOAL_NS)

    run(story, "2")


def test_the_survivor_of_a_pair_commits(run):
    def story(world, primary, replica):
        primary.machine.lose_power()
        world.advance(world.slowest.promise_ns + SECOND)
        replica.machine.continue_without(primary.name)
        assert world.wait_until(lambda: replica.is_primary, GOAL_NS)
        assert commits_within(world, 2 * SECOND)

    run(story, "2")


@pytest.mark.parametrize(
    ("missing", "fault", "commits"),
    [("sees", "link broken", True), ("sees", "power", False), ("fallbacks", "link broken", False)],
)
def test_version_0_5_0_delays_a_fallback_until_the_replica_has_long_been_away(
    monkeypatch, missing, fault, commits
):
    def story(world, _, replica):
        FAULTS[fault](replica)
        assert commits_within(world) == commits
        replica.machine.lose_power()
        assert commits_within(world, 3 * GOAL_NS)

    read = payload.read
    monkeypatch.setattr(payload, "read", lambda text: read(text.replace(f'"{missing}"', '"x"')))
    play(story)
