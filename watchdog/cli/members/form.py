"""`quorumdog form`: a cluster continues without nodes that will not come.

This needs a decision by a person: no program can tell a dead machine from one that is cut off. If
two halves of a cluster both continue, both hold the VIP.
"""

import sys
from typing import Final

import click

from watchdog.cli.common.hints import HintingCommand
from watchdog.cli.common.local import (
    CONFIG_FILE,
    CONFIG_HELP,
    NODE_HELP,
    SET_HELP,
    SOCKET_HELP,
    DaemonSocket,
    fail,
    find,
    printable,
)

REFUSED: Final = 1
TIMEOUT_S: Final = 35
WITHOUT_HELP: Final = "Nodes that are off for good, as b,c: take their votes away."
YES_HELP: Final = "They are off, and stay off until they can reach this node: do not ask."
CONDITIONS: Final = """\
The cluster goes on without {names}: no votes are left to them. Before, this must be sure, because
no program can see it:

  1. Now they are off: power, or every network cable. If one of them still holds the VIP, it is
     held twice.
  2. They stay off until they can reach a node that goes on. Then they take the new list over by
     themselves; out of its reach they could elect a second coordinator.
"""


@click.command(cls=HintingCommand)
@click.option("--without", metavar="NAMES", help=WITHOUT_HELP)
@click.option("--yes", is_flag=True, help=YES_HELP)
@click.option("--config", default=CONFIG_FILE, show_default=True, help=CONFIG_HELP)
@click.option("--node", metavar="NAME", help=NODE_HELP)
@click.option("--set", "settings", multiple=True, metavar="KEY=VALUE", help=SET_HELP)
@click.option("--socket", metavar="PATH", help=SOCKET_HELP)
def command(
    *,
    without: str | None,
    yes: bool,
    config: str,
    node: str | None,
    settings: tuple[str, ...],
    socket: str | None,
) -> None:
    """Go on without nodes that will not come.

    For the very first start, when a node of the file is missing: without an option, on a node that
    `quorumdog status` shows waiting. A quorum of the nodes has to be there.

    For a quorum that is lost for good: `--without b,c` on one of the nodes that are left takes the
    votes of b and c away. "A quorum is lost for good" in docs/operations.md has the way there and
    the way back.

    Exit code: 0 done, 1 refused (the reason is printed), 3 no daemon.
    """
    daemon = find(config, node, settings, socket)
    if without is None:
        body = daemon.ask("form", timeout_s=TIMEOUT_S)
    else:
        names = [name.strip() for name in without.split(",") if name.strip()]
        if not names:
            fail(REFUSED, "--without needs the names of the lost nodes, as `--without b,c`")
        body = _leave_out(daemon, names, is_sure=yes)
    click.echo(printable(body.get("MESSAGE") or "accepted"))


def _leave_out(daemon: DaemonSocket, names: list[str], *, is_sure: bool) -> dict[str, object]:
    listed = ", ".join(names)
    if not is_sure:
        click.echo(CONDITIONS.format(names=listed))
        if not sys.stdin.isatty():
            fail(REFUSED, "nothing was done: nobody can be asked here", "add --yes when it is sure")
        if (
            click.prompt(f"Type `off` when {listed} is off", default="", show_default=False)
            != "off"
        ):
            fail(REFUSED, "nothing was done")
    return daemon.ask("leave_out", {"nodes": names}, timeout_s=TIMEOUT_S, typed="form")
