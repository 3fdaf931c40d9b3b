"""`quorumdog accept`: the next start of the daemon will use the members in the file.

It only stores the decision, beside the state and for exactly this change. So an ordinary restart
of the service can do what `run --accept-membership` does.
"""

import os
from pathlib import Path
from typing import Final

import click

from watchdog.cli.common.configured import FILE_HELP, NODE_HELP, SET_HELP, loaded_or_exit, refuse
from watchdog.cli.common.hints import HintingCommand
from watchdog.cli.common.local import fail
from watchdog.cli.daemon.make_plan import local_node
from watchdog.cli.members.stored import memory_of
from watchdog.config.errors import ConfigError
from watchdog.config.load import DEFAULT_FILE
from watchdog.config.local import membership
from watchdog.config.plan import resolve
from watchdog.system import file_errors

REFUSED: Final = 2
NEVER_AGAIN: Final = (
    "no node will tell {names} any more that it has no vote: remove the state file on its disk "
    "before its daemon ever starts again"
)
NEXT: Final = "on every node the same; then `systemctl restart quorumdog` on all of them"


@click.command(cls=HintingCommand)
@click.option("--config", "file", default=DEFAULT_FILE, show_default=True, help=FILE_HELP)
@click.option("--node", metavar="NAME", help=NODE_HELP)
@click.option("--set", "settings", multiple=True, metavar="KEY=VALUE", help=SET_HELP)
def command(*, file: str, node: str | None, settings: tuple[str, ...]) -> None:
    """Obey the members of the file from the next start of the daemon on.

    For any change of the members, with a restart of all nodes. Nothing changes before the restart.
    `quorumdog node` adds, removes and replaces nodes without one.

    Exit code: 0 done, or nothing to do; 2 refused (the reason is printed), 3 no file.
    """
    loaded = loaded_or_exit(file, settings)
    try:
        name = local_node(loaded, node)
        plan = resolve(loaded, name, env=os.environ, accept_membership=True)
        memory = memory_of(plan)
        if memory.hidden or memory.foreign:
            fail(REFUSED, memory.hidden or memory.foreign, "run it as root, on the node itself")
        if memory.members is None:
            click.echo("nothing is stored here yet: the node takes the members of the file")
            return
        addresses = membership.read_addresses(plan["data_dir"], plan["cluster_id"])
        members = plan["node_process"]["members"]
        if memory.listed is None:
            difference = membership.compare(members, memory.members, addresses)
        else:
            difference = membership.compare_list(members, memory.listed)
        if not difference:
            click.echo("the members of the file are obeyed already")
            return
        membership.reconcile(plan, memory.members, addresses, memory.listed)
    except ConfigError as error:
        refuse(error)
    try:
        membership.accept(plan, memory.members, memory.term, memory.listed)
    except OSError as error:
        way = "run it as root"
        path = Path(plan["data_dir"], membership.ACCEPTED_FILE)
        fail(REFUSED, f"cannot write {path}: {error.strerror}", file_errors.remedy(error, way))
    for line in difference.lines():
        click.echo(line)
    lost = [name for name in difference.dropped if dict(memory.members).get(name) == 0]
    if lost:
        click.echo(NEVER_AGAIN.format(names=", ".join(lost)))
    click.echo(f"accepted from the next start on; {NEXT}")
