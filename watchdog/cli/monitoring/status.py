"""The options of `quorumdog status`. The entry point runs its common forms without this module."""

import sys
import time
from contextlib import suppress
from typing import Final, Unpack

import click

from watchdog.cli.common.hints import DAEMON_PARAMS, HintingCommand
from watchdog.cli.common.local import DaemonOptions, find
from watchdog.cli.common.stdout import has_reader
from watchdog.cli.monitoring.status_text import screen, show
from watchdog.status.health import exit_code

REFRESH_S: Final = 1.0
CLEAR: Final = "\x1b[H\x1b[2J"


@click.command(cls=HintingCommand, params=[*DAEMON_PARAMS])
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object and nothing else.")
@click.option("-v", "--verbose", is_flag=True, help="Add links, checks, services and alarms.")
@click.option("--watch", is_flag=True, help="Refresh every second until interrupted.")
def command(*, as_json: bool, verbose: bool, watch: bool, **where: Unpack[DaemonOptions]) -> None:
    """Show the nodes, the VIPs, whether a failover would work, and each problem with its remedy.

    Exit code: 0 healthy, 1 degraded, 2 no quorum, 3 the daemon cannot be reached, 4 the answer
    cannot be written.
    """
    daemon = find(**where)
    if not watch:
        sys.exit(show(daemon, as_json=as_json, verbose=verbose))
    body = daemon.status()
    with suppress(KeyboardInterrupt):
        while True:
            click.echo(CLEAR + screen(body, verbose=verbose))
            time.sleep(REFRESH_S)
            if not has_reader(1):
                break
            body = daemon.status()
    sys.exit(exit_code(body))
