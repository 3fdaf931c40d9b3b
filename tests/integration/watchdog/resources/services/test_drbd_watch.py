"""The real handler and `DrbdWatch` with a fake DRBD. `make kernels` has the same cases."""

import asyncio
import contextlib
import os
import signal
import subprocess

import pytest

from harness.processes import put_script
from tests.integration.lifecheck_node import FakeLog
from tests.kernels.drbd_contract import CASES, Rig
from watchdog.resources.agents.calls import ENVIRONMENT
from watchdog.resources.services.ocf_environment import OcfEnvironment
from watchdog.resources.services.rules.drbd import HANDLER
from watchdog.resources.services.rules.state import PeerDisks

pytestmark = pytest.mark.slow
FAKE = r"""
set +e
cd "${0%/*}"
fence() {
    DRBD_RESOURCE=a "$PWD/run/fence-peer" &
    echo $! > handler
    wait $!
    code=$?
    rm handler
    [ $code = 4 ] && [ ! -e timed_out ] && echo Outdated > peer && rm -f suspended
}
case $1 in
events2)
    [ -e suspended ] && why=fencing || why=no
    echo "exists resource name:a suspended:$why"
    echo "exists device name:a volume:0 minor:0"
    echo "exists peer-device name:a volume:0 peer-disk:$(cat peer) resync-suspended:no" ;;
show) echo "fencing resource-and-stonith;" ;;
resume-io) rm suspended ;;
cut) echo DUnknown > peer; [ -e secondary ] || { touch suspended; fence & } ;;
heal) echo UpToDate > peer; rm -f suspended ;;
write) while [ -e suspended ]; do sleep 0.05; done ;;
promote) while [ -e secondary ]; do fence && rm secondary; done ;;
demote) touch secondary ;;
time_out) touch timed_out ;;
esac
"""


@pytest.fixture
def rig(tmp_path, monkeypatch):
    put_script(tmp_path / "drbdsetup", FAKE)
    put_script(tmp_path / "drbdadm", f"drbdsetup show; echo 'fence-peer {HANDLER};'")
    (tmp_path / "peer").write_text("UpToDate")
    for environment in (ENVIRONMENT, os.environ):
        monkeypatch.setitem(environment, "PATH", f"{tmp_path}:{environment['PATH']}")
    names = "cut", "heal", "write", "promote", "demote", "time_out"
    yield Rig({x: f"drbdsetup {x}" for x in names}, tmp_path / "run" / "fence-peer", "")
    (tmp_path / "suspended").unlink(missing_ok=True)
    (tmp_path / "secondary").unlink(missing_ok=True)
    with contextlib.suppress(OSError, ValueError):
        os.kill(int((tmp_path / "handler").read_text()), signal.SIGKILL)


@pytest.mark.parametrize("case", CASES)
def test_the_fake_meets_the_contract(rig, case):
    case(rig)


def test_a_query_from_before_the_call_does_not_end_the_exclusion(rig, tmp_path):
    async def overlap():
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(rig.watch.poll())
            await asyncio.sleep(0)
            (tmp_path / "run/a/x.waiting").touch()
            rig.watch.collect()

    asyncio.run(overlap())
    assert rig.cluster.nodes["a"].services["db"].peer_disks is PeerDisks.OUTDATED


@pytest.mark.usefixtures("rig")
def test_an_unanswered_handler_gives_up_only_if_nothing_is_suspended(tmp_path):
    put_script(tmp_path / "sleep", "echo >> polls; [ $(wc -l < polls) != 101 ] || rm suspended")
    (tmp_path / "suspended").touch()
    env = os.environ | {"DRBD_RESOURCE": "a"}
    assert subprocess.call([tmp_path / "run/fence-peer"], env=env, cwd=tmp_path) == 1
    assert (tmp_path / "polls").stat().st_size == 200
    assert not any((tmp_path / "run/a").iterdir())


def test_the_steps_of_the_runner_answer_a_request(rig, tmp_path, monkeypatch):
    handler = str(tmp_path / "run/fence-peer")
    monkeypatch.setattr("watchdog.resources.services.rules.drbd.HANDLER", handler)
    (tmp_path / "run/a/x.waiting").touch()

    async def steps():
        async with asyncio.TaskGroup() as tasks:
            planner = rig.cluster.nodes["a"]
            ocf = OcfEnvironment(planner, {}, str(tmp_path), {}, FakeLog(), tasks, lambda: None)
            for _ in range(2):
                ocf.step()
                rig.cluster.settle()
                ocf.watch_replication()
            ocf.forget("db")

    asyncio.run(steps())
    assert (tmp_path / "run/a/x.granted").exists()
