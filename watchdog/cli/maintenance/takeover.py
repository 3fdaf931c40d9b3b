"""`quorumdog takeover`: allows this node's standby to be promoted although commits may be lost."""

import sys
from typing import Unpack

import click

from watchdog.cli.common.hints import HintingCommand
from watchdog.cli.common.local import DAEMON_PARAMS, REFUSED_CODE, DaemonOptions, find, printable

REPLY_TIMEOUT_S = 10.0


@click.command(cls=HintingCommand, params=[*DAEMON_PARAMS])
@click.option("--accept-loss", is_flag=True, help="Proceed, and accept the reported data loss.")
def command(*, accept_loss: bool, **where: Unpack[DaemonOptions]) -> None:
    """Promote this node's PostgreSQL standby although commits may be lost.

    Use this when the last primary is lost and `quorumdog status` shows that the cluster waits for
    it. Run it on the node to promote, and confirm with --accept-loss. If the old primary returns,
    it becomes a standby, and its unreplicated commits are discarded.

    Exit code: 0 the node stands for election, 1 refused or not confirmed (the reason is printed), 3
    the daemon is unreachable.
    """
    daemon = find(**where)
    answer = daemon.ask("takeover", {"accept_loss": accept_loss}, timeout_s=REPLY_TIMEOUT_S)
    click.echo(printable(str(answer.get("MESSAGE", ""))))
    if not accept_loss:
        click.echo("to accept this, run `quorumdog takeover --accept-loss`")
        sys.exit(REFUSED_CODE)
