"""The whole node process with real core, disk, sockets and control. Only the guardian is simulated.

A cluster of one node is a quorum by itself, so no peers are needed for a start, a lease, commands
and a stop.
"""

import asyncio
import contextlib
import json
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from ipc.binding import SocketPathError
from ipc.client import RefusedError, call
from tests.integration.guardian import FakeGuardian
from tests.integration.plans import changed, plan_json
from tests.integration.ports import free_port
from tests.unit.watchdog.recordings import replayed
from tests.unit.watchdog.shell import samples
from watchdog.child import packets
from watchdog.history.recording import FILES_MAX
from watchdog.log.writer import LogWriter
from watchdog.plan.model import IpcPlan, MemberPlan, Plan
from watchdog.shell.daemon import NodeDaemon, NodeInputs, NodeStartError
from watchdog.shell.state_file import StateFileError
from watchdog.shell.transport.identity import Secret
from watchdog.shell.transport.sockets import ListenError
from watchdog.system import libc
from watchdog.timing.instant import MS

KEY = Secret(bytes(range(32)))


@pytest.fixture(autouse=True)
def _signals() -> Iterator[None]:
    """Reset the signals that the daemon ignores, for the test runner."""
    ignored = (signal.SIGINT, signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2)
    before = {number: signal.getsignal(number) for number in ignored}
    yield
    for number, handler in before.items():
        signal.signal(number, handler)


@dataclass(frozen=True, slots=True)
class DaemonRig:
    """One daemon, its guardian, its socket and its log."""

    plan: Plan
    guardian: FakeGuardian
    log_file: Path

    async def until(self, what: str, is_so: Callable[[dict[str, object]], bool]) -> None:
        """Ask for the status until `is_so` is true for it."""
        body: dict[str, object] = {}
        for _ in range(500):
            try:
                body = await asyncio.to_thread(call, Path(self.plan.node.ipc.path), "status")
            except Exception:  # noqa: BLE001 not there yet
                await asyncio.sleep(0.02)
                continue
            if is_so(body):
                return
            await asyncio.sleep(0.02)
        pytest.fail(f"never {what}: {json.dumps(body)}")

    async def until_escalated(self) -> None:
        """Wait until the only node is coordinator and has escalated."""
        await self.until("escalated", lambda body: body["escalated"] is True)

    def log(self) -> str:
        """The log of the daemon."""
        return self.log_file.read_text()


def lonely_plan(folder: Path, port: int) -> Plan:
    """The plan of a cluster of one node, with short times so that tests are fast."""
    timing = replace(samples.plan().timing, soft_ns=420 * MS, hard_ns=550 * MS, promise_ns=585 * MS)
    return samples.plan(
        data_dir=str(folder),
        scheduling="normal",
        port=port,
        listen="127.0.0.1",
        address="127.0.0.1",
        members=(MemberPlan("alpha", "127.0.0.1", port, 1, 1, is_witness=False),),
        timing=timing,
        ipc=IpcPlan(str(folder / "s"), None, (), None),
        vips=(),
    )


def inputs(plan: Plan, guardian: FakeGuardian) -> NodeInputs:
    """What the guardian gives to the node process."""
    return NodeInputs(plan, KEY, guardian.node_end, guardian.questions)


def play(plan: Plan, story: Callable[[DaemonRig], Awaitable[None]]) -> tuple[int, DaemonRig]:
    """Run a daemon and `story` beside it. Returns the exit code and the stage."""
    log_file = Path(plan.node.data_dir) / "log"
    descriptor = os.open(log_file, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
    log = LogWriter(plan.node.name, "node", fd=descriptor)
    rig = DaemonRig(plan, FakeGuardian(), log_file)

    async def run() -> int:
        rig.guardian.open()
        async with asyncio.timeout(20), asyncio.TaskGroup() as tasks:
            daemon = tasks.create_task(NodeDaemon(inputs(plan, rig.guardian), log).run())
            await story(rig)
            code = await daemon
        rig.guardian.close()
        return code

    try:
        return asyncio.run(run()), rig
    finally:
        rig.guardian.discard()
        log.close()
        os.close(descriptor)


async def stop(rig: DaemonRig) -> None:
    """Stop the daemon as a service manager does."""
    await rig.until_escalated()
    os.kill(os.getpid(), signal.SIGTERM)


@pytest.fixture
def plan(tmp_path: Path) -> Plan:
    """A cluster of one node."""
    return lonely_plan(tmp_path, free_port())


def test_a_single_node_bootstraps_escalates_and_stops_cleanly(plan: Plan) -> None:
    """The full life cycle: start-up wait, election, lease, SIGTERM, teardown, exit 0."""
    code, rig = play(plan, stop)
    assert code == 0
    kinds = [type(packet) for packet in rig.guardian.heard]
    assert kinds[0] is packets.NodeUp
    assert kinds.count(packets.ArmExitRelease) == 1
    assert kinds.index(packets.Escalate) < kinds.index(packets.Deescalate)
    assert "event=election_won level=info node=alpha part=node state=COORDINATOR" in rig.log()
    assert not Path(plan.node.ipc.path).exists()


def test_state_survives_and_the_epoch_rises(plan: Plan) -> None:
    """The second process must have a higher epoch than the first."""
    played = [play(plan, stop) for _ in range(2)]
    assert [code for code, _ in played] == [0, 0]
    epochs = [
        packet.epoch
        for _, rig in played
        for packet in rig.guardian.heard
        if isinstance(packet, packets.Escalate)
    ]
    assert epochs[0] < epochs[-1]
    assert "part=node amnesiac=false term=" in played[1][1].log()


def test_status_describes_the_only_node(plan: Plan) -> None:
    """Through the socket, as the command line does."""

    async def story(rig: DaemonRig) -> None:
        await rig.until_escalated()
        body = await asyncio.to_thread(call, Path(plan.node.ipc.path), "status")
        assert body["coordinator"] == "alpha"
        assert body["quorum"] == {"have": 1, "need": 1, "ok": True}
        assert body["last_move"] is not None
        assert body["scheduling"] == "normal"
        await stop(rig)

    assert play(plan, story)[0] == 0


def test_switchover_without_a_candidate_is_refused_with_the_reason(plan: Plan) -> None:
    """Otherwise an operator would wait in vain."""

    async def story(rig: DaemonRig) -> None:
        await rig.until_escalated()
        attempts: list[dict[str, object]] = [{}, {"to": "beta"}, {"dry_run": True}, {"to": "alpha"}]
        for fields in attempts:
            with pytest.raises(RefusedError) as caught:
                await asyncio.to_thread(call, Path(plan.node.ipc.path), "switchover", fields)
            assert caught.value.kind == "6"
        await stop(rig)

    assert play(plan, story)[0] == 0


def test_losing_the_guardian_stops_the_process(plan: Plan) -> None:
    """A node without a guardian cannot keep its deadline, so it must not lead."""

    async def story(rig: DaemonRig) -> None:
        await rig.until_escalated()
        rig.guardian.close()

    code, rig = play(plan, story)
    assert code == 1
    assert "name=GUARDIAN_LOST" in rig.log()


def test_an_exception_in_a_callback_stops_the_process(plan: Plan) -> None:
    """asyncio would only print it. Exiting makes the guardian release the VIPs."""

    async def story(rig: DaemonRig) -> None:
        await rig.until_escalated()
        asyncio.get_running_loop().call_soon(list[int]().pop)

    with pytest.raises(ExceptionGroup) as caught:
        play(plan, story)
    assert caught.group_contains(IndexError, depth=2)


def test_recording_replays_to_the_same_effects(plan: Plan, tmp_path: Path) -> None:
    """So a recording from a user shows what has happened there."""
    plan = changed(plan, record=str(tmp_path / "record"))
    code, _ = play(plan, stop)
    assert code == 0
    assert replayed(tmp_path / "record") > 10


def test_an_unwritable_recording_path_fails_start_up(plan: Plan, tmp_path: Path) -> None:
    """Otherwise the operator would find no recording afterwards."""
    guardian = FakeGuardian()
    with pytest.raises(NodeStartError, match="cannot record to"):
        NodeDaemon(
            inputs(changed(plan, record=str(tmp_path / "none" / "r")), guardian),
            LogWriter("alpha", "node"),
        )
    guardian.discard()


def test_a_recording_without_space_does_not_stop_the_node(plan: Plan, tmp_path: Path) -> None:
    """All file names may be used up after many restarts, or the disk may be full."""
    wanted = tmp_path / "record"
    for name in ("record", *(f"record.{number}" for number in range(1, FILES_MAX))):
        (tmp_path / name).touch()

    async def story(rig: DaemonRig) -> None:
        await rig.until_escalated()
        await rig.until("warned", lambda body: "nothing is recorded" in str(body["warnings"]))
        await stop(rig)

    code, rig = play(changed(plan, record=str(wanted)), story)
    assert code == 0
    assert "event=not_recording" in rig.log()


def test_a_second_daemon_is_refused_because_the_socket_is_in_use(plan: Plan) -> None:
    """It must not disturb the first one."""

    async def story(rig: DaemonRig) -> None:
        await rig.until_escalated()
        guardian = FakeGuardian()
        second = NodeDaemon(inputs(plan, guardian), LogWriter("alpha", "node"))
        with pytest.raises(SocketPathError, match="another daemon"):
            await second.run()
        guardian.discard()
        await stop(rig)

    assert play(plan, story)[0] == 0


def test_a_port_in_use_fails_start_up(plan: Plan) -> None:
    """The text says which port and what to do."""

    async def story(rig: DaemonRig) -> None:
        return

    with socket.socket() as other:
        other.bind((plan.node.listen, plan.node.port))
        other.listen()
        with pytest.raises(ExceptionGroup) as caught:
            play(plan, story)
    assert caught.group_contains(ListenError, match="cannot listen on 127")


def test_a_directory_as_state_file_fails_start_up(plan: Plan) -> None:
    """Before any socket is opened."""
    (Path(plan.node.data_dir) / "state").mkdir()
    guardian = FakeGuardian()
    with pytest.raises(StateFileError, match="directory"):
        NodeDaemon(inputs(plan, guardian), LogWriter("alpha", "node"))
    guardian.discard()


def test_an_unknown_socket_group_fails_start_up(plan: Plan) -> None:
    """Only the node's own machine knows the groups for [ipc] group."""
    ipc = replace(plan.node.ipc, group="no-such-group-here")

    async def story(rig: DaemonRig) -> None:
        return

    with pytest.raises(ExceptionGroup) as caught:
        play(changed(plan, ipc=ipc), story)
    assert caught.group_contains(NodeStartError, match="no group is called")


def test_python_without_assertions_is_refused() -> None:
    """The assertions are safety checks. Without them two nodes could hold the VIPs."""
    argv = [sys.executable, "-O", "-m", "watchdog.shell"]
    found = subprocess.run(argv, capture_output=True, text=True, check=False)
    assert found.returncode == 1
    assert "run without it" in found.stderr


def test_a_guardian_of_another_version_is_refused() -> None:
    """After an upgrade the old guardian still runs, and would read our packets wrongly."""
    with contextlib.ExitStack() as open_files:
        document = plan_json("alpha", ["alpha"], 9000) | {"packets": 1}
        fds = {"plan": libc.memfd_create("plan"), "key": libc.memfd_create("key")}
        os.write(fds["plan"], json.dumps(document).encode())
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        fds["guard"] = theirs.detach()
        for fd in fds.values():
            open_files.callback(os.close, fd)
        open_files.callback(ours.close)
        options = [word for name, fd in fds.items() for word in (f"--{name}-fd", str(fd))]
        argv = [sys.executable, "-m", "watchdog.shell", *options]
        found = subprocess.run(
            argv, pass_fds=tuple(fds.values()), capture_output=True, text=True, check=False
        )
    assert found.returncode == 2
    assert "restart the service" in found.stderr
