"""One worker with real cgroups and scripts: when a service counts as stopped."""

import asyncio
import os
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from harness.disks import Disk
from harness.processes import put_script
from watchdog.guardian.resources import service_groups
from watchdog.guardian.resources.service_groups import PREFIX, ServiceGroups
from watchdog.log.writer import LogWriter
from watchdog.plan.services import ServicePlan
from watchdog.resources.agents import running
from watchdog.resources.agents.calls import ENVIRONMENT, AgentCall, AgentContext
from watchdog.resources.services.rules.state import AgentJob
from watchdog.resources.services.tracker import cgroup_of
from watchdog.resources.services.units import UnitDropIns
from watchdog.resources.services.worker import ServiceWorker
from watchdog.timing import clock

START, STOP, LATE_STOP = AgentJob("start", 1), AgentJob("stop", 1), AgentJob("stop")
DAEMON = "setsid sleep 600 > /dev/null 2>&1 & echo $! > pid"
RESTARTING_MS = "watchdog.resources.services.worker.RESTARTING_MS"


class Bench:
    """The service `app`, which runs while the file `up` exists."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.file = directory / "agent"
        self.groups = ServiceGroups(f"{PREFIX}test-{os.getpid()}")
        self.groups.permit(1)

    def agent(self, start: str = ":", stop: str = ":", absent: int = 7) -> None:
        """Write its OCF agent. `absent`: the exit code of the monitor without that file."""
        cases = f"start) {start}; touch up;; stop) rm -f up; {stop};; *) [ -e up ] || exit {absent}"
        put_script(self.file, f"cd {self.directory}\ncase $1 in {cases};; esac\n")

    def elsewhere(self) -> str:
        """The file that moves a process into a cgroup which the guardian does not kill."""
        service_groups.make(f"{self.groups.root}/elsewhere")
        return f"{self.groups.root}/elsewhere/cgroup.procs"

    def worker(
        self, tasks: asyncio.TaskGroup, died: Callable[[str], None], **more: Any
    ) -> ServiceWorker:
        """A new worker. `more`: options of the service."""
        plan = ServicePlan("app", "app", **{"kind": "ocf", "target": str(self.file), **more})
        context, groups = AgentContext("a", {}, str(self.directory)), self.groups
        return ServiceWorker(
            plan, context, groups, UnitDropIns(groups), LogWriter("a", "runner"), tasks, died
        )

    def run(self, *jobs: AgentJob, **options: Any) -> list[str]:
        """The state after each job of a new worker."""
        states: list[str] = []

        async def work() -> None:
            async with asyncio.TaskGroup() as tasks:
                worker = self.worker(tasks, states.append, **options)
                for job in jobs:
                    state, _ = await worker.execute(job, is_up=states[-1:] == ["running"])
                    states.append(state)

        asyncio.run(work())
        return states

    def kill(self) -> None:
        """End all its processes."""
        while service_groups.kill(self.groups.root):
            clock.pause(0.01)


@pytest.fixture
def bench(tmp_path: Path) -> Iterator[Bench]:
    """A service bench with permission to run in epoch 1."""
    made = Bench(tmp_path)
    yield made
    made.kill()
    service_groups.remove(made.groups.root)


@pytest.mark.parametrize("limit_ms", [0, 100])
def test_a_stuck_server_is_killed_long_before_its_stop_timeout(bench: Bench, limit_ms: int) -> None:
    bench.agent(DAEMON, "while [ -e /proc/$(cat pid)/exe ]; do sleep 0.1; done")
    stop = AgentJob("stop", 1, kill_after_ms=limit_ms)
    assert bench.run(START, stop, stop_timeout_ms=3_600_000) == ["running", "stopped"]


@pytest.mark.parametrize(
    ("options", "limit_ms", "states"),
    [
        ({"hung_ms": 5_000}, 0, ["stopped", "stopped", "failed", "stopped"]),
        ({"hung_ms": 5_000}, None, ["stopped"]),
        ({"hung_ms": 5_000, "shared_storage": True}, 0, ["stop_failed"]),
        ({}, 0, ["stop_failed"]),
    ],
)
def test_a_killed_server_that_waits_for_its_own_disk_counts_as_stopped(
    bench, monkeypatch, options, limit_ms, states
):
    monkeypatch.setattr("watchdog.resources.services.worker.EXIT_MS", 0)
    blocked = "until grep -q percpu_rwsem /proc/$!/wchan; do sleep 0.01; done"
    bench.agent(f"setsid touch disk/file > /dev/null 2>&1 & {blocked}")
    jobs = AgentJob("stop", 1, kill_after_ms=limit_ms), AgentJob("monitor"), START, AgentJob("stop")
    disk = Disk(bench.directory / "image", bench.directory / "disk")
    try:
        disk.make()
        disk.freeze()
        assert bench.run(START, *jobs[: len(states)], **options) == ["running", *states]
    finally:
        disk.remove()


def test_no_monitor_delays_the_failure_of_a_stop_that_leaves_processes(bench, monkeypatch) -> None:
    monkeypatch.setattr("watchdog.resources.services.worker.SETTLE_MS", 0)
    put_script(bench.file, f"echo $1 >>{bench.directory}/calls; exit 1")
    with monkeypatch.context() as unkillable:
        unkillable.setattr(service_groups, "kill", lambda _: True)
        assert bench.run(LATE_STOP) == ["stop_failed"]
    assert (bench.directory / "calls").read_text() == "stop\n"


def test_a_stop_without_a_lease_leaves_no_process(bench: Bench) -> None:
    """It could be an umount that still writes, while the monitor finds no mount."""
    bench.agent(stop=f"{DAEMON}; exit 1")
    assert bench.run(START, LATE_STOP, shared_storage=True) == ["running", "stopped"]
    assert not Path("/proc", (bench.directory / "pid").read_text().strip(), "exe").exists()


@pytest.mark.parametrize(("stop", "absent"), [("exit 0", 1), ("exit 1", 5)])
def test_a_broken_monitor_releases_no_shared_storage(bench: Bench, stop: str, absent: int) -> None:
    """The stop stays pending until the agent works again."""
    bench.agent(stop=stop, absent=absent)
    assert bench.run(START, STOP, shared_storage=True) == ["running", "stop_failed"]
    assert bench.groups.owed() == ["app"]
    bench.agent()
    assert bench.run(STOP, shared_storage=True) == ["stopped"]
    assert not bench.groups.owed()


@pytest.mark.parametrize("shared", [False, True])
def test_a_service_that_is_not_installed_can_move(bench: Bench, *, shared: bool) -> None:
    """First the agent is missing, then the program that it needs."""
    assert bench.run(START, STOP, shared_storage=shared) == ["failed", "stopped"]
    bench.agent("exit 5", "exit 5", 5)
    assert bench.run(START, STOP, shared_storage=shared) == ["failed", "stopped"]


def test_a_service_without_processes_has_a_pending_stop(bench: Bench) -> None:
    """Already during its start, which fails here otherwise."""
    bench.agent(start=f"[ -d {bench.groups.root}/owed/_app ] || exit 1")
    assert bench.run(START) == ["running"]
    bench.groups.kill_exclusive()
    assert bench.groups.owed() == ["app"]
    assert bench.run(LATE_STOP) == ["stopped"]
    assert not bench.groups.owed()


def test_a_stop_is_pending_when_a_service_outlives_its_processes(bench: Bench) -> None:
    """An agent for an address leaves a process that only announces it."""
    bench.agent(start=DAEMON)
    assert bench.run(START) == ["running"]
    assert not bench.groups.owed()
    bench.kill()
    assert bench.run(AgentJob("monitor")) == ["running"]
    assert bench.groups.owed() == ["app"]


def test_the_main_process_has_the_whole_stop_timeout(bench: Bench) -> None:
    """The monitor says at once that it has stopped, but it still saves its data."""
    saves = "until [ -e ends ]; do sleep 0.05; done; sleep 3; touch saved"
    bench.agent(f"({saves}) > /dev/null 2>&1 & echo $! > pid", "touch ends")
    assert bench.run(START, STOP, pid_file=str(bench.directory / "pid")) == ["running", "stopped"]
    assert (bench.directory / "saved").exists()


def test_a_container_has_a_pending_stop_even_if_its_agent_leaves_a_process(bench: Bench) -> None:
    """A kill would stop only that process, and the exit release would then prevent fencing."""
    bench.file = bench.directory / "podman"
    bench.agent(start=DAEMON)
    assert bench.run(START) == ["running"]
    assert bench.groups.owed() == ["app"]


def test_an_escaped_daemon_is_moved_back_without_a_pid_file(bench: Bench) -> None:
    """It also keeps its output open. The process that reads that output is not the service."""
    bench.agent(start=f"sleep 600 & echo $! > pid; echo $! > {bench.elsewhere()}")
    assert bench.run(START) == ["running"]
    assert cgroup_of(int((bench.directory / "pid").read_text())).endswith("/held-1/_app")
    assert not bench.groups.owed()


def test_an_escaped_daemon_gets_its_time_to_start_and_to_stop(bench: Bench) -> None:
    """Both take longer than the runner waits for a service of which nothing runs."""
    life = "sleep 3; touch up; until [ -e ends ]; do sleep .1; done; exec >&- 2>&-; sleep 5; rm up"
    start = f"(echo 0 > {bench.elsewhere()}; {life}) &"
    cases = f"start) {start} ;; stop) touch ends;; *) [ -e up ] || exit 7;;"
    put_script(bench.file, f"cd {bench.directory}\ncase $1 in {cases} esac")
    assert bench.run(START, STOP) == ["running", "stopped"]


@pytest.mark.parametrize("has_restarted", [False, True])
def test_a_new_main_process_in_another_cgroup_is_moved_back_or_has_a_pending_stop(
    bench: Bench, *, has_restarted: bool
) -> None:
    """An operator has upgraded the service from a shell, and the pid file names the new process.

    A runner that has restarted does not know when the service began, so it moves no process.
    """
    bench.agent(start=DAEMON)
    file = bench.directory / "pid"

    def is_handled(pid: int) -> bool:
        return bool(bench.groups.owed()) or "/held-1/" in cgroup_of(pid)

    async def work() -> None:
        async with asyncio.TaskGroup() as tasks, asyncio.timeout(60):
            worker = bench.worker(tasks, print, pid_file=str(file))
            await worker.execute(START, is_up=False)
            if has_restarted:
                worker.tracker.unwatch()
                worker = bench.worker(tasks, print, pid_file=str(file))
                await worker.execute(AgentJob("monitor"), is_up=False)
            assert not bench.groups.owed()
            old = worker.pid
            upgrade = (
                f"cd {bench.directory}; {DAEMON}; cat pid > {bench.elsewhere()}; kill -9 {old}"
            )
            await running.run(AgentCall(("sh", "-c", upgrade), ENVIRONMENT, 60_000))
            new = int(file.read_text())
            while not is_handled(new):  # noqa: ASYNC110 the worker has no event for this
                await asyncio.sleep(0.01)
            assert (worker.pid, bench.groups.owed()) == (new, ["app"] if has_restarted else [])
            bench.kill()

    asyncio.run(work())


def test_no_stop_is_pending_after_a_demotion(bench: Bench) -> None:
    """A process of the promotion keeps its cgroup. The node must go off nevertheless."""
    bench.file = bench.directory / "drbd"
    cases = f"promote) {DAEMON}; touch up;; demote) rm up;; monitor) [ ! -e up ] || exit 8;;"
    put_script(bench.file, f"cd {bench.directory}\ncase $1 in {cases} esac")
    jobs = AgentJob("start"), AgentJob("promote", 1), AgentJob("demote", 1), AgentJob("monitor")
    assert bench.run(*jobs, where="promoted") == ["running", "promoted", "running", "running"]
    assert not bench.groups.owed()


def test_a_demotion_fails_soon_after_the_service_has_died(bench: Bench, monkeypatch) -> None:
    """The agent for Redis would wait for the dead server until its timeout."""
    monkeypatch.setattr("watchdog.resources.services.worker.DEMOTE_RESTART_S", 0.1)
    cases = f"start) {DAEMON};; demote) kill $(cat pid); sleep 20; touch returned;;"
    put_script(bench.file, f"cd {bench.directory}\ncase $1 in {cases} esac\n")
    jobs = AgentJob("start"), AgentJob("demote")
    states = bench.run(*jobs, where="promoted", pid_file=str(bench.directory / "pid"))
    assert states == ["running", "failed"]
    assert not (bench.directory / "returned").exists()


def promotable(bench: Bench) -> dict[str, str]:
    """Write an agent whose server has a supervisor. Return the options of the service."""
    monitor = "[ -s pid ] && kill -0 $(cat pid) || exit 7"
    cases = f"start) {DAEMON}; {DAEMON};; stop) rm -f pid;; monitor) {monitor};;"
    put_script(bench.file, f"cd {bench.directory}\ncase $1 in {cases} esac\n")
    return {"where": "promoted", "pid_file": str(bench.directory / "pid")}


def respawn(bench: Bench, *, is_ready: bool = True) -> None:
    """Kill the server, and let the pid file name the other process, or nothing yet."""
    file = bench.directory / "pid"
    old = int(file.read_text())
    (new,) = set(service_groups.members(bench.groups.kept("app"))) - {old}
    file.write_text(f"{new}\n" if is_ready else "")
    os.kill(old, 9)


@pytest.mark.parametrize(
    ("server", "expected"), [("same", "running"), ("new", "failed"), ("recovering", "failed")]
)
def test_a_new_runner_notices_that_a_promotable_server_has_restarted(
    bench: Bench, server: str, expected: str
) -> None:
    """Crash recovery may have discarded writes that its replicas have."""
    options = promotable(bench)

    async def work() -> list[str]:
        states = []
        async with asyncio.TaskGroup() as tasks, asyncio.timeout(60):
            for verbs in (["start"], ["monitor"], ["monitor", "stop", "start"], ["monitor"]):
                worker = bench.worker(tasks, print, **options)
                for verb in verbs:
                    state, _ = await worker.execute(AgentJob(verb), is_up=False)
                    states.append(state)
                worker.tracker.unwatch()
                if verbs == ["start"] and server != "same":
                    respawn(bench, is_ready=server == "new")
        return states

    assert asyncio.run(work()) == ["running", expected, expected, "stopped", "running", "running"]


def test_a_promotable_server_that_is_replaced_at_once_has_failed(bench: Bench) -> None:
    options = promotable(bench)

    async def work() -> None:
        died = asyncio.Event()
        async with asyncio.TaskGroup() as tasks, asyncio.timeout(10):
            worker = bench.worker(tasks, lambda _: died.set(), **options)
            await worker.execute(AgentJob("start"), is_up=False)
            respawn(bench)
            await died.wait()

    asyncio.run(work())


def supervised(bench: Bench, engine: str, start: str = ":") -> str:
    """Write an agent whose `stop` notes if the supervisor is still alive. Return its pid file.

    A process that has SIGKILL pending can no longer answer the question of `stop`.
    """
    bench.file = bench.directory / engine
    supervisor = "until [ -e question ]; do sleep 0.02; done; touch answer"
    is_running = "[ -e /proc/$(cat supervisor)/exe ]"
    bench.agent(
        f"setsid sh -c '{supervisor}' > /dev/null 2>&1 & echo $! > supervisor; {DAEMON}; {start}",
        f"touch question; while {is_running}; do sleep 0.02; done; kill $(cat pid); true",
    )
    return str(bench.directory / "pid")


@pytest.mark.parametrize("where", ["promoted", "coordinator"])
@pytest.mark.parametrize(
    ("engine", "fault", "is_killed"),
    [
        ("mariadb", "crash", True),
        ("mysql", "crash", True),
        ("mysql", "earlier crash", False),
        ("mysql", "none", False),
        ("app", "crash", False),
    ],
)
def test_mysqld_safe_is_killed_before_the_agents_stop_only_right_after_a_crash(
    bench, monkeypatch, where, engine, fault, is_killed
):
    """MariaDB hangs if it gets SIGTERM during its start, and the agent then waits for minutes."""
    pid_file = supervised(bench, engine)
    monkeypatch.setattr(RESTARTING_MS, 0 if fault == "earlier crash" else 60_000)

    async def work() -> str:
        died = asyncio.Event()
        async with asyncio.TaskGroup() as tasks, asyncio.timeout(30):
            worker = bench.worker(tasks, lambda _: died.set(), where=where, pid_file=pid_file)
            await worker.execute(START, is_up=False)
            assert worker.pid
            if fault != "none":
                os.kill(worker.pid, 9)
                await died.wait()
            return (await worker.execute(STOP, is_up=fault == "none"))[0]

    assert asyncio.run(work()) == "stopped"
    assert (bench.directory / "answer").exists() != is_killed


def test_mysqld_safe_is_killed_if_a_replica_crashes_during_its_start(bench, monkeypatch):
    def wait_for_exit(pid):
        (bench.directory / "watched").touch()
        return running.wait_for_exit(pid)

    monkeypatch.setattr("watchdog.resources.services.worker.wait_for_exit", wait_for_exit)
    monkeypatch.setattr(RESTARTING_MS, 60_000)
    crash = "until [ -e watched ]; do sleep 0.02; done; kill $(cat pid); sleep 20"
    pid_file = supervised(bench, "mariadb", crash)
    assert bench.run(START, STOP, where="promoted", pid_file=pid_file) == ["failed", "stopped"]
    assert not (bench.directory / "answer").exists()


def test_a_failed_probe_counts_as_a_stray_instance_until_the_stop(bench: Bench) -> None:
    marker = Path(bench.groups.root, "stray", "_app")
    bench.agent(absent=1)
    assert bench.run(AgentJob("monitor")) == ["failed"]
    assert marker.exists()
    assert bench.run(LATE_STOP) == ["stopped"]
    assert not marker.exists()


def test_an_instance_whose_lease_expires_during_a_monitor_is_not_stray(bench: Bench) -> None:
    put_script(bench.file, f"rmdir {bench.groups.hold('app', 1)}\n")
    assert bench.run(AgentJob("monitor")) == ["running"]
    assert not Path(bench.groups.root, "stray", "_app").exists()


@pytest.mark.parametrize("earlier", [(), (START,), (START, STOP)])
def test_a_failed_stop_is_stray_unless_it_ends_a_lease(bench: Bench, earlier: tuple) -> None:
    """A fence excuses only the stop of what ran under a lease."""
    may_stop = "[ ! -e once ] && touch once" if STOP in earlier else "false"
    bench.agent(stop=f"{may_stop} || {{ touch up; exit 1; }}")
    assert bench.run(*earlier, LATE_STOP)[-1] == "stop_failed"
    assert bench.groups.has_stray() == (earlier != (START,))


def test_a_stray_instance_is_remembered_after_the_daemon_has_stopped(bench: Bench) -> None:
    bench.groups.mark_stray("app", is_stray=True)
    bench.groups.tidy()
    assert bench.groups.has_stray()
    bench.groups.forget_strays(known={"app"})
    assert bench.groups.has_stray()
    bench.groups.forget_strays(known={"renamed"})
    assert not bench.groups.has_stray()


def test_an_instance_that_survives_the_end_of_its_lease_is_not_stray(bench: Bench) -> None:
    bench.agent()
    assert bench.run(START, shared_storage=True) == ["running"]
    bench.groups.kill_exclusive()
    assert bench.run(AgentJob("monitor"), shared_storage=True) == ["running"]
    assert not bench.groups.has_stray()


def test_a_broken_monitor_does_not_rule_out_a_known_stray_instance(bench: Bench) -> None:
    bench.groups.mark_stray("app", is_stray=True)
    bench.agent(absent=1)
    assert bench.run(AgentJob("monitor", is_stray_probe=True)) == ["stopped"]
    assert bench.groups.has_stray()
    bench.agent()
    assert bench.run(AgentJob("monitor")) == ["stopped"]
    assert not bench.groups.has_stray()


@pytest.mark.parametrize("verb", ["start", "promote"])
def test_an_ocf_agent_that_waits_for_a_dead_redis_is_not_awaited(bench: Bench, verb: str) -> None:
    bench.file = bench.directory / "redis"
    script = f"[ $1 != start ] || {{ {DAEMON}; }}; [ $1 = {verb} ] || exit 0; sleep 1"
    put_script(bench.file, f"cd {bench.directory}; {script}; kill $(cat pid); sleep 600")
    jobs = [AgentJob("start"), AgentJob("promote", 1)][: 1 + (verb == "promote")]
    options = {f"{verb}_timeout_ms": 3_600_000, "pid_file": str(bench.directory / "pid")}
    assert bench.run(*jobs, where="promoted", **options)[-1] == "failed"


def test_a_builtin_server_that_freezes_during_its_start_is_killed(bench: Bench) -> None:
    put_script(bench.file, "kill -STOP $$")
    params = {"bin": str(bench.file), "config": "/dev/null", "user": "root"}
    params["rundir"] = str(bench.directory)
    options = {"kind": "builtin", "target": "redis", "where": "promoted", "hung_ms": 500}
    options |= {"start_timeout_ms": 3_600_000, "stop_timeout_ms": 3_600_000}
    states = bench.run(AgentJob("start"), LATE_STOP, params=params, **options)
    assert states == ["failed", "stopped"]
