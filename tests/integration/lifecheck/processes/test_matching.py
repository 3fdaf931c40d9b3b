"""Which processes a rule matches: command line, program, pidfile and unit, with real processes."""

import asyncio
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from harness.process_lab import (
    ACCELERATED,
    control_group,
    prefix,
    sleeper,
    state,
    title,
    until,
    watching,
)
from lifecheck.processes.matching import Matcher, ProcessRule, has_exited, scan_once
from tests.support import REPOSITORY

Names = tuple[str, ...]
LOOKS_AS_NOBODY = """
import os, sys
from watchdog.system import procfs
from lifecheck.processes.matching import Matcher, ProcessRule
os.setgroups([])
os.setgid(65534)
os.setuid(65534)
matcher = Matcher([ProcessRule(exe=sys.argv[1])])
print(sum(bool(matcher.find(pid)) for pid in procfs.pids()), matcher.error(0))
"""


def pids(rule: ProcessRule) -> list[int]:
    """The pids that one look finds."""
    return [match.pid for match in scan_once(rule).found]


async def found(rule: ProcessRule, *expected: int) -> None:
    """Wait until a scan finds exactly the `expected` pids.

    After an exec, the command line is briefly empty.
    """
    await until(lambda: pids(rule) == sorted(expected))


def test_options_of_a_probe_become_a_rule() -> None:
    """In the form of the plan. Missing options are not checked."""
    options = {"prefixes": ["a", "b"], "pidfile": None, "exe": "/x", "min_count": 2}
    assert ProcessRule.of(options, 500) == ProcessRule(("a", "b"), None, "/x", None, 2, 500)
    assert ProcessRule.of({"unit": "x"}) == ProcessRule(unit="x")


def test_a_prefix_is_compared_with_space_separated_arguments() -> None:
    """`sleep 30` is also the beginning of `sleep 300`. With a blank at the end it is not."""

    async def story() -> None:
        name = title()
        with sleeper(name) as child:
            await found(ProcessRule(prefixes=(f"{name} 30",)), child.pid)
            assert pids(ProcessRule(prefixes=(f"{name} 300 ",))) == [child.pid]
            assert pids(ProcessRule(prefixes=(f"{name} 30 ",))) == []
            assert pids(ProcessRule(prefixes=(f" {name}",))) == []
            assert scan_once(prefix(name)).found[0].command == f"{name} 300"

    asyncio.run(story())


def test_the_watch_does_not_find_itself() -> None:
    """The command line of the watch itself may contain the prefix."""
    assert os.getpid() not in pids(ProcessRule(exe=sys.executable))


@ACCELERATED
def test_a_program_is_identified_by_its_executable(names: Names, tmp_path: Path) -> None:
    """Not by its name. Symbolic links in the rule are followed."""
    program, link = tmp_path / "program", tmp_path / "link"
    shutil.copy("/bin/sleep", program)
    link.symlink_to(program)

    async def story() -> None:
        async with watching(ProcessRule(exe=str(link)), names=names) as watched:
            assert watched.alive() == 0
            with sleeper(title(), str(program)) as child:
                await watched.until_pids(child.pid)
                child.kill()
                await watched.until_alive(0)

    asyncio.run(story())


@ACCELERATED
def test_a_pidfile_names_the_process(names: Names, tmp_path: Path) -> None:
    """Also after it was written again. Errors in it are reported."""
    file = tmp_path / "pid"

    async def story() -> None:
        async with watching(ProcessRule(pidfile=str(file)), names=names) as watched:
            assert "No such file" in watched.counts().detail
            with sleeper(title()) as first, sleeper(title()) as second:
                file.write_text(f"{first.pid}\nmore\n")
                await watched.until_pids(first.pid)
                file.write_text(f"{second.pid}")
                first.kill()
                await watched.until_pids(second.pid)
                second.kill()
                await watched.until_alive(0)
                assert f"pid {second.pid} ended" in watched.counts().detail

    asyncio.run(story())


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("", "has no process number"),
        ("-5", "has no process number"),
        ("postgres", "does not begin with a number"),
        ("9" * 63, ""),
    ],
)
def test_a_pidfile_with_arbitrary_content_is_handled(text: str, why: str, tmp_path: Path) -> None:
    """Another program writes it."""
    file = tmp_path / "pid"
    file.write_text(text)
    matcher = Matcher([ProcessRule(pidfile=str(file))])
    matcher.refresh()
    assert matcher.error(0) == (f"pidfile {file}: {why}" if why else "")
    assert pids(ProcessRule(pidfile=str(file))) == []


def test_a_pidfile_with_the_pid_of_another_process_is_reported(tmp_path: Path) -> None:
    """The file of a dead service may stay, and its pid is used again."""
    pidfile = tmp_path / "pid"
    with sleeper(name := title()) as child:
        pidfile.write_text(f" {child.pid} \n")
        error = scan_once(ProcessRule(prefixes=("other",), pidfile=str(pidfile))).error
        assert error.startswith(f"pidfile {pidfile}: process {child.pid} is `")
    assert name
    assert scan_once(ProcessRule(pidfile=str(pidfile))).error.endswith(
        f"there is no process {child.pid}"
    )


def test_all_given_options_must_match(tmp_path: Path) -> None:
    """An old pidfile may name another process by now, whose command line does not match."""
    file, name = tmp_path / "pid", title()

    async def story() -> None:
        with sleeper(title()) as stranger, sleeper(name) as child:
            rule = prefix(name)._replace(pidfile=str(file))
            file.write_text(str(stranger.pid))
            await found(prefix(name), child.pid)
            assert pids(rule) == []
            file.write_text(str(child.pid))
            assert pids(rule) == [child.pid]
            assert pids(rule._replace(exe="/bin/false")) == []

    asyncio.run(story())


@pytest.mark.needs("cgroups")
@ACCELERATED
def test_a_unit_is_its_control_group(names: Names) -> None:
    """All processes in it and below it, with any name. The unit may start later and stop."""

    async def story() -> None:
        unit = f"{title()}.service"
        rule = ProcessRule(unit=unit.removesuffix(".service"))
        async with watching(rule, names=names) as watched:
            assert "no control group" in watched.counts().detail
            with control_group(unit) as group, sleeper(title()) as child, sleeper(title()) as two:
                (group / "inner").mkdir()
                (group / "cgroup.procs").write_text(str(child.pid))
                await watched.until_pids(child.pid)
                (group / "inner" / "cgroup.procs").write_text(str(two.pid))
                await watched.until_alive(2)
                child.kill()
                two.kill()
                await watched.until_alive(0)

    asyncio.run(story())


@pytest.mark.needs("other_users")
def test_a_missing_permission_to_read_executables_is_reported(tmp_path: Path) -> None:
    """Only root and the same user can read them.

    The check must not just report that nothing runs.
    """
    program = shutil.copy("/bin/sleep", tmp_path)
    with sleeper(title(), program):
        words = [sys.executable, "-c", LOOKS_AS_NOBODY, program]
        done = subprocess.run(words, cwd=REPOSITORY, check=True, capture_output=True, text=True)
    assert done.stdout.startswith("0 the programs of ")
    assert "use process= or pidfile= instead" in done.stdout


def test_a_zombie_counts_as_exited() -> None:
    """A one-time scan has no pidfd to detect this."""

    async def story() -> None:
        name = title()
        with sleeper(name) as child:
            await found(prefix(name), child.pid)
            assert not has_exited(child.pid)
            child.kill()
            await until(lambda: state(child.pid) == "Z")
            assert has_exited(child.pid)
        assert has_exited(child.pid)

    asyncio.run(story())
