"""`quorumdog nodes` and `inform`: the two requests of an external health checker for pgpool.

`nodes` prints the node list with pgpool's state numbers. `inform` reports a node as dead or alive.

A report holds until the opposite is reported or, for a remote node, until that node's daemon
restarts. The coordinator changes only if a quorum of nodes has the same report.
"""

import json
from typing import Final, Unpack

import click

from watchdog.cli.common import arguments
from watchdog.cli.common.arguments import DAEMON_PARAMS, JSON_HELP, HintingCommand, text
from watchdog.cli.common.local import DaemonOptions, find, printable
from watchdog.cli.common.output import table

SCHEMA: Final = 1
QUORUM: Final = {1: "yes", -1: "no", -2: "yes, but no coordinator"}
HEADINGS: Final = ("ID", "NODE", "ADDRESS", "PGPOOL", "STATE", "NAME OF STATE", "PRI")


@click.command(cls=HintingCommand, params=[*DAEMON_PARAMS])
@click.option("--json", "as_json", is_flag=True, help=JSON_HELP)
def nodes_command(*, as_json: bool, **where: Unpack[DaemonOptions]) -> None:
    """List the nodes as pgpool's clients see them, the local node first.

    STATE is pgpool's number: 4 coordinator, 7 standby, 8 not reachable, 10 stopped, 0 never seen.

    Exit code: 0 shown, 1 refused, 3 the daemon cannot be reached.
    """
    body = find(**where).nodes()
    if as_json:
        click.echo(json.dumps({"schema": SCHEMA, **body}, indent=2))
        return
    rows = [
        (
            str(row["ID"]),
            row["NodeName"],
            f"{row['HostName']}:{row['WdPort']}",
            str(row["PgpoolPort"]),
            str(row["State"]),
            row["StateName"],
            str(row["Priority"]),
        )
        for row in body["WatchdogNodes"]
    ]
    for line in table(HEADINGS, rows, indent=""):
        click.echo(printable(line))
    quorum = QUORUM.get(body["QuorumStatus"], "unknown")
    escalated = "yes" if body["Escalated"] else "no"
    votes = f"{body['NodesRequireForQuorum']} votes needed"
    footer = f"coordinator: {body['LeaderNodeName']}; quorum: {quorum} ({votes}); escalated here: "
    click.echo(printable(footer + escalated))


@click.command(cls=HintingCommand)
@click.argument("name", metavar="NODE")
@click.argument("verdict", type=click.Choice(["dead", "alive"], case_sensitive=False))
@click.option(
    "-m", "--message", default="", callback=text, help="A reason for the log and `status`."
)
def inform_command(
    *, name: str, verdict: str, message: str, **where: Unpack[DaemonOptions]
) -> None:
    """Report a node to the local daemon as dead or alive.

    NODE is a configured name, or an address shown by `status`. Reporting the local node as dead
    makes it ineligible as coordinator. A report about another node counts as one vote: the
    coordinator steps down only when a quorum of nodes reports it dead.

    Exit code: 0 accepted, 1 refused (the reason is printed), 3 the daemon is unreachable.
    """
    daemon = find(**where)
    is_name = name.islower() and not name.replace(".", "").isdigit() and ":" not in name
    if where["node"] is not None or not is_name:
        name = arguments.node(name, daemon.status()["nodes"])
    fields: dict[str, object] = {"node": name, "verdict": verdict.lower(), "message": message}
    body = daemon.ask("inform", fields)
    click.echo(printable(body["MESSAGE"] or "taken"))


inform_command.params += DAEMON_PARAMS
