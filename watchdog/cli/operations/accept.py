"""`quorumdog accept`: adopt the configured member list at the daemon's next start.

The command only stores an approval of this exact change in `data_dir`. An ordinary restart of the
service then has the effect of `run --accept-membership`.
"""

import os
from pathlib import Path
from typing import Final

import click

from watchdog.cli.common.arguments import FILE_HELP, NODE_HELP, SET_HELP, HintingCommand
from watchdog.cli.common.configured import loaded_or_exit, refuse
from watchdog.cli.common.local import fail
from watchdog.cli.daemon.make_plan import local_node
from watchdog.cli.setup.data_files import read_stored_state
from watchdog.config import CONFIG_FILE
from watchdog.config.errors import ConfigError
from watchdog.config.local import membership
from watchdog.config.plan import resolve
from watchdog.system import file_checks

REFUSED: Final = 2
DROPPED_WARNING: Final = (
    "{names} can no longer learn that it has lost its vote: remove the state file on its disk "
    "before its daemon ever starts again"
)
NEXT: Final = "repeat this on every node, then run `systemctl restart quorumdog` on all of them"


@click.command(cls=HintingCommand)
@click.option("--config", "file", default=CONFIG_FILE, show_default=True, help=FILE_HELP)
@click.option("--node", metavar="NAME", help=NODE_HELP)
@click.option("--set", "settings", multiple=True, metavar="KEY=VALUE", help=SET_HELP)
def command(*, file: str, node: str | None, settings: tuple[str, ...]) -> None:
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
    click.echo(f"accepted from the next start on; {NEXT}")
