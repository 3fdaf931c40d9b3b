"""The commands for disaster recovery: `form`, `takeover`, `rejoin` and `accept`.

`form` lets a cluster operate without missing or permanently lost nodes. An operator must decide
this, because software cannot distinguish a dead machine from a partitioned one. If both sides of a
partition continue, both hold the VIPs.

`takeover` makes this node's PostgreSQL server the primary although commits may be lost. `rejoin`
gives up this node's restored PostgreSQL data.

`accept` makes the daemon adopt the configured member list at its next start. It only stores an
approval of this exact change in `data_dir`. An ordinary restart of the service then has the effect
of `run --accept-membership`.
"""

import os
import sys
from pathlib import Path
from typing import Final, Unpack

import click

from watchdog.cli.common.arguments import (
    DAEMON_PARAMS,
    FILE_HELP,
    NODE_HELP,
    SET_HELP,
    HintingCommand,
)
from watchdog.cli.common.clusters import unit_of
from watchdog.cli.common.configured import loaded_or_exit, refuse
from watchdog.cli.common.local import (
    REFUSED_CODE,
    DaemonOptions,
    DaemonSocket,
    fail,
    find,
    printable,
)
from watchdog.cli.daemon.make_plan import local_node
from watchdog.cli.setup.data_files import read_stored_state
from watchdog.config import CONFIG_FILE
from watchdog.config.errors import ConfigError
from watchdog.config.local import membership
from watchdog.config.plan import resolve
from watchdog.status import two_node
from watchdog.system import file_checks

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

{names} keeps its vote. When it is back, it rejoins as the standby.
"""


@click.command(cls=HintingCommand)
@click.option("--without", metavar="NAMES", help=WITHOUT_HELP)
@click.option("--yes", "-y", is_flag=True, help=YES_HELP)
def form_command(*, without: str | None, yes: bool, **where: Unpack[DaemonOptions]) -> None:
    """Form a cluster without missing or lost nodes.

    If a configured node is missing at the very first start, run this without options on a node that
    `quorumdog status` shows as waiting. A quorum of the nodes must be reachable. If the cluster
    has run before, first make sure that the missing nodes and all former members are stopped.
    Otherwise two nodes could hold the VIP.

    If the quorum is permanently lost, run it with `--without b,c` on one surviving node to revoke
    the votes of b and c. That is refused while one of them answers, even with another key, cluster
    name or version. docs/operations.md describes this recovery and how to restore the nodes.

    In a pair with `two_node`, `--without PEER` takes over from a peer that is off or frozen. The
    peer keeps its vote, and rejoins as the standby.

    Exit code: 0 done, 1 refused (the reason is printed), 3 the daemon is unreachable.
    """
    daemon = find(**where)
    daemon.require_node()
    if without is None:
        body = daemon.ask("form", timeout_s=TIMEOUT_S)
    else:
        names = [name.strip() for name in without.split(",") if name.strip()]
        if not names:
            fail(REFUSED_CODE, "--without needs the names of the lost nodes, as `--without b,c`")
        body = _leave_out(daemon, names, is_confirmed=yes)
    click.echo(printable(body.get("MESSAGE") or "accepted"))


form_command.params += DAEMON_PARAMS


def _leave_out(daemon: DaemonSocket, names: list[str], *, is_confirmed: bool) -> dict[str, object]:
    listed = ", ".join(names)
    if not is_confirmed:
        status = daemon.status()
        peer = status["two_node"]["peer"] if status["two_node"] else None
        is_pair = bool(two_node.mode_in_effect(status))
        if is_pair and names != [peer]:
            fail(REFUSED_CODE, f"the other node is called {peer}", f"write --without {peer}")
        click.echo((PAIR_CONDITIONS if is_pair else CONDITIONS).format(names=listed))
        if not sys.stdin.isatty():
            fail(
                REFUSED_CODE,
                "nothing was done: cannot prompt without a terminal",
                "add --yes to confirm",
            )
        if (
            click.prompt(f"Type `off` when {listed} is off", default="", show_default=False)
            != "off"
        ):
            fail(REFUSED_CODE, "nothing was done")
    return daemon.ask("leave_out", {"nodes": names}, timeout_s=TIMEOUT_S, typed="form")


# --- takeover and rejoin

REPLY_TIMEOUT_S = 10.0
ACCEPT_LOSS = click.Option(
    ["--accept-loss"], is_flag=True, help="Proceed, and accept the reported data loss."
)


@click.command(cls=HintingCommand, params=[*DAEMON_PARAMS, ACCEPT_LOSS])
@click.option("--without", hidden=True)
@click.option("--yes", "-y", is_flag=True, hidden=True)
def takeover_command(
    *, accept_loss: bool, without: str | None, yes: bool, **where: Unpack[DaemonOptions]
) -> None:
    """Make this node's PostgreSQL server the primary although commits may be lost.

    Use this on a standby when `quorumdog status` shows that the cluster waits for a lost primary,
    or on a server that you have restored, upgraded or promoted yourself. It shows what would be
    lost; confirm with --accept-loss. All other servers then become standbys, including a running
    primary, and the commits that only they have are discarded.

    On a standby of a hung primary, it has that server killed, and a failover follows.

    It also applies to a former primary whose node was declared off, and may have served on in a
    split brain. Such a server is held like restored data: this command keeps its data, and
    `quorumdog rejoin` discards it.

    For a replicated service, use `quorumdog service promote`. To take over from the lost peer of a
    pair, use `quorumdog form --without PEER`.

    Exit code: 0 the node stands for election, 1 refused or not confirmed (the reason is printed), 3
    the daemon is unreachable.
    """
    # Each confirmation covers one risk, so neither stands in for the other.
    if without is None:
        if yes:
            raise click.UsageError("--yes does not confirm a loss of data; use --accept-loss")
        choose_data("takeover", where, accept_loss=accept_loss)
    elif accept_loss:
        raise click.UsageError("--without and --accept-loss are separate steps; run them in turn")
    else:
        click.get_current_context().invoke(form_command, without=without, yes=yes, **where)


def choose_data(verb: str, where: DaemonOptions, *, accept_loss: bool) -> None:
    """Send `takeover` or `rejoin` to the daemon, and print which PostgreSQL data would be lost.

    Without `accept_loss`, the daemon changes nothing, and this command exits with 1.
    """
    daemon = find(**where)
    daemon.require_node()
    answer = daemon.ask(verb, {"accept_loss": accept_loss}, timeout_s=REPLY_TIMEOUT_S)
    for line in str(answer.get("MESSAGE", "")).split("\n"):
        click.echo(printable(line))
    if not accept_loss:
        click.echo(f"to accept this, run `quorumdog {verb} --accept-loss`")
        sys.exit(REFUSED_CODE)
    click.echo(f"the {verb} has begun; `quorumdog status` shows its progress")


@click.command(cls=HintingCommand, params=[*DAEMON_PARAMS, ACCEPT_LOSS])
def rejoin_command(*, accept_loss: bool, **where: Unpack[DaemonOptions]) -> None:
    """Discard this node's restored or diverged PostgreSQL data, and make the server a standby.

    A server that was restored or promoted outside quorumdog is never rewound or re-cloned
    automatically. Nor is a former primary that may have served on in a split brain. This command
    shows what the server would lose; confirm with --accept-loss. To keep its data instead, run
    `quorumdog takeover`. For a replicated service, use `quorumdog service rejoin`.

    Exit code: 0 the rejoin has begun, 1 refused or not confirmed (the reason is printed), 3 the
    daemon is unreachable.
    """
    choose_data("rejoin", where, accept_loss=accept_loss)


REFUSED: Final = 2
DROPPED_WARNING: Final = (
    "{names} can no longer learn that it has lost its vote: remove the state file on its disk "
    "before its daemon ever starts again"
)
NEXT: Final = "repeat this on every node, then run `systemctl restart {unit}` on all of them"


@click.command(cls=HintingCommand)
@click.option("--config", "file", default=CONFIG_FILE, show_default=True, help=FILE_HELP)
@click.option("--node", metavar="NAME", help=NODE_HELP)
@click.option("--set", "settings", multiple=True, metavar="KEY=VALUE", help=SET_HELP)
def accept_command(*, file: str, node: str | None, settings: tuple[str, ...]) -> None:
    """Adopt the configured member list at the daemon's next start.

    This allows any membership change, but takes effect only when all nodes are restarted. Use
    `quorumdog node` to add, remove or replace nodes without a restart.

    Exit code: 0 done or nothing to do, 2 refused (the reason is printed), 3 no configuration file.
    """
    loaded = loaded_or_exit(file, settings)
    try:
        name = local_node(loaded, node)
        plan = resolve(loaded, name, env=os.environ, accept_membership=True)
        state = read_stored_state(plan)
        if state.hidden or state.foreign:
            fail(REFUSED, state.hidden or state.foreign, "run it as root, on the node itself")
        if state.members is None:
            click.echo("no member list is stored yet: the node will use the configured one")
            return
        addresses = membership.read_addresses(plan["data_dir"], plan["cluster_id"])
        members = plan["node_process"]["members"]
        if state.listed is None:
            difference = membership.compare(members, state.members, addresses)
        else:
            difference = membership.compare_list(members, state.listed)
        if not difference:
            click.echo("the configured member list is already in effect")
            return
        membership.reconcile(plan, state.members, addresses, state.listed)
    except ConfigError as error:
        refuse(error)
    try:
        membership.accept(plan, state.members, state.term, state.listed)
    except OSError as error:
        advice = "run it as root"
        path = Path(plan["data_dir"], membership.ACCEPTED_FILE)
        fail(REFUSED, f"cannot write {path}: {error.strerror}", file_checks.remedy(error, advice))
    for line in difference.lines():
        click.echo(line)
    lost = [name for name in difference.dropped if dict(state.members).get(name) == 0]
    if lost:
        click.echo(DROPPED_WARNING.format(names=", ".join(lost)))
    click.echo(
        f"accepted from the next start on; {NEXT.format(unit=unit_of(Path(file).absolute()))}"
    )
