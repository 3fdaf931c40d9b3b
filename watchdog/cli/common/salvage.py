"""Reads the options that locate a daemon from a configuration file that may be damaged."""

import contextlib
import re
import tomllib
from pathlib import Path
from typing import Any, Final, NamedTuple

from watchdog.config.text import decode

_HEADER: Final = re.compile(r"\s*\[+\s*[\"']?([\w.-]*)")
_OPTION: Final = re.compile(r"\s*(name|run_dir|port|authkey_file)\s*=")


class SalvagedConfig(NamedTuple):
    """The readable tables of a configuration file. `problem` is "" if the file is valid TOML."""

    tables: dict[str, Any]
    problem: str = ""
    error: OSError | None = None
    """Why the file could not be opened."""

    def option(self, table: str, name: str) -> object:
        """Return an option's unvalidated value, or None if it is missing."""
        found = self.tables.get(table)
        return found.get(name) if isinstance(found, dict) else None


def read(file: Path) -> SalvagedConfig:
    """Parse a configuration file. If it is invalid, keep the options that locate the daemon."""
    try:
        raw = file.read_bytes()
    except OSError as error:
        return SalvagedConfig({}, f"cannot read {file}: {error.strerror}", error)
    text = raw.decode(errors="replace")
    try:
        text = decode(raw)
        tables = tomllib.loads(text)
    except (ValueError, RecursionError) as error:
        return SalvagedConfig(_line_by_line(text), f"{file}: {error}")
    return SalvagedConfig(tables, "" if tables else f"{file} contains no options")


def _line_by_line(text: str) -> dict[str, Any]:
    tables: dict[str, dict[str, Any]] = {}
    table = "cluster"  # its header may be the damaged line
    for line in text.splitlines():
        if header := _HEADER.match(line):
            table = header[1]
        elif _OPTION.match(line):
            with contextlib.suppress(ValueError, RecursionError):
                tables[table] = tomllib.loads(line) | tables.get(table, {})
    return tables
