"""The `quorumdog postgresql` group."""

import click

from watchdog.cli.common.arguments import HintingGroup
from watchdog.cli.postgresql import clone
from watchdog.cli.postgresql.prepare import prepare


@click.group(cls=HintingGroup)
def command() -> None:
    """Prepare the PostgreSQL primary, or clone a standby.

    After `quorumdog init --postgresql`, run `prepare` on the node that has the data, and `clone` on
    every other node with a server.
    """


command.add_command(prepare)
command.add_command(clone.command)
