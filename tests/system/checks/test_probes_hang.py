"""Probes on a mount that never answers: a real one, by FUSE, without a server.

The call hangs in its thread. Neither the loop nor the exit of the process may wait for it.
"""

import json
import subprocess
import sys
import time
from pathlib import Path
from typing import Final

from harness.deadlines import expect_in_time
from tests.support import REPOSITORY

PROGRAM: Final = """
import asyncio, ctypes, json, os, sys, time
from watchdog.plan.model import ProbePlan
from lifecheck.probes import PingSockets, make

folder = sys.argv[1]
device = os.open("/dev/fuse", os.O_RDWR)
data = f"fd={device},rootmode=40000,user_id=0,group_id=0".encode()
libc = ctypes.CDLL(None, use_errno=True)
assert libc.mount(b"nobody", folder.encode(), b"fuse", 0, data) == 0, ctypes.get_errno()

KINDS = {
    "file": {"path": folder + "/x", "age_max_ms": None},
    "log_growth": {"path": folder + "/x", "within_ms": 1},
    "log_match": {"path": folder + "/x", "pattern": "x", "hold_ms": 1},
    "disk": {"path": folder, "max_percent": 100, "clear_percent": 100},
    "command": {"argv": [folder + "/x"], "style": "exit", "output": None},
}

async def story():
    found = {}
    for kind, options in KINDS.items():
        probe = make(ProbePlan(kind, 1, 1, 1, 1, 0, 0, options), PingSockets(None, None))
        start = time.monotonic()
        try:
            async with asyncio.timeout(0.1):
                found[kind] = ["ended", await probe.run()]
        except TimeoutError:
            found[kind] = [probe.doing, await probe.run(), await probe.run()]
        found[kind].append(time.monotonic() - start)
        probe.close()
    return found

print(json.dumps(asyncio.run(story())), flush=True)
"""


def test_a_hung_mount_blocks_neither_the_loop_nor_the_exit(tmp_path: Path) -> None:
    """As with a dead NFS server. The second run reports at once that the first one still hangs."""
    folder = tmp_path / "mount"
    folder.mkdir()
    start = time.monotonic()
    ran = subprocess.run(
        ["unshare", "--mount", sys.executable, "-c", PROGRAM, str(folder)],
        cwd=REPOSITORY,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert ran.returncode == 0, ran.stderr
    expect_in_time(time.monotonic() - start < 30)
    found = json.loads(ran.stdout)
    assert set(found) == {"file", "log_growth", "log_match", "disk", "command"}
    for kind, (_, *outcomes, took_s) in found.items():
        expect_in_time(took_s < 0.5, kind)  # a longer hang is rounded up to "1 s"
        assert len(outcomes) == 2, (kind, outcomes)
        for ok, detail in outcomes:
            assert not ok
            assert str(folder) in detail
            assert detail.endswith(" has been hanging for 0 s"), detail
