"""The `quorumdog postgresql` group."""

import click

from watchdog.cli.common.arguments import Alias, HintingGroup
from watchdog.cli.operations.recovery import rejoin_command, takeover_command
from watchdog.cli.postgresql import clone, copy_config, restart
from watchdog.cli.postgresql.prepare import prepare


@click.group(cls=HintingGroup)
def command() -> None:
    """Set up and maintain the PostgreSQL servers.

    After `quorumdog init --postgresql`, run `prepare` on the node that has the data, and `clone` on
    every other node with a server.
    """


command.add_command(prepare)
command.add_command(clone.command)
command.add_command(restart.command)
command.add_command(copy_config.command)
command.add_command(Alias("promote", takeover_command, "takeover"))
command.add_command(Alias("rejoin", rejoin_command, "rejoin"))
