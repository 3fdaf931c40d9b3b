"""`quorumdog node`: parses the commands that add, remove or replace cluster members."""

from collections.abc import Iterable, Sequence
from typing import Any, Final, Unpack

import click

from watchdog.cli.common import hints
from watchdog.cli.common.hints import DAEMON_PARAMS, HintingGroup
from watchdog.cli.common.local import REFUSED_CODE, DaemonOptions, fail, find
from watchdog.cli.common.times import Duration
from watchdog.cli.members.node_change import MemberOperation
from watchdog.config.local.addresses import broadcasts, interface_addresses

EXIT_CODES: Final = (
    "Exit code: 0 done, 1 refused or not finished in time (the reason is printed), 3 no daemon."
)
TIE_HELP: Final = "The node whose vote decides a tie from now on."
WAIT_HELP: Final = "Return only when the new machine runs and has its vote."
TIMEOUT_HELP: Final = "How long to wait for upgrades of other nodes, and for a new machine."
OPTIONS: Final = (
    click.Option(["--dry-run"], is_flag=True, help="Only print what would change."),
    click.Option(
        ["--timeout"],
        default="60s",
        show_default=True,
        metavar="TIME",
        type=Duration(allows_zero=False),
        help=TIMEOUT_HELP,
    ),
    *DAEMON_PARAMS,
)


@click.group(cls=HintingGroup)
@click.pass_context
def command(ctx: click.Context) -> None:
    """Add, remove or replace a node while the cluster runs.

    Run the command once, on any member. The VIPs move only if the node that holds them leaves.
    Afterwards, copy the printed lines into every node's configuration file and run `quorumdog
    reload` there. A completed or interrupted command can safely be repeated.
    """
    if ctx.default_map:  # set by --cluster
        ctx.default_map = {ctx.invoked_subcommand or "": ctx.default_map}


@command.command(params=[*OPTIONS], epilog=EXIT_CODES)
@click.argument("machines", metavar="NAME=ADDRESS...", nargs=-1, required=True)
@click.option("--witness", is_flag=True, help="The new nodes vote, and never hold the VIPs.")
@click.option("--tie-breaker", metavar="NAME", help=TIE_HELP)
@click.option("--wait", is_flag=True, help=WAIT_HELP)
def add(*, machines: tuple[str, ...], witness: bool, **options: Any) -> None:  # noqa: ANN401
    """Add nodes: `quorumdog node add d=10.0.0.14`.

    The new machine may be started before or after this command. It gets its vote when it runs.
    """
    _execute({"add": _machines(machines), "witness": witness}, **options)


@command.command(params=[*OPTIONS], epilog=EXIT_CODES)
@click.argument("names", metavar="NAME...", nargs=-1, required=True)
@click.option("--tie-breaker", metavar="NAME", help=TIE_HELP)
def remove(*, names: tuple[str, ...], **options: Any) -> None:  # noqa: ANN401
    """Remove nodes, running or not: `quorumdog node remove c`.

    A coordinator hands the VIPs over first.
    """
    _refuse_repeated(names)
    _execute({"remove": list(names)}, **options)


@command.command(params=[*OPTIONS], epilog=EXIT_CODES)
@click.argument("machines", metavar="NAME=ADDRESS...", nargs=-1, required=True)
@click.option("--wait", is_flag=True, help=WAIT_HELP)
def replace(*, machines: tuple[str, ...], **options: Any) -> None:  # noqa: ANN401
    """Replace the machine of a node: `quorumdog node replace c=10.0.0.24`.

    The former machine loses its vote first, and is refused from then on. To give a node its vote
    back after `quorumdog form --without`, name its present address.
    """
    _execute({"replace": _machines(machines)}, **options)


@command.command("tie-breaker", params=[*OPTIONS], epilog=EXIT_CODES)
@click.argument("tie_breaker", metavar="[NAME]", required=False)
@click.option("--off", is_flag=True, help="Remove the tie-breaker, as `two_node` requires.")
def choose_tie_breaker(*, off: bool, **options: Any) -> None:  # noqa: ANN401
    """Make this node the tie-breaker, whose vote decides an even split."""
    if off == (options["tie_breaker"] is not None):
        raise click.UsageError("specify either the NAME of a node or --off")
    _execute({"no_tie_breaker": True} if off else {}, **options)


def _execute(
    fields: dict[str, Any],
    *,
    dry_run: bool,
    timeout: float,
    tie_breaker: str | None = None,
    wait: bool = False,
    **where: Unpack[DaemonOptions],
) -> None:
    daemon = find(**where)
    status = daemon.status()
    if "remove" in fields:
        fields["remove"] = [hints.node(word, status["nodes"]) for word in fields["remove"]]
    change = MemberOperation(daemon, status, {**fields, "tie_breaker": tie_breaker}, timeout)
    if dry_run:
        change.preview()
    else:
        change.execute(waits_for_start=wait)


def _machines(words: Iterable[str]) -> dict[str, str]:
    pairs = [word.partition("=") for word in words]
    for name, equals, address in pairs:
        if not (name and address):
            word = name + equals + address
            raise click.UsageError(f"{word!r}: write NAME=ADDRESS, such as d=10.0.0.14")
    _refuse_repeated([name for name, _, _ in pairs])
    machines = {name: address for name, _, address in pairs}
    _refuse_broadcasts(machines.values())
    return machines


def _refuse_broadcasts(addresses: Iterable[str]) -> None:
    """Exit if an address is a local network's broadcast address, which the daemon cannot detect."""
    try:
        networks = broadcasts(interface_addresses())
    except OSError:
        return  # a wrong address gets no vote, so the change is safe without this test
    for address in addresses:
        if address in networks:
            what = f"{address} is the broadcast address of {networks[address]}"
            fail(REFUSED_CODE, what, "write the machine's own address")


def _refuse_repeated(names: Sequence[str]) -> None:
    for name in names:
        if names.count(name) > 1:
            raise click.UsageError(f"{name} is named twice; node names must be unique")
