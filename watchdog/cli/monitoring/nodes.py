"""`quorumdog nodes`: prints the node list with pgpool's state numbers, for pgpool scripts."""

import json
from typing import Final, Unpack

import click

from watchdog.cli.common.hints import DAEMON_PARAMS, HintingCommand
from watchdog.cli.common.local import DaemonOptions, find, printable
from watchdog.cli.common.table import table

SCHEMA: Final = 1
QUORUM: Final = {1: "yes", -1: "no", -2: "yes, but no coordinator"}
HEADINGS: Final = ("ID", "NODE", "ADDRESS", "PGPOOL", "STATE", "NAME OF STATE", "PRI")


@click.command(cls=HintingCommand, params=[*DAEMON_PARAMS])
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object and nothing else.")
def command(*, as_json: bool, **where: Unpack[DaemonOptions]) -> None:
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
