"""`quorumdog resume`: cancels a pause."""

from typing import Unpack

import click

from watchdog.cli.common.hints import DAEMON_PARAMS, HintingCommand
from watchdog.cli.common.local import DaemonOptions, find
from watchdog.cli.maintenance import options


@click.command(cls=HintingCommand, params=[*DAEMON_PARAMS])
def command(**where: Unpack[DaemonOptions]) -> None:
    """Cancel `quorumdog pause`. You can run this on any node.

    Health checks apply again immediately: a coordinator with a failed check hands over.

    Exit code: 0 done, 1 refused (the reason is printed), 3 the daemon is unreachable.
    """
    daemon = find(**where)
    daemon.status()
    click.echo(daemon.command("resume", {"by": options.user()}))
