"""`quorumdog hook test`: run a hook with a sample event, as the daemon would.

The daemon's own functions build the arguments, environment and event. If the daemon's unit is
installed, systemd runs the hook in that unit's sandbox; otherwise this process executes the hook
with execve. Either way the output and exit code are the hook's. See docs/hooks.md.
"""

import json
import os
import signal
import sys
from collections.abc import Mapping, Sequence
from typing import Any, Final, NoReturn

import click

from ipc.words import bare
from watchdog.cli.common.arguments import FILE_HELP, NODE_HELP, HintingGroup
from watchdog.cli.common.configured import loaded_or_exit, refuse
from watchdog.cli.common.local import fail
from watchdog.cli.daemon.make_plan import local_node
from watchdog.cli.setup import installation
from watchdog.cli.setup.unit import InstalledUnit, installed, run_in_sandbox
from watchdog.cli.workloads import hook_timer
from watchdog.config import CONFIG_FILE
from watchdog.config.errors import ConfigError
from watchdog.config.load import LoadedConfig
from watchdog.config.local.files import HOOKS
from watchdog.config.plan import resolve
from watchdog.guardian.programs import hook_start, users
from watchdog.plan.model import Plan, parse_plan
from watchdog.system import libc

FAILED_CODE: Final = 1
UMASK: Final = 0o077


class HookTestCommand(click.Command):
    """The `hook test` command, which also accepts spellings such as `de-escalation`."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        kinds = {bare(kind): kind for kind in HOOKS}
        return super().parse_args(ctx, [kinds.get(bare(word), word) for word in args])


@click.group(cls=HintingGroup)
def command() -> None:
    """Test a hook with a sample event."""


@command.command(cls=HookTestCommand)
@click.argument("kind", type=click.Choice(HOOKS))
@click.option("--config", "file", default=CONFIG_FILE, show_default=True, help=FILE_HELP)
@click.option("--node", metavar="NAME", help=NODE_HELP)
@click.option("--dry-run", is_flag=True, help="Only print what would run.")
@click.option("--here", is_flag=True, help="Run without the daemon unit's restrictions.")
def test(*, kind: str, file: str, node: str | None, dry_run: bool, here: bool) -> None:
    """Run a configured hook once, with its environment, its event on stdin and its timeout.

    If the daemon's systemd unit is installed, the hook runs with the unit's restrictions, as in a
    real escalation. Otherwise a line on stderr reports that it ran without them.

    The exit code is the hook's; 142 or "Alarm clock" means that it timed out. This is not a
    simulation: the hook really starts or stops its services.
    """
    installation.require_system_calls()
    loaded = loaded_or_exit(file)
    plan = _plan(loaded, node)
    argv = plan["hooks"][kind]
    if argv is None:
        fail(FAILED_CODE, f"no {kind} hook is configured in {file}", f"add `{kind}` to [hooks]")
    data = event_of(plan, kind)
    environment, event = hook_start.environment(data), json.dumps(data)
    unit = "disabled by --here" if here else installed(file)
    if dry_run:
        _print(argv, environment, event, plan["hooks"]["user"], unit)
        return
    command_line = _command_line(plan, argv, kind)
    _set_stdin(event)
    if isinstance(unit, InstalledUnit):
        click.echo(f"(with the restrictions of {unit.name}; --here runs it without)", err=True)
        sys.exit(run_in_sandbox(unit, _with_env_and_timeout(command_line, environment)))
    if not here:
        click.echo(f"(without the restrictions of a unit: {unit})", err=True)
    signal.setitimer(signal.ITIMER_REAL, int(environment["QUORUMDOG_DEADLINE_MS"]) / 1000)
    _exec(command_line, environment)


def _plan(loaded: LoadedConfig, node: str | None) -> dict[str, Any]:
    try:
        return resolve(loaded, local_node(loaded, node), env=os.environ)
    except ConfigError as error:
        refuse(error)


def _parsed(plan: Mapping[str, Any]) -> Plan:
    return parse_plan(json.dumps(plan))


def event_of(plan: Mapping[str, Any], kind: str) -> dict[str, str | int]:
    old, new = ("STANDBY", "COORDINATOR") if kind == "state_change" else ("", "")
    data = hook_start.HookData(
        event=kind,
        epoch=1,
        deadline_ms=_timeout_ms(plan, kind),
        reason="test",
        old_state=old,
        new_state=new,
        new_coordinator=plan["node"] if new else "",
    )
    return hook_start.stdin_payload(_parsed(plan), data)


def _timeout_ms(plan: Mapping[str, Any], kind: str) -> int:
    """Return the hook's timeout. A state_change hook uses the escalation timeout."""
    name = "de_escalation" if kind == "de_escalation" else "escalation"
    return int(plan["hooks"][f"{name}_timeout_ms"])


def _print(
    argv: list[str],
    environment: Mapping[str, str],
    event: str,
    user: str | None,
    unit: InstalledUnit | str,
) -> None:
    click.echo(f"argv: {' '.join(argv)}")
    click.echo(f"user: {user or 'as the guardian'}")
    bound_by = unit.name if isinstance(unit, InstalledUnit) else f"none ({unit})"
    click.echo(f"restrictions of a unit: {bound_by}")
    click.echo("environment:")
    for name, value in environment.items():
        click.echo(f"  {name}={value}")
    click.echo(f"stdin: {event}")


def _command_line(plan: Mapping[str, Any], argv: Sequence[str], kind: str) -> list[str]:
    """Return the hook's command line as the daemon would run it; exit if the hook is unusable."""
    parsed = _parsed(plan)
    account = hook_start.user_of(parsed)
    what = f"the hook {argv[0]} cannot be run"
    if parsed.hooks.user and not account:
        advice = "create the user, or correct `user` in [hooks]"
        fail(FAILED_CODE, f"{what}: there is no user {parsed.hooks.user}", advice)
    if refusal := users.file_refusal(tuple(argv), hook_start.trusted_owners(account), account):
        remedy = [refusal.advice, refusal.command and f"`{refusal.command}`"]
        fail(FAILED_CODE, f"{what}: {refusal.what}", " ".join(remedy).strip() or "see hooks.md")
    if account and os.geteuid() not in {0, account.uid}:
        fail(FAILED_CODE, f"the hook runs as {account.name}", "only root can test it: use sudo")
    return hook_start.command(tuple(argv), kind, account if os.geteuid() == 0 else None)


def _with_env_and_timeout(command_line: Sequence[str], environment: Mapping[str, str]) -> list[str]:
    """Wrap a hook's command in `hook_timer` and env(1), to run it in a transient systemd unit."""
    variables = [f"{name}={value}" for name, value in environment.items()]
    timeout_s = int(environment["QUORUMDOG_DEADLINE_MS"]) / 1000
    timer = [sys.executable, "-I", "-m", hook_timer.__name__, str(timeout_s)]
    return [*timer, "/usr/bin/env", "-i", *variables, *command_line]


def _set_stdin(event: str) -> None:
    stdin = libc.memfd_create("event", 0)
    os.write(stdin, event.encode() + b"\n")
    os.lseek(stdin, 0, os.SEEK_SET)
    os.dup2(stdin, 0)
    os.close(stdin)


def _exec(command_line: Sequence[str], environment: Mapping[str, str]) -> NoReturn:
    os.chdir("/")
    os.umask(UMASK)
    # Python ignores SIGPIPE, and the hook would inherit that.
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    try:
        os.execvpe(command_line[0], list(command_line), dict(environment))
    except OSError as error:
        signal.setitimer(signal.ITIMER_REAL, 0)
        fail(FAILED_CODE, f"{command_line[0]} cannot be run: {error.strerror}")
