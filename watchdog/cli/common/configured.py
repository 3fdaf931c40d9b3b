"""Loads the full configuration for a command and prints its errors.

All errors go to stderr together. The exit code is 2, or 3 if the file is unreadable. This module
imports pydantic, so commands that must start quickly, such as `status`, must not import it.
"""

import os
import sys
from collections.abc import Iterable
from typing import NoReturn

import click

from watchdog.cli.common.inherited import restart_in_utf8
from watchdog.config.errors import ConfigDiagnostic, ConfigError
from watchdog.config.load import LoadedConfig, load
from watchdog.config.options import OPTIONS


def flags_of(settings: Iterable[str]) -> dict[str, str]:
    found = {}
    for setting in settings:
        key, equals, value = setting.partition("=")
        if not equals or "." not in key:
            tables = [path[0] for path in OPTIONS if path[1:] == (key.strip(),)]
            example = f", here {tables[0]}.{setting.strip()}" if tables and equals else ""
            raise click.UsageError(f"--set {setting}: write TABLE.KEY=VALUE{example}")
        found[key] = value
    return found


def loaded_or_exit(file: str, settings: Iterable[str] = ()) -> LoadedConfig:
    """Load and validate the configuration, or print all its errors and exit."""
    restart_in_utf8()
    try:
        return load(file, env=os.environ, flags=flags_of(settings))
    except ConfigError as error:
        refuse(error)


def refuse(error: ConfigError) -> NoReturn:
    for diagnostic in error.errors:
        click.echo(str(diagnostic), err=True)
    count = len(error.errors)
    click.echo(f"{count} error{'s' if count != 1 else ''}; nothing was done", err=True)
    sys.exit(error.exit_code)


def warn(warnings: Iterable[ConfigDiagnostic], *, err: bool = True) -> None:
    for warning in warnings:
        click.echo(f"warning: {warning}", err=err)


def print_notices(notices: Iterable[ConfigDiagnostic]) -> None:
    for notice in notices:
        click.echo(f"notice: {notice}")
