"""One worker with real cgroups and scripts: all that an agent creates ends with the lease."""

import asyncio
import signal
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from harness.processes import put_script
from tests.system.services.test_worker import DAEMON, LATE_STOP, START, STOP, Bench, bench
from watchdog.guardian.resources import service_groups
from watchdog.resources.agents import agent_files, running
from watchdog.resources.agents.calls import ENVIRONMENT, AgentCall, CallExit
from watchdog.resources.services.rules.state import AgentJob
from watchdog.resources.services.tracker import cgroup_of, is_alive
from watchdog.timing import clock

__all__ = ["bench"]
STRAY_PROBE = AgentJob("monitor", is_stray_probe=True)


def wait(is_done: Callable[[], object]) -> None:
    until_ms = clock.now_ms() + 60_000
    while not is_done():
        assert clock.now_ms() < until_ms
        clock.pause(0.01)


def supervisor(bench: Bench) -> str:
    """Shell code for an orphan in another cgroup, with no environment, that restarts its child."""
    loop = "while :; do sleep 600 & echo $! > pid; echo $$ $! > new; mv new pids; wait; done"
    put_script(bench.directory / "safe", f"echo 0 > {bench.elsewhere()}; {loop}")
    return "env -i setsid -f ./safe > /dev/null 2>&1; until [ -e pids ]; do sleep 0.01; done"


def survivors(bench: Bench) -> list[int]:
    return list(filter(is_alive, map(int, (bench.directory / "pids").read_text().split())))


def expire(bench: Bench) -> None:
    """Do what the guardian does when the lease ends."""
    wait(lambda: not bench.groups.kill_exclusive())


@pytest.mark.parametrize("has_pid_file", [False, True])
def test_a_supervisor_ends_with_the_lease(bench: Bench, *, has_pid_file: bool) -> None:
    bench.agent(start=supervisor(bench))

    async def work() -> None:
        async with asyncio.TaskGroup() as tasks:
            file = str(bench.directory / "pid") if has_pid_file else ""
            worker = bench.worker(tasks, print, pid_file=file)
            assert await worker.execute(START, is_up=False) == ("running", "")
            worker.tracker.unwatch()

    asyncio.run(work())
    assert len(survivors(bench)) == 2
    assert not bench.groups.owed()
    expire(bench)
    assert not survivors(bench)
    wait(lambda: not service_groups.is_populated(bench.groups.root))


def test_a_process_that_escapes_during_the_start_is_killed_when_the_lease_expires(
    bench: Bench,
) -> None:
    """The runner does nothing meanwhile. A process that shares the other cgroup is spared."""
    bench.agent(start=f"{supervisor(bench)}; sleep 600")

    async def work() -> None:
        async with asyncio.TaskGroup() as tasks, asyncio.timeout(60):
            start = tasks.create_task(bench.worker(tasks, print).execute(START, is_up=False))
            while not (bench.directory / "pids").exists():  # noqa: ASYNC110 there is no event
                await asyncio.sleep(0.01)
            expire(bench)
            assert not survivors(bench)
            assert (await start)[0] == "failed"

    with subprocess.Popen(["sleep", "600"]) as bystander:
        Path(bench.elsewhere()).write_text(str(bystander.pid))
        try:
            asyncio.run(work())
            assert bench.run(LATE_STOP) == ["stopped"]
            assert bystander.poll() is None
            assert cgroup_of(bystander.pid).endswith("/elsewhere")
        finally:
            bystander.kill()


def test_a_process_that_escapes_after_the_start_ends_with_the_lease(bench: Bench) -> None:
    later = f"until [ -e go ]; do sleep 0.01; done; {supervisor(bench)}"
    bench.agent(start=f"({later}) > /dev/null 2>&1 & :")
    assert bench.run(START) == ["running"]
    (bench.directory / "go").touch()
    wait((bench.directory / "pids").exists)
    expire(bench)
    assert not survivors(bench)


@pytest.mark.parametrize("action", ["start", "promote", "notify", "monitor"])
def test_processes_left_by_any_action_of_a_promoted_service_are_killed_with_the_lease(
    bench: Bench, action: str
) -> None:
    leaves = f"if [ $1 = {action} ] && [ ! -e pids ]; then {supervisor(bench)}; fi"
    cases = "promote) touch up;; monitor) [ ! -e up ] || exit 8;;"
    put_script(bench.file, f"cd {bench.directory}\n{leaves}\ncase $1 in {cases} esac")
    options = {"where": "promoted", "notify_timeout_ms": 60_000}
    jobs = AgentJob("start"), AgentJob("follow", leader="b")
    assert bench.run(*jobs, **options) == ["running", "running"]
    if action != "promote":
        expire(bench)
        assert len(survivors(bench)) == 2, "an unpromoted instance needs no lease"
        bench.groups.permit(1)
    assert bench.run(AgentJob("promote", 1), **options) == ["promoted"]
    expire(bench)
    assert not survivors(bench)


def test_a_stop_kills_the_supervisor_that_a_failed_start_has_left(bench: Bench) -> None:
    bench.agent(start=f"{supervisor(bench)}; exit 1")
    assert bench.run(START, STOP) == ["failed", "stopped"]
    assert not survivors(bench)


def test_a_stop_does_not_wait_for_a_server_that_its_supervisor_has_restarted(bench: Bench) -> None:
    """The agent stops only the server, so its monitor finds the next one for ever."""
    monitor = 'kill -0 "$(cat pid)" || exit 7'
    stop = "old=$(cat pid); kill $old; until [ -s pid ] && ! grep -qx $old pid; do sleep .01; done"
    cases = f"start) {supervisor(bench)};; stop) {stop};; *) {monitor};;"
    put_script(bench.file, f"cd {bench.directory}\ncase $1 in {cases} esac")
    options = {"pid_file": str(bench.directory / "pid"), "stop_timeout_ms": 60_000}
    began_ms = clock.now_ms()
    assert bench.run(START, STOP, **options) == ["running", "stopped"]
    assert clock.now_ms() - began_ms < 60_000
    assert not survivors(bench)


def test_a_supervisor_that_quorumdog_did_not_start_is_reported_and_spared(bench: Bench) -> None:
    """The start only asks it for a new main process."""
    bench.agent(start="touch go; until [ -s pid ]; do sleep 0.01; done")
    script = "until [ -e go ]; do sleep 0.01; done; sleep 600 & echo $! > pid; wait; read -r _"

    async def work(parent: int) -> None:
        async with asyncio.TaskGroup() as tasks:
            worker = bench.worker(tasks, print, pid_file=str(bench.directory / "pid"))
            await worker.execute(START, is_up=False)
            worker.tracker.unwatch()
            assert worker.tracker.uncontained.startswith(f"process {parent}, which quorumdog did")

    with subprocess.Popen(["sh", "-c", script], cwd=bench.directory, stdin=subprocess.PIPE) as sh:
        asyncio.run(work(sh.pid))
        expire(bench)
        assert (bench.groups.owed(), sh.poll()) == (["app"], None)


def test_a_container_keeps_its_cgroup_and_needs_the_stop(bench: Bench) -> None:
    """A move would lift its limits. The agent's descendants are still killed with the lease."""
    inside = "read -r pid _ < /proc/self/stat; echo $pid > new; mv new pids; exec sleep 600"
    put_script(bench.directory / "inside", inside)
    runtime = f"(echo 0 > {bench.elsewhere()}; exec unshare --pid --fork ./inside) > /dev/null 2>&1"
    bench.agent(start=f"{runtime} & until [ -e pids ]; do sleep 0.01; done")
    assert bench.run(START) == ["running"]
    assert [cgroup_of(pid).rpartition("/")[2] for pid in survivors(bench)] == ["elsewhere"]
    assert bench.groups.owed() == ["app"]
    expire(bench)
    assert not survivors(bench)


def test_a_stray_probe_ignores_a_broken_monitor_and_a_service_under_test(bench: Bench) -> None:
    bench.agent(start=DAEMON, absent=1)
    assert bench.run(STRAY_PROBE) == ["stopped"]
    (bench.directory / "up").touch()
    with agent_files.under_test("app"):
        assert bench.run(STRAY_PROBE) == ["stopped"]
    assert bench.run(STRAY_PROBE) == ["running"]


def below_subreaper(bench: Bench, argv: tuple[str, ...], timeout_ms: int = 60_000) -> CallExit:
    reapers = bench.groups.reapers("app")
    service_groups.make(reapers)
    return asyncio.run(running.run(AgentCall(argv, ENVIRONMENT, timeout_ms), reapers=reapers))


@pytest.mark.parametrize(
    ("script", "code"),
    [("exit 0", 0), ("exit 7", 7), ("kill -KILL $$", -9), ("kill -TERM -$$", -signal.SIGTERM)],
)
def test_the_subreaper_passes_on_the_output_and_the_exit_status(
    bench: Bench, script: str, code: int
) -> None:
    assert below_subreaper(bench, ("sh", "-c", f"echo hello; {script}"))[:2] == (code, "hello\n")
    assert not service_groups.is_populated(bench.groups.root)


def test_the_subreaper_reports_a_missing_agent(bench: Bench) -> None:
    assert "No such file" in below_subreaper(bench, (str(bench.file),)).error


def test_a_timeout_kills_the_agent_and_its_children_below_the_subreaper(bench: Bench) -> None:
    lock = bench.directory / "lock"
    assert "timed out" in below_subreaper(bench, ("flock", str(lock), "sleep", "600"), 300).error
    wait(lambda: subprocess.call(["flock", "-n", lock, "true"]) == 0)
