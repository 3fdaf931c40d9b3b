"""`quorumdog demo`: runs three real nodes on this machine, breaks them, and measures the outages.

As root, each node has its own network namespace, and there is a real VIP. Otherwise the three
nodes share the loopback interface and run only hooks. The demo ends by itself and cleans up, also
after Ctrl-C. The exit code is 0 only if every fault was survived with at most one holder.
"""

import os
import shutil
import sys
import tempfile
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import Final

import click

from watchdog.cli.demo import journal, loopback, namespaces, scenario, temporary, timeline
from watchdog.cli.demo.interrupt import Interrupt, InterruptedDemoError, TooLateError
from watchdog.cli.demo.lab import LabError
from watchdog.cli.setup.privileges import best_scheduling

NAMES: Final = ("alpha", "beta", "gamma")
NOT_WELL: Final = 1
INTERRUPTED: Final = 130
SYSTEM_TOOLS: Final = ":/usr/sbin:/sbin"
"""Folders of `ip` and `nft`, which the PATH of a normal Debian user does not contain."""
STAY_POLL_S: Final = 3600.0
LINES_SHOWN: Final = 8


@click.command()
@click.option("--keep", type=click.Path(file_okay=False), help="Keep observations and logs here.")
@click.option("--stay", is_flag=True, help="No faults; keep the nodes running until Ctrl-C.")
@click.option("--plant-two-holders", "plant", is_flag=True, help="Show that two would be noticed.")
@click.option("--loopback", "on_loopback", is_flag=True, help="As without root: hooks only.")
@click.option("--enclosed", is_flag=True, hidden=True)
def command(
    *, keep: str | None, stay: bool, plant: bool, on_loopback: bool, enclosed: bool
) -> None:
    """Run three real nodes on this machine, break them, and measure.

    Exit code: 0 all faults survived with one holder at most, 1 not so, 130 interrupted.
    """
    os.environ["PATH"] = os.environ.get("PATH", "") + SYSTEM_TOOLS
    is_local = on_loopback or os.geteuid() != 0
    if is_local and not enclosed and not stay:
        _enclose()
    interrupt = Interrupt()
    try:
        # The root folder belongs to this user only if `loopback` has created it.
        is_root_ours = enclosed and os.geteuid() != 0
        with _folder(keep, "/" if is_root_ours else temporary.choose()) as folder:
            sys.exit(
                _run(folder, interrupt, stay=stay, plant=plant, local=is_local, enclosed=enclosed)
            )
    finally:
        interrupt.release()


def _enclose() -> None:
    """Restart this program in a network namespace of its own, if that is allowed."""
    around, _ = loopback.enclosure()
    if around:
        again = [sys.executable, "-I", "-m", "watchdog", *sys.argv[1:], "--enclosed"]
        sys.stdout.flush()
        os.execvp(around[0], [*around, *again])


@contextmanager
def _folder(keep: str | None, parent: str | None) -> Iterator[Path]:
    """Create a folder for one run; at the end copy results to `keep`, and remove the folder."""
    folder = Path(tempfile.mkdtemp(prefix="quorumdog-demo-", dir=parent))
    folder.chmod(0o755)  # the node process may have another user
    try:
        yield folder
    finally:
        if keep is not None:
            _copy(folder, Path(keep))
        shutil.rmtree(folder, ignore_errors=True)


def _copy(folder: Path, keep: Path) -> None:
    """Keep observations, logs and configurations; keys and state are not copied."""
    for source in (folder / "observations.jsonl", *folder.glob("*/log"), *folder.glob("*/*.conf")):
        if source.is_file():
            target = keep / source.relative_to(folder)
            target.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(source, target)


def _run(
    folder: Path, interrupt: Interrupt, *, stay: bool, plant: bool, local: bool, enclosed: bool
) -> int:
    """Run the demo and print the result; return the exit code."""
    failure: str | None = None
    try:
        with _scene(folder, interrupt, local=local, enclosed=enclosed) as scene:
            coordinator = scenario.begin(scene)
            if stay:
                _stay(scene)
            elif plant:
                scenario.plant_two_holders(scene, coordinator)
            else:
                scenario.play(scene, coordinator)
    except InterruptedDemoError:
        pass
    except (TooLateError, LabError, OSError) as error:
        failure = str(error)
    if interrupt.requested:
        click.echo("interrupted; everything was stopped and removed", err=True)
        return 0 if stay and failure is None else INTERRUPTED
    return _report(folder, failure)


def _scene(
    folder: Path, interrupt: Interrupt, *, local: bool, enclosed: bool
) -> AbstractContextManager[scenario.DemoContext]:
    scheduling = best_scheduling()
    if local:
        why = "not as root: " if os.geteuid() != 0 else ""
        click.echo(f"{why}three nodes on 127.0.0.1 to .3, hooks only ({scheduling})")
        return loopback.scene(folder, NAMES, scheduling, interrupt, _say, enclosed=enclosed)
    click.echo(f"three nodes in network namespaces, with a real VIP (scheduling: {scheduling})")
    return namespaces.scene(folder, NAMES, scheduling, interrupt, _say, f"qd{os.getpid()}")


def _say(text: str) -> None:
    click.echo(f"  ... {text}")


def _stay(scene: scenario.DemoContext) -> None:
    click.echo("\nThe nodes run until Ctrl-C. In another terminal:\n")
    for name in scene.cluster.names:
        click.echo(f"  {_quorumdog()} status --watch --config {scene.cluster.config(name)}")
    sys.stdout.flush()
    while True:
        scene.cluster.interrupt.pause(STAY_POLL_S)


def _quorumdog() -> str:
    return str(Path(sys.executable).with_name("quorumdog"))


def _report(folder: Path, failure: str | None) -> int:
    file = folder / "observations.jsonl"
    observations = journal.read(file) if file.exists() else []
    click.echo(timeline.render(observations))
    found = timeline.problems(observations)
    if failure is not None:
        found.append(failure)
        _show_logs(folder)
    for problem in found:
        click.echo(f"PROBLEM: {problem}", err=True)
    click.echo("NOT WELL: see above" if found else "all went well")
    return NOT_WELL if found else 0


def _show_logs(folder: Path) -> None:
    for log in sorted(folder.glob("*/log")):
        lines = log.read_text(encoding="utf-8", errors="replace").splitlines()
        wrong = [line for line in lines if "level=info" not in line]
        click.echo(f"--- what went wrong on {log.parent.name}, by its log", err=True)
        for line in wrong[:LINES_SHOWN] or lines[-LINES_SHOWN:]:
            click.echo(f"    {line}", err=True)
