"""`quorumdog rejoin`: gives up this node's restored PostgreSQL data."""

from typing import Unpack

import click

from watchdog.cli.common.hints import DAEMON_PARAMS, HintingCommand
from watchdog.cli.common.local import DaemonOptions
from watchdog.cli.maintenance.takeover import ACCEPT_LOSS, choose_data


@click.command(cls=HintingCommand, params=[*DAEMON_PARAMS, ACCEPT_LOSS])
def command(*, accept_loss: bool, **where: Unpack[DaemonOptions]) -> None:
    """Discard this node's restored PostgreSQL data, and make the server a standby.

    A server that was restored or promoted outside quorumdog is never rewound or re-cloned
    automatically. This command shows what it would lose; confirm with --accept-loss. To keep its
    data instead, run `quorumdog takeover`.

    Exit code: 0 the rejoin has begun, 1 refused or not confirmed (the reason is printed), 3 the
    daemon is unreachable.
    """
    choose_data("rejoin", where, accept_loss=accept_loss)
