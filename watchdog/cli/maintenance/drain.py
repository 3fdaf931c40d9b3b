"""`quorumdog drain`: makes a node temporarily ineligible to be the coordinator."""

import time
from typing import Final, Unpack

import click

from watchdog.cli.common import hints
from watchdog.cli.common.hints import HintingCommand
from watchdog.cli.common.local import (
    DAEMON_PARAMS,
    REFUSED_CODE,
    DaemonOptions,
    DaemonSocket,
    fail,
    find,
    printable,
)
from watchdog.cli.maintenance import options

POLL_S: Final = 0.05
WAIT_S: Final = 30.0


@click.command(cls=HintingCommand)
@click.argument("name", metavar="NODE")
@click.option("--for", "span", metavar="TIME", help=options.FOR_HELP)
@click.option("--forever", is_flag=True, help=options.FOREVER_HELP)
@click.option("--off", is_flag=True, help="Cancel the drain, so that the node is eligible again.")
@click.option("--reason", default="", callback=options.reason, help=options.REASON_HELP)
def command(
    *,
    name: str,
    span: str | None,
    forever: bool,
    off: bool,
    reason: str,
    **where: Unpack[DaemonOptions],
) -> None:
    """Keep a node from being the coordinator during maintenance. It still votes.

    Example: quorumdog drain beta --for 2h --reason "new disk"

    To finish early: quorumdog drain beta --off

    If NODE is the coordinator, it hands over first, and this command returns when another node has
    taken over; if no other node is eligible, the drain is refused. A drain survives daemon restarts
    and reboots. You can run this command on any node.

    Exit code: 0 done, 1 refused or not handed over (the reason is printed), 3 the daemon is
    unreachable.
    """
    if off and (span is not None or forever):
        raise click.UsageError("--off cannot be combined with --for or --forever")
    fields: dict[str, object] = {"off": True}
    if not off:
        fields = {"reason": reason, **options.duration_fields(span, forever=forever)}
    daemon = find(**where)
    status = daemon.status()
    name = hints.node(name, status["nodes"])
    fields |= {"node": name, "by": options.user()}
    click.echo(daemon.command("drain", fields))
    if not off and status["coordinator"] == name:
        _wait(daemon, name)


command.params += DAEMON_PARAMS


def _wait(daemon: DaemonSocket, name: str) -> None:
    body = daemon.status()
    timeout_s = WAIT_S + body["handover_timeout_s"]  # services stop first
    for _ in range(int(timeout_s / POLL_S)):
        if body["coordinator"] not in {None, name}:
            click.echo(f"coordinator is {printable(body['coordinator'])}")
            return
        time.sleep(POLL_S)
        body = daemon.status()
    fail(
        REFUSED_CODE,
        f"{name} is still the coordinator: no other node was ready within {timeout_s:g} s",
        "it hands over as soon as one is ready; `quorumdog status` shows the reasons",
        f"`quorumdog drain {name} --off` cancels the drain",
    )
