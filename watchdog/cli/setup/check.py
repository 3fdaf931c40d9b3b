"""`quorumdog check`: validates the configuration; subcommands act on one health check."""

from typing import Any, Final

import click

from watchdog.cli.common import inherited
from watchdog.cli.common.arguments import (
    FILE_HELP,
    JSON_HELP,
    NODE_HELP,
    SET_HELP,
    SOCKET_HELP,
    is_file,
    list_subcommands,
)
from watchdog.cli.common.local import DaemonSocket, find
from watchdog.cli.setup import installation
from watchdog.config import CONFIG_FILE

AGAIN_HELP: Final = "The configuration file; may also precede the subcommand."
USER_HELP: Final = "Run the tests as this user; for root, the default is the daemon's user."


class CheckGroup(click.Group):
    """The `check` command group, which suggests `check test NAME` for an unknown subcommand."""

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if args and args[0] not in self.commands and not args[0].startswith("-"):
            if is_file(args[0]):
                ctx.fail(f"to validate that file: `quorumdog check --config {args[0]}`")
            words = ", ".join(self.commands)
            hint = f"to run a check: `quorumdog check test {args[0]}`"
            ctx.fail(f"`check` has no subcommand {args[0]!r}, only {words}; {hint}")
        return super().resolve_command(ctx, args)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        list_subcommands(self, ctx, formatter)


@click.group(cls=CheckGroup, invoke_without_command=True)
@click.option("--config", "file", default=CONFIG_FILE, show_default=True, help=FILE_HELP)
@click.option("--node", metavar="NAME", help=NODE_HELP)
@click.option("--set", "settings", multiple=True, metavar="KEY=VALUE", help=SET_HELP)
@click.option("--strict", is_flag=True, help="Exit with 1 when there are warnings.")
@click.option("--accept-membership", is_flag=True, help="Validate as `run --accept-membership`.")
@click.option("--json", "as_json", is_flag=True, help=JSON_HELP)
@click.option("-v", "--verbose", is_flag=True, help="Explain every part of the time budget.")
@click.pass_context
def command(
    ctx: click.Context,
    *,
    file: str,
    node: str | None,
    settings: tuple[str, ...],
    strict: bool,
    accept_membership: bool,
    as_json: bool,
    verbose: bool,
) -> None:
    """Validate the configuration and report all errors.

    On a cluster node, this includes everything that would prevent `run` from starting. A valid
    configuration gets its warnings and time budget: how long a failover takes.

    Exit code: 0 ok, 1 warnings (with --strict), 2 errors, 3 the file cannot be read.
    """
    if ctx.invoked_subcommand is not None:
        if as_json:
            ctx.fail(f"--json applies to `check` alone, not to `check {ctx.invoked_subcommand}`")
        return
    installation.require_package(installation.EXIT_REFUSED)
    installation.require_system_calls()
    inherited.restart_in_utf8()
    from watchdog.cli.setup.check_file import check_file, format_json, format_text

    result = check_file(file, node, settings, strict=strict, accepts=accept_membership)
    click.echo(format_json(result) if as_json else format_text(result, verbose=verbose))
    ctx.exit(result.exit_code)


@command.command("test")
@click.argument("name")
@click.option("--config", "file", metavar="FILE", help=AGAIN_HELP)
@click.option("--set", "settings", multiple=True, metavar="KEY=VALUE", help=SET_HELP)
@click.option("--user", metavar="NAME", help=USER_HELP)
@click.pass_context
def try_check(
    ctx: click.Context, *, name: str, file: str | None, settings: tuple[str, ...], user: str | None
) -> None:
    """Run the tests of the check NAME once on this machine, and print their results.

    The daemon is not involved, and no restart action is run.

    Exit code: 0 the check would be UP, 1 DOWN, 2 errors or no such check, 3 no file.
    """
    installation.require_system_calls()
    from watchdog.cli.workloads.checks import run_check

    above = _above(ctx)
    run_check(name, file or above["file"], (*above["settings"], *settings), user)


@command.command("set")
@click.argument("name")
@click.argument("changes", nargs=-1, required=True, metavar="KEY=VALUE...")
@click.option("--all", "is_all", is_flag=True, help="On every node; prints a line for each.")
@click.option("--config", "file", metavar="FILE", help=AGAIN_HELP)
@click.option("--socket", metavar="PATH", help=SOCKET_HELP)
@click.pass_context
def change(
    ctx: click.Context,
    *,
    name: str,
    changes: tuple[str, ...],
    is_all: bool,
    file: str | None,
    socket: str | None,
) -> None:
    """Change the running check NAME on this node, until a reset, a reload or a restart.

    Keys: every, timeout, fails, rises, window. Example: quorumdog check set haproxy every=1s
    timeout=500ms. With several tests, 2.every=10s is for the second one alone.

    on_fail=report: the check keeps running, but a failure does not move the VIP. for=10m: the
    change expires after ten minutes. To restart a service without moving the VIP: quorumdog check
    set haproxy on_fail=report for=10m

    Exit code: 0 done, 1 refused (the reason is printed), 2 no such key or value, 3 no daemon.
    With --all, 1 also if a node has not confirmed it; the others keep the change.
    """
    from watchdog.cli.workloads.checks import set_check

    set_check(_daemon(ctx, file, socket), name, changes, is_all=is_all)


@command.command("reset")
@click.argument("name")
@click.option("--all", "is_all", is_flag=True, help="On every node; prints a line for each.")
@click.option("--config", "file", metavar="FILE", help=AGAIN_HELP)
@click.option("--socket", metavar="PATH", help=SOCKET_HELP)
@click.pass_context
def restore(
    ctx: click.Context, *, name: str, is_all: bool, file: str | None, socket: str | None
) -> None:
    """Restore the configured settings of the running check NAME, and clear its fail count.

    Exit code: 0 done, 1 refused (the reason is printed), 3 no daemon.
    """
    from watchdog.cli.workloads.checks import reset_check

    reset_check(_daemon(ctx, file, socket), name, is_all=is_all)


def _daemon(ctx: click.Context, file: str | None, socket: str | None) -> DaemonSocket:
    """Return the daemon's socket; exit if it belongs to a node other than --node."""
    above = _above(ctx)
    daemon = find(file or above["file"], above["node"], above["settings"], socket)
    daemon.require_node()
    return daemon


def _above(ctx: click.Context) -> dict[str, Any]:
    assert ctx.parent is not None
    return ctx.parent.params
