"""`quorumdog resume`: ends a pause. Checks, verdicts, priorities and failback count again."""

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
    """End a pause of `quorumdog pause`, on any node.

    Checks count again at once: a coordinator whose check is down hands over now.

    Exit code: 0 done, 1 refused (the reason is printed), 3 the daemon is unreachable.
    """
    daemon = find(config, node, settings, socket)
    daemon.status()
    click.echo(daemon.order("resume", {"by": options.user()}))
