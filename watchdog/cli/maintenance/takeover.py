"""`quorumdog takeover`: lets the PostgreSQL of this node lead although rows may be lost.

Rule: without --accept-loss nothing happens, and the answer says what may be lost.
"""

import sys

import click

from watchdog.cli.common.hints import HintingCommand
from watchdog.cli.common.local import (
    CONFIG_FILE,
    CONFIG_HELP,
    NODE_HELP,
    REFUSED_CODE,
    SET_HELP,
    SOCKET_HELP,
    find,
    printable,
)

ANSWER_S = 10.0


@click.command(cls=HintingCommand)
@click.option("--config", default=CONFIG_FILE, show_default=True, help=CONFIG_HELP)
@click.option("--node", metavar="NAME", help=NODE_HELP)
@click.option("--set", "settings", multiple=True, metavar="KEY=VALUE", help=SET_HELP)
@click.option("--socket", metavar="PATH", help=SOCKET_HELP)
@click.option("--accept-loss", is_flag=True, help="Do it, and lose what the answer names.")
def command(
    *,
    config: str,
    node: str | None,
    settings: tuple[str, ...],
    socket: str | None,
    accept_loss: bool,
) -> None:
    """Let the standby of this node lead when no node may, because rows may be missing.

    The last primary is lost, and `quorumdog status` says that it is awaited. Type this on the node
    that shall lead; --accept-loss confirms it. If the last primary returns, it becomes a standby,
    and its last rows are gone.

    Exit code: 0 the node stands for election, 1 refused or not confirmed (the reason is printed), 3
    the daemon is unreachable.
    """
    daemon = find(config, node, settings, socket)
    answer = daemon.ask("takeover", {"accept_loss": accept_loss}, timeout_s=ANSWER_S)
    click.echo(printable(str(answer.get("MESSAGE", ""))))
    if not accept_loss:
        click.echo("if that is right: `quorumdog takeover --accept-loss`")
        sys.exit(REFUSED_CODE)
