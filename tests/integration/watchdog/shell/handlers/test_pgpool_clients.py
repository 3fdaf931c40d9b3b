"""What monitors watch, and whom their verdicts reach, after changes of members and restarts."""

import asyncio
import json
import subprocess
from dataclasses import replace

import pytest

from ipc.messages import Client, Inform, StatusChange
from tests.integration.health_registry_rig import EXPECTED, ONE_SHOT, play, report, text
from tests.unit.watchdog.shell import samples
from watchdog.core.events import FactReported, LifecheckReported, Verdict
from watchdog.shell.handlers import pgpool_clients
from watchdog.shell.handlers.pgpool_clients import FILE_NAME, MONITOR_POLLS

POLL_S = 0.01
EXTERNAL = replace(EXPECTED, method="external")
ALPHA, BETA, GAMMA = samples.plan().node.members
NEW_BETA = replace(BETA, address="192.0.2.9")
DELTA = replace(GAMMA, name="delta", address="192.0.2.4")
BETA_DEAD = StatusChange(1, 1, "silent")


@pytest.fixture
def process():
    with subprocess.Popen(["sleep", "600"]) as child:
        yield child
        child.kill()


@pytest.fixture
def client(process):
    return Client(process.pid, 0, 0)


@pytest.fixture
def run(tmp_path, monkeypatch):
    """Return a function that starts a daemon, applies each step, and returns the last events."""
    monkeypatch.setattr(pgpool_clients, "POLL_S", POLL_S)

    def run(*steps, key=None, **plan):
        events = []

        async def story(rig):
            rig.registry.pgpool.load(key)
            for step in steps or [id]:
                step(rig)
                await asyncio.sleep(2 * MONITOR_POLLS * POLL_S)
                events[:] = rig.events()

        play(story, EXTERNAL, data_dir=str(tmp_path), **plan)
        return events

    return run


def change_to(*members):
    return lambda rig: rig.registry.apply_plan(samples.plan(lifecheck=EXTERNAL, members=members))


def fetch(client):
    return lambda rig: rig.registry.listed(client)


def send(client, change):
    return lambda rig: rig.registry.status_change(client, change)


def published(events):
    *_, last = (x for x in events if isinstance(x, FactReported) and x.topic == "monitors")
    return json.loads(last.value)


def dead(events):
    verdicts = (x for x in events if isinstance(x, LifecheckReported))
    return {x.subject for x in verdicts if x.verdict is Verdict.DEAD}


@pytest.mark.parametrize("is_online", [True, False])
@pytest.mark.parametrize(
    "members", [(ALPHA, GAMMA), (GAMMA, DELTA, ALPHA), (ALPHA, NEW_BETA, GAMMA)]
)
def test_an_id_never_passes_to_another_machine(run, client, members, is_online):
    def report_both(rig):
        assert "no node has the id 1" in text(rig.registry.status_change(client, BETA_DEAD))
        rig.registry.status_change(client, StatusChange(2, 1, ""))

    run(send(client, BETA_DEAD))
    if is_online:
        assert dead(run(change_to(*members), report_both)) == {"gamma"}
    assert dead(run(report_both, members=members)) == {"gamma"}


def test_a_new_machine_is_unwatched_while_the_monitor_has_the_old_list(run, client):
    events = run(fetch(client), change_to(ALPHA, NEW_BETA, GAMMA, DELTA))
    assert published(events)["unwatched"] == ["alpha", "beta", "delta"]


def test_a_registered_monitor_is_not_assumed_to_read_pushes(run):
    def start(rig):
        rig.registry.status_change(rig.join("mine", 1), StatusChange(0, 3, ""))

    events = run(start, change_to(ALPHA, NEW_BETA, GAMMA))
    assert published(events)["unwatched"] == ["alpha", "beta"]


def test_a_running_monitor_and_its_verdicts_survive_a_restart(run, client):
    run(fetch(client), send(client, BETA_DEAD))
    events = run()
    assert (dead(events), published(events)["unwatched"]) == ({"beta"}, ["alpha"])
    run(lambda rig: rig.registry.inform(ONE_SHOT, Inform("beta", "alive", "")))
    assert not dead(run())


def test_a_killed_monitor_is_missing_also_after_a_restart(run, client, process):
    missing = {"unwatched": None, "had_monitor": True}
    assert published(run(fetch(client), lambda _: process.kill())) == missing
    assert published(run()) == missing


def test_a_monitor_that_proc_hides_counts_until_it_exits(run, client, process, monkeypatch):
    monkeypatch.setattr(pgpool_clients.procfs, "checked_read", lambda _: b"")
    assert published(run(fetch(client)))["unwatched"] == ["alpha"]
    process.kill()
    process.wait()
    assert published(run())["unwatched"] is None


def test_a_client_in_another_pid_namespace_is_not_declared_missing(run):
    assert run(fetch(Client(0, 0, 0)))[-1] == FactReported("monitors", b"")


def test_a_monitor_is_missing_after_a_change_of_the_key(run, client):
    run(fetch(client))
    assert published(run(key=b"new"))["unwatched"] is None


def test_a_monitor_that_stops_repeating_its_report_is_missing(run):
    def report_once(rig):
        rig.registry.report(rig.join("mine", 1), report(valid_ms=10, beta="alive"))
        assert published(rig.events())["unwatched"] == ["alpha", "gamma"]

    assert published(run(report_once))["unwatched"] is None


def test_dashboards_subscribers_and_the_built_in_lifecheck_are_not_monitors(run, client):
    def connect(rig):
        rig.registry.listed(client)
        rig.registry.listed(client)
        rig.join("subscriber", 1)
        rig.registry.report(rig.join("lifecheck", 2), report())

    assert published(run(connect)) == {"unwatched": None, "had_monitor": False}


def test_a_command_that_exits_is_not_a_monitor(run, client, process):
    def command(rig):
        rig.registry.status_change(client, BETA_DEAD)
        process.kill()
        process.wait()

    assert not published(run(command))["had_monitor"]
    assert not dead(run())


@pytest.mark.parametrize("content", [b"\xff", b"[]", b'{"ids": 3, "processes": [{}, 1]}'])
def test_a_damaged_file_numbers_the_nodes_in_order(run, client, tmp_path, content):
    (tmp_path / FILE_NAME).write_bytes(content)
    assert dead(run(send(client, BETA_DEAD))) == {"beta"}
