"""`quorumdog inform`: reports a node as dead or alive, from a shell, as an external lifecheck does.

The report stands until the opposite is reported or, for another node, until the daemon of that node
starts again. The coordinator moves only if a quorum of nodes has the same report.
"""

import click

from watchdog.cli.common import hints
from watchdog.cli.common.hints import HintingCommand, text
from watchdog.cli.common.local import (
    CONFIG_FILE,
    CONFIG_HELP,
    SET_HELP,
    SOCKET_HELP,
    find,
    printable,
)


@click.command(cls=HintingCommand)
@click.argument("name", metavar="NODE")
@click.argument("verdict", type=click.Choice(["dead", "alive"], case_sensitive=False))
@click.option("-m", "--message", default="", callback=text, help="Why, for the log and `status`.")
@click.option("--config", default=CONFIG_FILE, show_default=True, help=CONFIG_HELP)
@click.option("--node", metavar="NAME", help="The node that is expected to take the word.")
@click.option("--set", "settings", multiple=True, metavar="KEY=VALUE", help=SET_HELP)
@click.option("--socket", metavar="PATH", help=SOCKET_HELP)
def command(
    *,
    name: str,
    verdict: str,
    message: str,
    config: str,
    node: str | None,
    settings: tuple[str, ...],
    socket: str | None,
) -> None:
    """Tell this machine's daemon that a node is dead or alive.

    NODE is a name from the configuration, or an address that `status` shows. Said of this
    machine's own node, `dead` keeps it from leading; said of another one, it counts as this node's
    vote on it: only when nodes of quorum weight say the same does the coordinator give way.

    Exit code: 0 taken, 1 refused (the reason is printed), 3 the daemon is unreachable.
    """
    daemon = find(config, node, settings, socket)
    is_name = name.islower() and not name.replace(".", "").isdigit() and ":" not in name
    if node is not None or not is_name:
        name = hints.node(name, daemon.status().get("nodes", ()))
    fields: dict[str, object] = {"node": name, "verdict": verdict.lower(), "message": message}
    body = daemon.ask("inform", fields)
    click.echo(printable(body.get("MESSAGE") or "taken"))
