"""`quorumdog inform`: report a node as dead or alive, as an external health checker does.

A report holds until the opposite is reported or, for a remote node, until that node's daemon
restarts. The coordinator changes only if a quorum of nodes has the same report.
"""

from typing import Unpack

import click

from watchdog.cli.common import hints
from watchdog.cli.common.hints import DAEMON_PARAMS, HintingCommand, text
from watchdog.cli.common.local import DaemonOptions, find, printable


@click.command(cls=HintingCommand)
@click.argument("name", metavar="NODE")
@click.argument("verdict", type=click.Choice(["dead", "alive"], case_sensitive=False))
@click.option(
    "-m", "--message", default="", callback=text, help="A reason for the log and `status`."
)
def command(*, name: str, verdict: str, message: str, **where: Unpack[DaemonOptions]) -> None:
    """Report a node to the local daemon as dead or alive.

    NODE is a configured name, or an address shown by `status`. Reporting the local node as dead
    makes it ineligible as coordinator. A report about another node counts as one vote: the
    coordinator steps down only when a quorum of nodes reports it dead.

    Exit code: 0 accepted, 1 refused (the reason is printed), 3 the daemon is unreachable.
    """
    daemon = find(**where)
    is_name = name.islower() and not name.replace(".", "").isdigit() and ":" not in name
    if where["node"] is not None or not is_name:
        name = hints.node(name, daemon.status()["nodes"])
    fields: dict[str, object] = {"node": name, "verdict": verdict.lower(), "message": message}
    body = daemon.ask("inform", fields)
    click.echo(printable(body["MESSAGE"] or "taken"))


command.params += DAEMON_PARAMS
