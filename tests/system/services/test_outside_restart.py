"""A service without a unit that an administrator restarts with its own script."""

import asyncio
import fcntl
import subprocess
import sys

from harness.processes import put_script
from tests.system.services.test_worker import DAEMON, START, Bench, bench
from watchdog.resources.agents.running import wait_for_exit
from watchdog.resources.services.rules.state import AgentJob
from watchdog.resources.services.worker import is_script_running, is_upgrading

__all__ = ["bench"]
SCRIPT = f"""
start() {{ {DAEMON}; touch up; }}
case $1 in
start) start;;
restart) rm up; old=$(cat pid); rm pid; kill $old; read -r _; start;;
*) [ -e up ] || exit 7;;
esac
"""


def test_the_new_instance_is_adopted_and_killed_with_the_lease(bench: Bench) -> None:
    put_script(bench.file, f"cd {bench.directory}\n{SCRIPT}")

    async def scenario() -> None:
        deaths: asyncio.Queue[str] = asyncio.Queue()
        async with asyncio.timeout(30), asyncio.TaskGroup() as tasks:
            worker = bench.worker(tasks, deaths.put_nowait, pid_file=f"{bench.directory}/pid")
            assert await worker.execute(START, is_up=False) == ("running", "")
            old = worker.pid
            with subprocess.Popen([bench.file, "restart"], stdin=subprocess.PIPE):  # noqa: ASYNC220
                job = AgentJob("monitor", suspicion=await deaths.get())
                examined = tasks.create_task(worker.execute(job, is_up=True))
                while not worker.outside.waiting:  # noqa: ASYNC110
                    await asyncio.sleep(0.01)
                assert bench.groups.owed() == ["app"]
            assert await examined == ("running", "")
            new = worker.pid
            assert new not in (0, old)
            bench.groups.kill_exclusive()
            await wait_for_exit(new)

    asyncio.run(scenario())


def test_the_lock_of_a_package_manager_is_seen_from_another_process(tmp_path) -> None:
    path = tmp_path / "lock"
    code = f"from {is_upgrading.__module__} import *; print(is_upgrading([{str(path)!r}]))"
    with path.open("w") as file:
        assert not is_upgrading([str(path), "/missing"])
        fcntl.lockf(file, fcntl.LOCK_EX)
        assert subprocess.check_output([sys.executable, "-c", code]) == b"True\n"


def test_a_subshell_that_a_start_has_left_is_not_a_restart(tmp_path) -> None:
    """It has the command line of the script for as long as the service runs."""
    script = tmp_path / "agent"
    put_script(script, "exec 3<&0; (echo; read -r _ <&3; :) &")
    with subprocess.Popen([script, "start"], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as sh:
        sh.stdout.readline()
        sh.wait()
        assert not is_script_running(str(script))
