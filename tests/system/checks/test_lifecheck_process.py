"""The lifecheck process on its own: it reports a real process exit, and exits with its guardian."""

import asyncio
import json
import os
import signal
import socket
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from tests.integration.lifecheck_node import FakeNode, eventually
from tests.integration.plans import plan_json
from watchdog.system import libc

SLEEPER = ["/bin/sleep", "86399.5"]
PROBE: dict[str, Any] = {
    "every_ms": 2000,
    "timeout_ms": 2000,
    "fails": 1,
    "rises": 1,
    "window_ms": 0,
    "start_delay_ms": 0,
}


def document(folder: Path) -> bytes:
    """A plan that watches the sleeper, and a port without a listener."""
    process = {
        "prefixes": [" ".join(SLEEPER)],
        "pidfile": None,
        "exe": None,
        "unit": None,
        "absent_for_ms": 0,
        "min_count": 1,
    }
    tcp = {"host": "127.0.0.1", "port": 1, "send": None, "expect": None}
    checks = [
        {
            "name": "sleeper",
            "when": "always",
            "on_fail": {"kind": "release"},
            "probes": [{"kind": "process", "options": process, **PROBE}],
        },
        {
            "name": "port",
            "when": "always",
            "on_fail": {"kind": "veto"},
            "probes": [{"kind": "tcp", "options": tcp, **PROBE}],
        },
    ]
    lifecheck = {
        "on_loss": "ignore",
        "deadtime_ms": 10_000,
        "accelerators": ["exiting_poll"],
        "checks": checks,
    }
    plan = plan_json("a", ["a"], 9000) | {"lifecheck": lifecheck}
    plan["node_process"]["ipc"]["path"] = str(folder / "socket")
    plan["node_process"]["lifecheck"]["expected"] = True
    return json.dumps(plan).encode()


def memory_file(data: bytes) -> int:
    """A descriptor that can be inherited."""
    descriptor = libc.memfd_create("plan")
    os.write(descriptor, data)
    return descriptor


@asynccontextmanager
async def lifecheck(
    folder: Path, guard: socket.socket, plan: bytes
) -> AsyncIterator[asyncio.subprocess.Process]:
    """The process, started as the guardian starts it."""
    fds = [memory_file(plan), guard.fileno()]
    names = ("--plan-fd", "--guard-fd")
    words = [word for name, fd in zip(names, fds, strict=True) for word in (name, str(fd))]
    argv = [sys.executable, "-I", "-m", "lifecheck", *words]
    with (folder / "log").open("wb") as log:
        process = await asyncio.create_subprocess_exec(*argv, pass_fds=fds, stderr=log)
    os.close(fds[0])
    try:
        yield process
    finally:
        if process.returncode is None:
            process.kill()
        await process.wait()


def play(
    folder: Path,
    scenario: Callable[[FakeNode, asyncio.subprocess.Process, socket.socket], Awaitable[None]],
) -> str:
    """Run `scenario` against the lifecheck process, and return its log."""

    async def run() -> None:
        node = FakeNode(folder / "socket")
        await node.start()
        theirs, ours = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        try:
            async with lifecheck(folder, ours, document(folder)) as process:
                ours.close()
                await scenario(node, process, theirs)
        finally:
            theirs.close()
            await node.stop()

    asyncio.run(run())
    return (folder / "log").read_text()


def test_a_killed_process_is_reported_with_its_reason(tmp_path: Path) -> None:
    """From SIGKILL to the report on the socket, with the real program."""

    async def scenario(
        node: FakeNode, process: asyncio.subprocess.Process, guardian: socket.socket
    ) -> None:
        sleeper = await asyncio.create_subprocess_exec(*SLEEPER)
        try:
            await node.until(lambda: node.verdicts[-1:] == ["alive"])
            await node.until(lambda: bool(node.said("report")[-1]["own"]["veto"]))
        finally:
            sleeper.kill()
        await node.until(lambda: node.verdicts[-1:] == ["dead"])
        await sleeper.wait()
        own = node.said("report")[-1]["own"]
        assert own["reason"].startswith("sleeper: ")
        assert " ".join(SLEEPER) in own["reason"]
        assert own["veto"].startswith("port: ")
        await eventually(lambda: "event=check_down" in (tmp_path / "log").read_text())

    play(tmp_path, scenario)


def test_lifecheck_exits_immediately_on_sigterm(tmp_path: Path) -> None:
    """The guardian waits for a second before it kills it."""

    async def scenario(
        node: FakeNode, process: asyncio.subprocess.Process, guardian: socket.socket
    ) -> None:
        await node.until(lambda: len(node.said("report")) > 0)
        process.send_signal(signal.SIGTERM)
        assert await asyncio.wait_for(process.wait(), 1) == 0

    assert "event=stopped" in play(tmp_path, scenario)


def test_lifecheck_exits_with_its_guardian(tmp_path: Path) -> None:
    """Only a new guardian starts a new one."""

    async def scenario(
        node: FakeNode, process: asyncio.subprocess.Process, guardian: socket.socket
    ) -> None:
        await node.until(lambda: len(node.said("report")) > 0)
        guardian.close()
        assert await asyncio.wait_for(process.wait(), 2) == 1

    assert "event=guardian_gone" in play(tmp_path, scenario)


def test_an_incompatible_plan_has_its_own_exit_code(tmp_path: Path) -> None:
    """Another try at once would not help."""

    async def run() -> None:
        theirs, ours = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with theirs, ours:
            async with lifecheck(tmp_path, ours, b'{"schema": 99}') as process:
                assert await asyncio.wait_for(process.wait(), 5) == 2

    asyncio.run(run())
    assert "lifecheck: the plan is invalid" in (tmp_path / "log").read_text()


def test_a_plan_with_an_unknown_probe_has_the_same_exit_code(tmp_path: Path) -> None:
    """During an upgrade the plan may contain new kinds."""
    plan = document(tmp_path).replace(b'"kind": "tcp"', b'"kind": "dance"')

    async def run() -> None:
        theirs, ours = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with theirs, ours:
            async with lifecheck(tmp_path, ours, plan) as process:
                assert await asyncio.wait_for(process.wait(), 5) == 2

    asyncio.run(run())
    assert "event=cannot_start" in (tmp_path / "log").read_text()
