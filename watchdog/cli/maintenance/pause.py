"""`quorumdog pause`: temporarily keeps health checks, priorities and failback from moving the VIPs.

Leases still apply, because they prevent two nodes from holding the VIPs.
"""

from typing import Final, Unpack

import click

from watchdog.cli.common.hints import DAEMON_PARAMS, HintingCommand
from watchdog.cli.common.local import DaemonOptions, find
from watchdog.cli.maintenance import options

NOTICE: Final = """\
Health checks, priorities and failback now cause no failover. Elections continue: a coordinator that
crashes or loses its lease still releases the VIPs, and another node takes over, preferably one
whose checks pass. `quorumdog resume` cancels the pause."""


@click.command(cls=HintingCommand)
@click.option("--for", "span", metavar="TIME", help=options.FOR_HELP)
@click.option("--forever", is_flag=True, help=options.FOREVER_HELP)
@click.option("--reason", default="", callback=options.reason, help=options.REASON_HELP)
def command(
    *, span: str | None, forever: bool, reason: str, **where: Unpack[DaemonOptions]
) -> None:
    """Keep health checks from moving the VIPs while you work on the services.

    Example: quorumdog pause --for 30m --reason "new database version"

    During a pause, health checks, external health reports, priorities and failback cause no
    failover. Elections continue: a coordinator that crashes or loses its lease still releases the
    VIPs, and another node takes over, preferably one whose checks pass. `quorumdog switchover` and
    `quorumdog drain` work as usual.

    Exit code: 0 done, 1 refused (the reason is printed), 3 the daemon is unreachable.
    """
    fields = options.duration_fields(span, forever=forever)
    daemon = find(**where)
    daemon.status()
    click.echo(daemon.command("pause", {**fields, "reason": reason, "by": options.user()}))
    click.echo(NOTICE)


command.params += DAEMON_PARAMS
