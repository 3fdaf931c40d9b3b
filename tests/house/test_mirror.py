"""Unit tests have the same structure as the packages, so that each test is easy to find.

`tests/unit/watchdog/wire/test_codec.py` tests `watchdog/wire/codec.py`. Tests that need sockets,
descriptors, or files in temporary folders are in `tests/shell`. Those that need another process or
a namespace are in `tests/system`; each module that has only such tests is listed here, with the
reason.
"""

import re
from collections.abc import Iterator

from tests.house.sources import Module, modules, none, parse, product, relative
from tests.support import REPOSITORY

ELSEWHERE = {
    "watchdog/__main__.py": "three lines; every system test runs them",
    "watchdog/clock.py": "reads the clock",
    "watchdog/core/events.py": "only names and types",
    "watchdog/core/effects.py": "only names and types",
    "watchdog/core/messages.py": "only names and types; bytes are tested in wire",
    "watchdog/guardian/__main__.py": "three lines; every system test runs them",
    "watchdog/guardian/rules/actions.py": "only names and types",
    "watchdog/guardian/cover.py": "changes the backstops: tests/system",
    "watchdog/guardian/errands.py": "threads of a change: tests/system",
    "watchdog/guardian/plan_change.py": "acts on the machine: tests/system",
    "watchdog/guardian/network/newcomers.py": "asks the network: tests/system",
    "watchdog/guardian/forks.py": "closes the descriptors of its process: tests/system",
    "watchdog/guardian/history_process.py": "forks: tests/system/test_history.py",
    "watchdog/guardian/machine.py": "acts on the machine: tests/system",
    "watchdog/guardian/main.py": "polls descriptors and children: tests/system",
    "watchdog/guardian/programs/children.py": "spawns: tests/system",
    "watchdog/guardian/programs/courier.py": "needs root: tests/system/test_reload.py",
    "watchdog/guardian/reloads.py": "spawns: tests/system/test_reload.py",
    "watchdog/guardian/programs/helpers.py": "spawns: tests/system",
    "watchdog/guardian/programs/hook_start.py": "spawns: tests/system",
    "watchdog/guardian/programs/restarts.py": "spawns: tests/system",
    "watchdog/guardian/network/vip.py": "changes interfaces: tests/system",
    "watchdog/shell/__main__.py": "inherits descriptors, ends its process: tests/system",
    "watchdog/web/__main__.py": "inherits a descriptor, ends its process: tests/system",
    "watchdog/guardian/programs/server_work.py": "spawns: tests/system",
    "watchdog/keeper/outside/adoption.py": "works on real servers: tests/system",
    "watchdog/keeper/outside/installation.py": "works on real servers: tests/system",
    "watchdog/keeper/outside/owner.py": "works on real servers: tests/system",
    "watchdog/keeper/outside/rejoin.py": "works on real servers: tests/system",
    "watchdog/keeper/outside/source.py": "works on real servers: tests/system",
    "watchdog/keeper/outside/standby.py": "works on real servers: tests/system",
    "watchdog/keeper/outside/starting.py": "works on real servers: tests/system",
    "watchdog/keeper/outside/state.py": "works on real servers: tests/system",
    "watchdog/keeper/outside/__main__.py": "works on real servers: tests/system",
    "watchdog/keeper/__main__.py": "inherits descriptors, ends its process: tests/system",
    "watchdog/guardian/programs/service_groups.py": "needs cgroups: tests/system",
    "watchdog/guardian/programs/services_end.py": "needs cgroups: tests/system",
    "watchdog/runner/__main__.py": "needs cgroups: tests/system",
    "watchdog/runner/escaped.py": "needs cgroups: tests/system",
    "watchdog/runner/run.py": "needs cgroups: tests/system",
    "watchdog/runner/worker.py": "needs cgroups: tests/system",
    "watchdog/runner/outside.py": "needs systemd: tests/boot",
    "watchdog/runner/units.py": "needs systemd: tests/boot",
    "lifecheck/parts.py": "only names and types",
    "watchdog/cli/demo/__init__.py": "runs everything below: tests/system/test_demo.py",
    "watchdog/cli/demo/client.py": "asks a real VIP: tests/system",
    "watchdog/cli/demo/lab.py": "makes namespaces: tests/system/test_cluster.py",
    "watchdog/cli/demo/loopback.py": "runs three daemons: tests/system/test_demo.py",
    "watchdog/cli/demo/namespaces.py": "runs three daemons: tests/system/test_demo.py",
    "watchdog/cli/demo/observe.py": "two lines, run by tests/system",
    "watchdog/cli/demo/outside.py": "enters namespaces: tests/system/test_cluster.py",
    "watchdog/cli/demo/processes.py": "looks at real processes: tests/system/test_cluster.py",
    "watchdog/cli/demo/service.py": "a process of its own: tests/system/test_demo.py",
    "watchdog/cli/demo/services.py": "starts processes: tests/system/test_demo.py",
    "watchdog/cli/demo/story.py": "breaks real daemons: tests/system/test_demo.py",
}


def _tests_of(path: str) -> tuple[str, ...]:
    folder, _, name = path.rpartition("/")
    stem = name.removesuffix(".py")
    parts = folder.split("/")
    return (
        f"tests/unit/{folder}/test_{stem}.py",
        f"tests/shell/test_{stem}.py",
        *(f"tests/shell/test_{part}_{stem}.py" for part in parts),
        f"tests/wire/test_{stem}.py",
    )


def mirror_faults(module: Module, existing: frozenset[str]) -> Iterator[str]:
    """Yield a fault if a module has no test file."""
    empty = len(module.tree.body) <= 1  # only a docstring
    if module.path in ELSEWHERE or empty or existing.intersection(_tests_of(module.path)):
        return
    first = _tests_of(module.path)[0].replace("test___init__", "test_init")
    if first not in existing:
        yield f"{module.path}: no {first} (nor a reason in tests/house/test_mirror.py)"


def _existing() -> frozenset[str]:
    return frozenset(module.path for module in modules("tests"))


def test_every_module_has_its_test() -> None:
    """The name of a module leads to its test."""
    existing = _existing()
    none(
        fault
        for module in product()
        if not module.path.endswith("watchdog/__init__.py")
        for fault in mirror_faults(module, existing)
    )


def test_every_unit_test_has_its_module() -> None:
    """If its module was renamed or removed, a test probably tests something else."""
    paths = {module.path for module in (*product(), *modules("bench"))}
    for path in sorted((REPOSITORY / "tests" / "unit").rglob("test_*.py")):
        subject = relative(path).removeprefix("tests/unit/").replace("/test_", "/")
        subject = subject.replace("/init.py", "/__init__.py")
        whole = re.sub(
            r"_[a-z]+\.py$", ".py", subject
        )  # test_codec_limits.py may test a part of codec.py
        assert {subject, whole} & paths, f"{relative(path)}: there is no {subject}"


def test_every_exemption_is_still_needed() -> None:
    """A module that has a test needs no exemption."""
    existing = _existing()
    none(
        f"{path}: has {found}; remove its exemption"
        for path in ELSEWHERE
        for found in existing.intersection(_tests_of(path))
    )


def test_the_mirror_check_sees_a_missing_test() -> None:
    """The check finds a fault in a bad sample."""
    module = parse("watchdog/wire/nothing.py", '"""Doc."""\nx = 1\ny = 2')
    assert list(mirror_faults(module, frozenset()))
    assert not list(mirror_faults(module, frozenset({"tests/unit/watchdog/wire/test_nothing.py"})))
