"""Some actions are allowed only in named files: read a clock, write a file, start a process, ...

Rule: these tables, and the files in them, show everything that the node process can do to the
machine. Each entry has a reason.
"""

import ast
from collections.abc import Iterator

import pytest

from tests.conventions.sources import (
    Module,
    aliases,
    calls,
    dotted,
    full_name,
    none,
    parse,
    product,
)
from tests.conventions.sources import within as below

CLOCK_READERS = {
    "watchdog/timing/clock.py": "the only clock",
    "watchdog/shell/transport/identity.py": "dates of a certificate, never used for decisions",
    "watchdog/shell/transport/refusals.py": "time of the last refusal, only shown",
}
CLOCK_PACKAGES = (
    "watchdog.core",
    "watchdog.wire",
    "watchdog.shell",
    "watchdog.guardian",
    "watchdog.web",
    "ipc.server",
)
NOT_A_READING = ("fromtimestamp", "fromisoformat", "strftime", "gmtime", "timedelta", "datetime")

SPAWNERS = {
    "watchdog/guardian/programs/spawning.py": "node process, helpers, hooks, restart actions",
    "watchdog/guardian/programs/privileged.py": "becomes lifecheck",
    "watchdog/guardian/sentinel.py": "forks the sentinel, before any thread",
    "watchdog/guardian/history_process.py": "forks the writer of the history, before any thread",
    "watchdog/guardian/container_init.py": "forks the guardian from process 1, before any thread",
    "watchdog/web/hang_timer.py": "tries timer_create in a child, before any thread",
    "watchdog/scripts/inspection.py": "has a shell parse a script",
    "watchdog/cli/daemon/run.py": "execs the guardian",
    "watchdog/cli/common/inherited.py": "restarts a command in a UTF-8 locale",
    "watchdog/cli/operations/drill.py": "`drill --test`",
    "watchdog/cli/workloads/hook.py": "`hook test`",
    "watchdog/cli/workloads/hook_timer.py": "`hook test` in a unit's sandbox",
    "watchdog/resources/agents/running.py": "a subreaper, and cat for the output of daemons",
    "watchdog/cli/setup/unit.py": "asks systemd for the restrictions of the daemon's unit",
    "watchdog/cli/demo/": "the demo's nodes and namespaces",
    "watchdog/resources/services/launcher.py": "systemd-run, to leave the unit",
    "watchdog/resources/services/mariadb_session.py": "a client that stays connected",
    "watchdog/resources/postgresql/files.py": "pg_controldata",
    "watchdog/resources/postgresql/trial_start.py": "postgres -C",
    "watchdog/resources/postgresql/admin/": "PostgreSQL's programs and systemctl",
    "watchdog/system/child_process.py": "command probes, service agents and psql",
}
SPAWNS = (
    "subprocess",
    "os.posix_spawn",
    "os.posix_spawnp",
    "watchdog.system.spawn",
    "os.fork",
    "os.forkpty",
    "os.system",
    "os.popen",
    "os.exec",
    "os.execv",
    "os.execve",
    "os.execvp",
    "os.execvpe",
    "os.spawn",
    "asyncio.create_subprocess_exec",
    "asyncio.create_subprocess_shell",
    "multiprocessing",
    "pty",
)

FILE_WRITERS = {
    "watchdog/shell/monitors/self_test.py": "a nameless file, to test the disk",
    "watchdog/shell/transport/identity.py": "a memfd, because OpenSSL loads a key only from a file",
}
FILE_WRITES = ("os.replace", "os.rename", "os.truncate", "os.ftruncate", "os.pwrite", "os.mkdir")
WRITE_METHODS = (".write_text", ".write_bytes", ".touch", ".mkdir")

STEPPERS = {
    "watchdog/shell/election_loop.py": "the one loop that runs the node",
    "watchdog/history/recording.py": "replays a recording through a fresh node",
}

CATCHERS = {
    "watchdog/shell/containment.py": "a bug in a prediction must not move the VIPs",
    "watchdog/shell/daemon.py": "the daemon's edge",
    "watchdog/shell/__main__.py": "the daemon's edge",
    "watchdog/shell/election_loop.py": "passes an exception from a callback to the daemon",
    "watchdog/guardian/main.py": "the daemon's edge",
    "watchdog/guardian/__main__.py": "the daemon's edge",
    "watchdog/guardian/sentinel.py": "the edge of the sentinel, which never returns",
    "watchdog/log/history_writer.py": "the history process's edge",
    "watchdog/web/__main__.py": "the health port's edge",
    "watchdog/resources/process.py": "the edge of the resource managers",
    "watchdog/scripts/runner.py": "the script runner's edge",
    "lifecheck/__main__.py": "the process's edge",
    "watchdog/cli/demo/": "cleans up after anything, then raises again",
}


def _allowed(path: str, table: dict[str, str]) -> bool:
    return any(path == entry or (entry[-1] == "/" and path.startswith(entry)) for entry in table)


def clock_faults(module: Module) -> Iterator[str]:
    """Yield calls that read a clock in a file without permission."""
    inside = any(below(module.name, package) for package in CLOCK_PACKAGES)
    if not inside or _allowed(module.path, CLOCK_READERS):
        return
    for line, name, _ in calls(module):
        first, last = name.partition(".")[0], name.rpartition(".")[2]
        reads = first in {"time", "datetime"} and last not in NOT_A_READING
        if reads or name.endswith("loop.time"):
            yield f"{module.path}:{line}: {name}(): only {', '.join(CLOCK_READERS)} read a clock"


def spawn_faults(module: Module) -> Iterator[str]:
    """Yield calls that start or replace a process in a file without permission."""
    if _allowed(module.path, SPAWNERS):
        return
    for line, name, _ in calls(module):
        if any(below(name, spawn) for spawn in SPAWNS):
            yield f"{module.path}:{line}: {name}(): only {', '.join(SPAWNERS)} may spawn"


def write_faults(module: Module) -> Iterator[str]:
    """Yield calls of the node process that write a file, except in storage."""
    if not below(module.name, "watchdog.shell") or _allowed(module.path, FILE_WRITERS):
        return
    for line, name, call in calls(module):
        writes = name in FILE_WRITES or name.endswith(WRITE_METHODS)
        if writes or _opens_for_writing(name, call):
            yield f"{module.path}:{line}: {name}(): only {', '.join(FILE_WRITERS)} write files"


def _opens_for_writing(name: str, call: ast.Call) -> bool:
    flags = {dotted(node) for argument in call.args for node in _attributes(argument)}
    if name == "os.open":
        return not flags.isdisjoint({"os.O_WRONLY", "os.O_RDWR", "os.O_CREAT"})
    modes = [*call.args, *(k.value for k in call.keywords if k.arg == "mode")]
    return name.rpartition(".")[2] == "open" and any(
        isinstance(mode, ast.Constant)
        and isinstance(mode.value, str)
        and len(mode.value) <= 3
        and not {"w", "a", "x", "+"}.isdisjoint(mode.value)
        for mode in modes
    )


def _attributes(node: ast.expr) -> Iterator[ast.Attribute]:
    return (inner for inner in ast.walk(node) if isinstance(inner, ast.Attribute))


def catch_faults(module: Module) -> Iterator[str]:
    """Yield handlers that catch all exceptions in a file without permission."""
    if _allowed(module.path, CATCHERS):
        return
    for node in module.nodes:
        if not isinstance(node, ast.ExceptHandler):
            continue
        caught = node.type.elts if isinstance(node.type, ast.Tuple) else [node.type]
        if any(c is None or dotted(c) in {"Exception", "BaseException"} for c in caught):
            yield f"{module.path}:{node.lineno}: catches everything; name the errors you expect"


def step_faults(module: Module) -> Iterator[str]:
    """Yield calls of Node.step outside of the one loop that may make them."""
    if _allowed(module.path, STEPPERS) or not below(module.name, "watchdog.shell"):
        return
    for line, name, _ in calls(module):
        if name.rpartition(".")[0].rpartition(".")[2].lstrip("_") == "node" and name.endswith(
            ".step"
        ):
            yield f"{module.path}:{line}: {name}(): only shell/election_loop.py steps the node"


def task_faults(module: Module) -> Iterator[str]:
    """Yield tasks outside of a TaskGroup, including those that ruff's table does not find."""
    known = aliases(module)
    for node in module.nodes:
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute):
            name = full_name(node.func, known)
            if name.endswith(("loop.create_task", "asyncio.create_task", "ensure_future")):
                yield f"{module.path}:{node.lineno}: {name}: tasks live in a TaskGroup"


CHECKS = [clock_faults, spawn_faults, write_faults, catch_faults, step_faults, task_faults]


@pytest.mark.parametrize("check", CHECKS, ids=lambda c: c.__name__)
def test_restricted_calls_occur_only_in_the_listed_files(check: object) -> None:
    """So only a few files must be read to know what a process can do to the machine."""
    assert callable(check)
    none(fault for module in product() for fault in check(module))


@pytest.mark.parametrize(
    ("path", "text"),
    [
        ("watchdog/shell/transport/peers.py", "import time\nx = time.monotonic()"),
        ("watchdog/shell/transport/peers.py", "from time import sleep\nsleep(1)"),
        ("watchdog/guardian/network/vip.py", "import subprocess\nsubprocess.run([])"),
        ("watchdog/guardian/network/vip.py", "import os\nos.fork()"),
        ("watchdog/shell/transport/peers.py", "open('/x', 'wb')"),
        ("watchdog/shell/transport/peers.py", "import os\nos.open('/x', os.O_RDWR | os.O_CREAT)"),
        ("watchdog/shell/transport/peers.py", "from pathlib import Path\nPath('x').write_text('')"),
        ("watchdog/core/node.py", "try:\n    pass\nexcept Exception:\n    pass"),
        ("watchdog/core/node.py", "try:\n    pass\nexcept (OSError, BaseException):\n    pass"),
        ("watchdog/core/node.py", "try:\n    pass\nexcept:\n    pass"),
        ("watchdog/shell/handlers/control.py", "self._node.step(1, 2)"),
        ("watchdog/shell/handlers/control.py", "loop.create_task(f())"),
    ],
)
def test_each_check_rejects_a_bad_sample(path: str, text: str) -> None:
    """Each check finds a fault in a bad sample."""
    module = parse(path, text)
    assert [fault for check in CHECKS for fault in check(module)]
