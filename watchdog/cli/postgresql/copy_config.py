"""`quorumdog postgresql copy-config`: removes a standby's configuration drift."""

import difflib
import os
import re
from collections.abc import Iterator
from typing import Final

import click

from watchdog.cli.common.arguments import HintingCommand
from watchdog.cli.common.local import printable
from watchdog.cli.postgresql import clone, shared
from watchdog.resources.postgresql import markers, postmaster
from watchdog.resources.postgresql.admin import config_copy, new_standby
from watchdog.resources.postgresql.admin.commands import AdminError
from watchdog.resources.postgresql.admin.config_copy import Changes
from watchdog.resources.postgresql.admin.new_standby import CloneRequest, NewStandby
from watchdog.resources.postgresql.rules.settings import AUTO_CONF, quoted_value, split_lines

SENSITIVE: Final = r"(?:pass(?:w(?:or)?d|phrase\w*)?|pwd|secret\w*|token|key)"
_unprinted: Final = re.compile(r"^#!|-----BEGIN")
_secret: Final = re.compile(
    rf"""( {SENSITIVE} \s*=\s*
         | (?: ^[-+][\#\s]* | \s-- ) [\w.-]* {SENSITIVE} \s+ (?![\s=])  # the = is optional
         | ://[^\s:/]*:(?=\S*@) | \s(?:-u\s*|--user[\s=])[^\s:]+:
         | sshpass\s | authorization: | [?&]sig=
         ).*""",
    re.IGNORECASE | re.VERBOSE,
)


@click.command("copy-config", cls=HintingCommand, params=[*shared.OPTIONS, *clone.COPY_OPTIONS])
@click.option("--dry-run", is_flag=True, help="Only print the differences.")
def command(
    *,
    yes: bool,
    config: str,
    node: str | None,
    settings: tuple[str, ...],
    login: dict[str, str] | None,
    overrides: tuple[tuple[str, str], ...],
    dry_run: bool,
) -> None:
    """Give this node's standby the primary's configuration.

    Prints how postgresql.conf, pg_hba.conf, their included files and the values of ALTER SYSTEM
    differ. After confirmation it saves the old files, validates the new ones, and reloads the
    server. This node keeps its addresses, certificates and replication settings, and every line
    with the comment `# node-specific`.

    Exit code: 0 done or nothing differs, 1 refused or failed, 2 invalid options or configuration.
    """
    server = shared.server_node(config, node, settings)
    os.umask(0o077)
    with shared.exit_on_failure(clone.UNCHANGED):
        _require_standby(server)
        request = clone.request_for(server, login or {})._replace(settings=dict(overrides))
        with new_standby.locked(request) as job:
            changes = _plan(job, request)
        _print(*(f"warning: {text}" for text in changes.warnings))
        if not (changes.writes or changes.altered):
            _print(f"{server.name} has the configuration of {job.source_node}: nothing to change")
            return
        _print(*describe(changes))
        if dry_run:
            _print(f"dry run: {clone.UNCHANGED}")
            return
        # The daemon may need the lock while the question is open.
        shared.confirm(f"Copy this from {job.source_node}, and reload the server?", yes=yes)
        with new_standby.locked(request) as job:
            if _plan(job, request) != changes:
                raise AdminError("the files have changed meanwhile\nrun the command again")
            saved = config_copy.back_up(job.instance, changes)
            _print(f"the previous configuration is saved in {saved}")
            with shared.exit_on_failure("the configuration was not copied"):
                pending = config_copy.apply(job.instance, changes)
    _print(f"{server.name} has reloaded the configuration of {job.source_node}")
    if pending:
        _print(f"to apply {', '.join(pending)}, run `quorumdog postgresql restart`")


def _require_standby(server: shared.ServerNode) -> None:
    if not (server.data / "PG_VERSION").exists() or postmaster.find(server.data) is None:
        raise AdminError(
            f"no server runs in {server.data}\n"
            "let the daemon start it, or create a standby with `quorumdog postgresql clone`"
        )
    if not (server.data / markers.STANDBY_SIGNAL).exists():
        raise AdminError(f"the server on {server.name} is a primary\nrun this on each standby")


def _plan(job: NewStandby, request: CloneRequest) -> Changes:
    job.connect()
    if not job.is_member:
        raise AdminError(
            f"{request.data} is not a copy of the database on {job.source_node}\n"
            "run `quorumdog postgresql clone`"
        )
    return config_copy.plan(job.instance, job.configuration(job.export()), request.settings)


def describe(changes: Changes) -> Iterator[str]:
    """Yield the differences, without keys, scripts and recognizable passwords."""
    for path, text in sorted(changes.writes.items()):
        yield f"{path}:" if path in changes.previous else f"{path} (new)"
        versions = changes.previous.get(path, ""), text or ""
        if any(map(_unprinted.search, versions)):
            yield "  (contents hidden)"
        else:
            old, new = map(split_lines, versions)
            yield from map(_shown, [*difflib.unified_diff(old, new, n=0, lineterm="")][2:])
    if changes.altered:
        yield f"{AUTO_CONF}:"
    for name, values in changes.altered.items():
        for sign, value in zip("-+", values, strict=True):
            if value is not None:
                yield _shown(f"{sign}{name} = {quoted_value(value)}")


def _shown(line: str) -> str:
    return "  " + _secret.sub(r"\1(hidden)", line.expandtabs())


def _print(*lines: str) -> None:
    for line in lines:
        click.echo(printable(line))
