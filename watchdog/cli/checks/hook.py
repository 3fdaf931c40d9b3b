"""`quorumdog hook test`: runs a hook with an example event, as the guardian would.

Rule: the guardian's own functions create arguments, environment and event. This process becomes
the hook (execve). If the daemon's unit is installed, systemd runs the hook instead, with the
restrictions of that unit. In both cases output and exit code are those of the hook. See
docs/hooks.md.
"""

import json
import os
import signal
import sys
from collections.abc import Mapping, Sequence
from typing import Any, Final, NoReturn

import click

from watchdog.cli.checks import under_unit
from watchdog.cli.common.configured import FILE_HELP, NODE_HELP, loaded_or_exit, refuse
from watchdog.cli.common.hints import HintingGroup
from watchdog.cli.common.local import fail
from watchdog.cli.daemon.make_plan import local_node
from watchdog.config.errors import ConfigError
from watchdog.config.load import DEFAULT_FILE, LoadedConfig
from watchdog.config.plan import resolve
from watchdog.guardian.hooks import hook_start
from watchdog.plan.model import Plan, parse_plan

KINDS: Final = ("escalation", "de_escalation", "state_change")
HOOK_PATH: Final = hook_start.PATH
FAILED_CODE: Final = 1
UMASK: Final = 0o077


class HookTestCommand(click.Command):
    """The command; it also accepts spellings such as `de-escalation` and `Escalation`."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse as click does, after correcting the spelling of the hook."""
        kinds = {_bare(kind): kind for kind in KINDS}
        return super().parse_args(ctx, [kinds.get(_bare(word), word) for word in args])


def _bare(word: str) -> str:
    return word.lower().replace("-", "").replace("_", "")


@click.group(cls=HintingGroup)
def command() -> None:
    """Try a hook with a made-up event."""


@command.command(cls=HookTestCommand)
@click.argument("kind", type=click.Choice(KINDS))
@click.option("--config", "file", default=DEFAULT_FILE, show_default=True, help=FILE_HELP)
@click.option("--node", metavar="NAME", help=NODE_HELP)
@click.option("--dry-run", is_flag=True, help="Only print what would run.")
@click.option("--here", is_flag=True, help="Without the restrictions of the daemon's unit.")
def test(*, kind: str, file: str, node: str | None, dry_run: bool, here: bool) -> None:
    """Run a configured hook once, with its environment, its event on stdin and its time bound.

    Where the daemon's unit is installed, its restrictions bind the hook as they will in a real
    escalation; otherwise a line on stderr says that they did not.

    The exit code is the hook's; 142 or "Alarm clock" means that it took too long.
    Services that it starts or stops are really started or stopped.
    """
    loaded = loaded_or_exit(file)
    plan = _plan(loaded, node)
    argv = plan["hooks"][kind]
    if argv is None:
        fail(FAILED_CODE, f"no {kind} hook is configured in {file}", f"add `{kind}` to [hooks]")
    facts = event_of(plan, kind)
    environment, event = environment_of(facts), json.dumps(facts)
    unit = "as wanted" if here else under_unit.installed(file)
    if dry_run:
        _print(argv, environment, event, plan["hooks"]["user"], unit)
        return
    words = _words(plan, argv, kind)
    _feed(event)
    if isinstance(unit, under_unit.InstalledUnit):
        click.echo(f"(with the restrictions of {unit.name}; --here runs it without)", err=True)
        sys.exit(under_unit.run(unit, _bounded(words, environment)))
    if not here:
        click.echo(f"(without the restrictions of a unit: {unit})", err=True)
    signal.setitimer(signal.ITIMER_REAL, int(environment["QUORUMDOG_DEADLINE_MS"]) / 1000)
    _become(words, environment)


def _plan(loaded: LoadedConfig, node: str | None) -> dict[str, Any]:
    try:
        return resolve(loaded, local_node(loaded, node), env=os.environ)
    except ConfigError as error:
        refuse(error)


def _parsed(plan: Mapping[str, Any]) -> Plan:
    return parse_plan(json.dumps(plan))


def event_of(plan: Mapping[str, Any], kind: str) -> dict[str, str | int]:
    """Return an example event, which the hook gets as JSON; only state_change has states."""
    old, new = ("STANDBY", "COORDINATOR") if kind == "state_change" else ("", "")
    facts = hook_start.HookData(
        event=kind,
        epoch=1,
        deadline_ms=_bound_ms(plan, kind),
        reason="test",
        old_state=old,
        new_state=new,
        new_coordinator=plan["node"] if new else "",
    )
    return hook_start.stdin_payload(_parsed(plan), facts)


def environment_of(event: Mapping[str, str | int]) -> dict[str, str]:
    """Return the whole environment of the hook, with the same facts as the event."""
    return hook_start.environment(event)


def _bound_ms(plan: Mapping[str, Any], kind: str) -> int:
    """Return the time limit in ms; a state_change hook has that of an escalation."""
    name = "de_escalation" if kind == "de_escalation" else "escalation"
    return int(plan["hooks"][f"{name}_timeout_ms"])


def _print(
    argv: list[str],
    environment: Mapping[str, str],
    event: str,
    user: str | None,
    unit: under_unit.InstalledUnit | str,
) -> None:
    click.echo(f"argv: {' '.join(argv)}")
    click.echo(f"user: {user or 'as the guardian'}")
    bound_by = unit.name if isinstance(unit, under_unit.InstalledUnit) else f"none ({unit})"
    click.echo(f"restrictions of a unit: {bound_by}")
    click.echo("environment:")
    for name, value in environment.items():
        click.echo(f"  {name}={value}")
    click.echo(f"stdin: {event}")


def _words(plan: Mapping[str, Any], argv: Sequence[str], kind: str) -> list[str]:
    """Return the guardian's arguments; ends the program if the guardian would refuse the hook."""
    made = _parsed(plan)
    account = hook_start.user_of(made)
    if refusal := hook_start.problem(made, tuple(argv), account):
        what, _, advice = refusal.removeprefix(f"hook {argv[0]}: ").partition("; ")
        fail(FAILED_CODE, f"the hook {argv[0]} cannot be run: {what}", advice or "see hooks.md")
    if account and os.geteuid() not in {0, account.uid}:
        fail(FAILED_CODE, f"the hook runs as {account.name}", "only root can try that: use sudo")
    return hook_start.command(tuple(argv), kind, account if os.geteuid() == 0 else None)


def _bounded(words: Sequence[str], environment: Mapping[str, str]) -> list[str]:
    """Add environment and time limit as arguments, because systemd passes on neither."""
    given = [f"{name}={value}" for name, value in environment.items()]
    bound_s = int(environment["QUORUMDOG_DEADLINE_MS"]) / 1000
    timer = ["timeout", "--preserve-status", "--signal=ALRM", "--kill-after=1", str(bound_s)]
    return ["/usr/bin/env", "-i", *given, *timer, *words]


def _feed(event: str) -> None:
    """Make the event our standard input."""
    stdin = os.memfd_create("event", 0)
    os.write(stdin, event.encode() + b"\n")
    os.lseek(stdin, 0, os.SEEK_SET)
    os.dup2(stdin, 0)
    os.close(stdin)


def _become(words: Sequence[str], environment: Mapping[str, str]) -> NoReturn:
    os.chdir("/")
    os.umask(UMASK)
    signal.signal(
        signal.SIGPIPE, signal.SIG_DFL
    )  # Python ignores SIGPIPE; the hook would inherit that
    try:
        os.execvpe(words[0], list(words), dict(environment))
    except OSError as error:
        signal.setitimer(signal.ITIMER_REAL, 0)
        fail(FAILED_CODE, f"{words[0]} cannot be run: {error.strerror}")
