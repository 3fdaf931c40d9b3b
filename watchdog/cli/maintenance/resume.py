"""`quorumdog resume`: cancels a pause."""

import click

from watchdog.cli.common.hints import HintingCommand
from watchdog.cli.common.local import (
    CONFIG_FILE,
    CONFIG_HELP,
    NODE_HELP,
    SET_HELP,
    SOCKET_HELP,
    find,
)
from watchdog.cli.maintenance import options


@click.command(cls=HintingCommand)
@click.option("--config", default=CONFIG_FILE, show_default=True, help=CONFIG_HELP)
@click.option("--node", metavar="NAME", help=NODE_HELP)
@click.option("--set", "settings", multiple=True, metavar="KEY=VALUE", help=SET_HELP)
@click.option("--socket", metavar="PATH", help=SOCKET_HELP)
def command(
    *, config: str, node: str | None, settings: tuple[str, ...], socket: str | None
) -> None:
    """Cancel `quorumdog pause`. You can run this on any node.

    Health checks apply again immediately: a coordinator with a failed check hands over.

    Exit code: 0 done, 1 refused (the reason is printed), 3 the daemon is unreachable.
    """
    daemon = find(config, node, settings, socket)
    daemon.status()
    click.echo(daemon.order("resume", {"by": options.user()}))
