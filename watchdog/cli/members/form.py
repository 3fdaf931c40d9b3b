"""`quorumdog form`: let a cluster operate without missing or permanently lost nodes.

An operator must decide this, because software cannot distinguish a dead machine from a partitioned
one. If both sides of a partition continue, both hold the VIPs.
"""

import sys
from typing import Final, Unpack

import click

from watchdog.cli.common.hints import DAEMON_PARAMS, HintingCommand
from watchdog.cli.common.local import (
    DaemonOptions,
    DaemonSocket,
    fail,
    find,
    printable,
)
from watchdog.status import two_node

REFUSED: Final = 1
TIMEOUT_S: Final = 35
WITHOUT_HELP: Final = "Continue without these lost nodes, such as b,c."
YES_HELP: Final = "Confirm that the lost nodes are off and stay off until they can reach this node."
CONDITIONS: Final = """\
The cluster will continue without {names} and revoke their votes. quorumdog cannot verify the
following, so you must:

  1. They are powered off or fully disconnected. If one of them still holds the VIP, it will be
     held twice.
  2. They stay off until they can reach a surviving node, from which they adopt the new member
     list. If they start in isolation, they could elect a second coordinator.
"""
PAIR_CONDITIONS: Final = """\
This node will take over from {names}. quorumdog cannot verify the following, so you must:

  {names} is powered off or fully disconnected, and stays so until this command returns (about 6 s
  with the default timing). If it still holds the VIP, it will be held twice.

{names} keeps its vote. When it is back, it rejoins as the standby by itself.
"""


@click.command(cls=HintingCommand)
@click.option("--without", metavar="NAMES", help=WITHOUT_HELP)
@click.option("--yes", is_flag=True, help=YES_HELP)
def command(*, without: str | None, yes: bool, **where: Unpack[DaemonOptions]) -> None:
    """Form a cluster without missing or lost nodes.

    If a configured node is missing at the very first start, run this without options on a node that
    `quorumdog status` shows as waiting. A quorum of the nodes must be reachable.

    If the quorum is permanently lost, run it with `--without b,c` on one surviving node to revoke
    the votes of b and c. That is refused while one of them answers, even with another key, cluster
    name or version. docs/operations.md describes this recovery and how to restore the nodes.

    In a pair with `two_node`, `--without PEER` takes over from a peer that is off or frozen. The
    peer keeps its vote, and rejoins by itself.

    Exit code: 0 done, 1 refused (the reason is printed), 3 the daemon is unreachable.
    """
    daemon = find(**where)
    daemon.require_node()
    if without is None:
        body = daemon.ask("form", timeout_s=TIMEOUT_S)
    else:
        names = [name.strip() for name in without.split(",") if name.strip()]
        if not names:
            fail(REFUSED, "--without needs the names of the lost nodes, as `--without b,c`")
        body = _leave_out(daemon, names, is_confirmed=yes)
    click.echo(printable(body.get("MESSAGE") or "accepted"))


command.params += DAEMON_PARAMS


def _leave_out(daemon: DaemonSocket, names: list[str], *, is_confirmed: bool) -> dict[str, object]:
    listed = ", ".join(names)
    if not is_confirmed:
        status = daemon.status()
        peer = status["two_node"]["peer"] if status["two_node"] else None
        is_pair = bool(two_node.mode_in_effect(status))
        if is_pair and names != [peer]:
            fail(REFUSED, f"the other node is called {peer}", f"write --without {peer}")
        click.echo((PAIR_CONDITIONS if is_pair else CONDITIONS).format(names=listed))
        if not sys.stdin.isatty():
            fail(
                REFUSED,
                "nothing was done: cannot prompt without a terminal",
                "add --yes to confirm",
            )
        if (
            click.prompt(f"Type `off` when {listed} is off", default="", show_default=False)
            != "off"
        ):
            fail(REFUSED, "nothing was done")
    return daemon.ask("leave_out", {"nodes": names}, timeout_s=TIMEOUT_S, typed="form")
