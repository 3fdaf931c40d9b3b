"""`quorumdog drill`: proves that the standbys can serve, by switching over to each and back.

The local daemon runs the drill. This command starts it, and prints its progress and result.
"""

import contextlib
import json
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Generator, Iterator
from typing import Final, Unpack

import click

from ipc import client
from ipc.requests import HOLD_MAX_MS
from watchdog.cli.common import arguments
from watchdog.cli.common.arguments import (
    DAEMON_PARAMS,
    JSON_HELP,
    HintingCommand,
    parse_duration_ms,
)
from watchdog.cli.common.local import (
    REFUSED_CODE,
    UNREACHABLE_CODE,
    DaemonOptions,
    DaemonSocket,
    fail,
    find,
    printable,
)
from watchdog.cli.operations.maintenance import confirm_move, wait_until_settled, warn_of_lost_slots
from watchdog.status.drill import DrillReport, DrillResult
from watchdog.status.parse import converted

POLL_S: Final = 0.2
TEST_S: Final = 30
TEST_OUTPUT_MAX: Final = 160


@click.command(cls=HintingCommand, params=[*DAEMON_PARAMS])
@click.argument("names", metavar="[STANDBY]...", nargs=-1)
@click.option("--yes", "-y", is_flag=True, help="Do not ask for confirmation.")
@click.option("--dry-run", is_flag=True, help="Only show which moves it would make.")
@click.option("--hold", metavar="TIME", help="How long each node must serve; by default 10s to 1m.")
@click.option(
    "--ignore-port",
    "ports",
    type=click.IntRange(1, 65535),
    multiple=True,
    metavar="PORT",
    help="A port that need not be open on the standbys.",
)
@click.option(
    "--test", metavar="COMMAND", help="A shell command that must succeed after each move."
)
@click.option("--json", "as_json", is_flag=True, help=JSON_HELP)
def command(
    *,
    names: tuple[str, ...],
    yes: bool,
    dry_run: bool,
    hold: str | None,
    ports: tuple[int, ...],
    test: str | None,
    as_json: bool,
    **where: Unpack[DaemonOptions],
) -> None:
    """Prove that the standbys can serve: switch over to each in turn, and back.

    Every move interrupts the service briefly. On each node the hook, the services and the checks
    must work, and the other nodes must reach the VIPs and the TCP ports that the original
    coordinator served. Run it on any node; name standbys to test only those. To verify logins and
    queries too, give --test a command that uses the service as your application does.

    After the first failure, or if you interrupt or kill this command, the daemon moves the service
    back. If only your terminal is disconnected, the drill continues, and `quorumdog status` shows
    the result.

    Exit code: 0 passed, 1 failed, refused or interrupted (the reason is printed), 3 the daemon is
    unreachable.
    """
    hold_ms = 0 if hold is None else int(parse_duration_ms(hold) or 0)
    if hold is not None and not 1000 <= hold_ms <= HOLD_MAX_MS:
        raise click.UsageError("--hold must be between 1s and 1h, such as 30s")
    if test is not None and not test.strip():
        raise click.UsageError("--test needs a command, such as 'curl -fsS http://10.0.0.100/'")
    daemon = find(**where)
    status = daemon.status()
    nodes = [arguments.node(name, status["nodes"]) for name in names]
    for name in nodes or [row["name"] for row in status["nodes"] if row["role"] == "member"]:
        status = wait_until_settled(daemon, status, name)
    fields: dict[str, object] = {"nodes": nodes, "hold_ms": hold_ms, "ignore_ports": ports}
    fields["has_test"] = test is not None
    report = _parsed(daemon.ask_new("drill", fields | {"dry_run": True}, "drill"))
    if report["result"] == DrillResult.PLANNED:
        route = printable(" -> ".join(report["route"]))
        if not as_json or not (yes or dry_run):
            click.echo(f"drill: {route}; each move interrupts the service briefly", err=as_json)
        warn_of_lost_slots(status)
        if not dry_run:
            if not yes:
                confirm_move("drill")
            report = _follow(daemon, fields, test or "", is_quiet=as_json)
    for line in [] if as_json else summary(report):
        click.echo(printable(line), err=report["result"] == DrillResult.REFUSED)
    if as_json:
        click.echo(json.dumps(report, indent=2))
    sys.exit(REFUSED_CODE if report["failure"] else 0)


def _parsed(body: dict[str, object]) -> DrillReport:
    report = converted(DrillReport, body)
    assert report is not None, "every object can be converted"
    return report


@contextlib.contextmanager
def caught_signals() -> Iterator[list[int]]:
    """Collect SIGINT and SIGTERM in the yielded list, and ignore SIGHUP.

    An SSH session to the VIP hangs up at every move, and that must not cancel the drill.
    """
    caught: list[int] = []
    with contextlib.ExitStack() as stack:
        stack.callback(signal.signal, signal.SIGHUP, signal.signal(signal.SIGHUP, signal.SIG_IGN))
        for number in (signal.SIGINT, signal.SIGTERM):
            before = signal.signal(number, lambda received, _: caught.append(received))
            stack.callback(signal.signal, number, before)
        yield caught


def run_test(shell_command: str) -> Generator[str | None, None, None]:
    """Run the --test command without blocking; each `next` polls it.

    Yield None while it runs. After that, always yield why it failed, or "" if it succeeded.
    """
    until_s = time.monotonic() + TEST_S
    with tempfile.TemporaryFile() as output:
        argv, unread = ("/bin/sh", "-c", shell_command), subprocess.DEVNULL
        process = subprocess.Popen(
            argv, stdin=unread, stdout=output, stderr=output, start_new_session=True
        )
        try:
            while (code := process.poll()) is None and time.monotonic() < until_s:
                yield None
        finally:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)
                process.wait()
        output.seek(max(0, output.seek(0, os.SEEK_END) - TEST_OUTPUT_MAX))
        said = " ".join(re.findall(r"[!-~]+", output.read().decode("latin-1")))
    what = f"took more than {TEST_S} s" if code is None else f"exited with code {code}"
    while True:
        yield "" if code == 0 else ": ".join(filter(None, (what, said)))


def _follow(
    daemon: DaemonSocket, fields: dict[str, object], test: str, *, is_quiet: bool
) -> DrillReport:
    with caught_signals() as signals, contextlib.ExitStack() as stack:
        tests: dict[int, Iterator[str | None]] = {}
        report, printed = _parsed(daemon.ask("drill", fields)), 0
        while report["result"] == DrillResult.RUNNING:
            time.sleep(POLL_S)
            request: dict[str, object] = {"id": report["id"], "cancel": bool(signals)}
            if (number := report["test"]) and number not in tests:
                tests[number] = stack.enter_context(contextlib.closing(run_test(test)))
            if number and (result := next(tests[number])) is not None:
                request |= {"test": number, "test_error": result}
            try:
                report = _parsed(client.call(daemon.socket, "drill", request, key=daemon.key))
            except (client.UnreachableError, client.RefusedError) as error:
                back = printable(f"`quorumdog switchover {report['route'][0]}` moves it back")
                advice = f"check the service with `quorumdog status` on another node; {back}"
                fail(UNREACHABLE_CODE, f"lost contact with the drill: {printable(error)}", advice)
            for line in [] if is_quiet else report["progress"][printed:]:
                click.echo(printable(line))
            printed = len(report["progress"])
            # The first signal cancels the drill. A second one also stops waiting for the move back.
            if signals[1:] and report["result"] == DrillResult.RUNNING:
                advice = "`quorumdog status` shows the result"
                fail(REFUSED_CODE, "the daemon moves the service back in the background", advice)
    return report


def summary(report: DrillReport) -> Iterator[str]:
    result, cause, leader = report["result"], report["failure"], report["coordinator"]
    if cause is None:
        yield from (f"not verified: {gap}" for gap in report["not_verified"])
        if result == DrillResult.PASSED:
            passed = ", ".join(report["route"][1:-1])
            yield f"drill passed: {passed} served, and {leader} is the coordinator again"
        return
    yield f"drill {result.upper() if result == DrillResult.FAILED else result}: {cause['text']}"
    if cause["remedy"]:
        yield f"remedy: {cause['remedy']}"
    if not report["moves"]:
        yield "nothing was moved"
        return
    judged = {move["to"] for move in report["moves"] if move["ok"] is not None}
    if untested := [name for name in report["route"][1:-1] if name not in judged]:
        yield f"not verified: {', '.join(untested)}"
    for name in (move["to"] for move in report["moves"] if move["ok"] is False):
        yield f"{name} is not ready until it passes `quorumdog drill {name}`"
    if report["serving"]:
        yield f"the service runs on {leader}"
    elif report["serving"] is None:
        yield f"the coordinator is {leader or 'not known'}"
    else:
        where = f"is still on {leader}" if leader else "has no coordinator"
        yield f"WARNING: the service {where}, and may be down; run `quorumdog status` now"
