"""`quorumdog takeover`: makes this node's server the primary although commits may be lost."""

import sys
from typing import Unpack

import click

from watchdog.cli.common.hints import DAEMON_PARAMS, HintingCommand
from watchdog.cli.common.local import REFUSED_CODE, DaemonOptions, find, printable

REPLY_TIMEOUT_S = 10.0
ACCEPT_LOSS = click.Option(
    ["--accept-loss"], is_flag=True, help="Proceed, and accept the reported data loss."
)


@click.command(cls=HintingCommand, params=[*DAEMON_PARAMS, ACCEPT_LOSS])
def command(*, accept_loss: bool, **where: Unpack[DaemonOptions]) -> None:
    """Make this node's PostgreSQL server the primary although commits may be lost.

    Use this on a standby when `quorumdog status` shows that the cluster waits for a lost primary,
    or on a server that you have restored, upgraded or promoted yourself. It shows what would be
    lost; confirm with --accept-loss. All other servers then become standbys, including a running
    primary, and the commits that only they have are discarded.

    Exit code: 0 the node stands for election, 1 refused or not confirmed (the reason is printed), 3
    the daemon is unreachable.
    """
    choose_data("takeover", where, accept_loss=accept_loss)


def choose_data(verb: str, where: DaemonOptions, *, accept_loss: bool) -> None:
    """Send a command that loses data, and print the loss. Exit with 1 if it was only a preview."""
    daemon = find(**where)
    daemon.require_node()
    answer = daemon.ask(verb, {"accept_loss": accept_loss}, timeout_s=REPLY_TIMEOUT_S)
    for line in str(answer.get("MESSAGE", "")).split("\n"):
        click.echo(printable(line))
    if not accept_loss:
        click.echo(f"to accept this, run `quorumdog {verb} --accept-loss`")
        sys.exit(REFUSED_CODE)
    click.echo(f"the {verb} has begun; `quorumdog status` shows its progress")
