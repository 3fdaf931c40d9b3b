"""Combines file, environment and flags into raw values, and remembers the source of each value.

Precedence: flag, environment, file, default. The variable
`QUORUMDOG__CLUSTER__NAME` sets `cluster.name`. It is read according to the type of the option, so
a port becomes a number and a name stays a string.
"""

import tomllib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path as FilePath
from typing import Any, Final

from watchdog.config.diagnostics.positions import KeyPositions, positions
from watchdog.config.diagnostics.syntax import explain
from watchdog.config.errors import EXIT_UNREADABLE, ConfigDiagnostic, ConfigError, Path
from watchdog.config.options import PREFIX, PROSE, lookup, variable_for
from watchdog.config.text import EncodingError, decode

FILE_SIZE_MAX: Final = 1 << 20
DEFAULT_FILE: Final = "/etc/quorumdog/quorumdog.conf"


@dataclass
class RawConfig:
    file: str
    data: dict[str, Any]
    lines: KeyPositions = field(default_factory=KeyPositions)
    origins: dict[Path, str] = field(default_factory=dict)
    ignored_variables: tuple[ConfigDiagnostic, ...] = ()
    """Warnings about environment variables that resemble an option's but are ignored."""

    def where(self, path: Path) -> str:
        """Return where an option was set: `file:line`, an environment variable or a flag."""
        for size in range(len(path), 0, -1):
            around = path[:size]
            if around in self.origins:
                return self.origins[around]
            if around in self.lines.lines:
                break
            for origin, name in self.origins.items():
                if origin[:size] == around:
                    return name
        return f"{self.file}:{self.lines.line(path)}"


def read_source(file: str, env: Mapping[str, str], flags: Mapping[str, str]) -> RawConfig:
    """Merge file, environment and flags. Raises ConfigError if the file is not readable TOML."""
    text = _read(file)
    source = RawConfig(file, parse(file, text), positions(text))
    for name in sorted(env):
        if name.startswith(PREFIX):
            words = name.removeprefix(PREFIX).lower().split("__")
            _override(source, _known_names(source.data, words), env[name], f"environment {name}")
    for key, value in flags.items():
        path = tuple(part.strip() for part in key.split("."))
        text = value if key == key.strip() else value.strip()  # "cluster.port = 9001"
        _override(source, path, text, f"flag {key.strip()}")
    source.ignored_variables = tuple(_ignored_variables(env))
    return source


def _ignored_variables(env: Mapping[str, str]) -> Iterator[ConfigDiagnostic]:
    for name in sorted(env):
        right = "" if name.startswith(PREFIX) else variable_for(name.upper())
        if right:
            what = "is ignored: no option has that name"
            yield ConfigDiagnostic(f"environment {name}", what, hint=f"write {right}")


def _known_names(data: Mapping[str, Any], words: list[str]) -> Path:
    """Map an environment variable's words to an option path; `_` also matches `-` or `.`."""
    path: list[str] = []
    table: Any = data
    for word in words:
        names = table if isinstance(table, dict) else {}
        alike = [n for n in names if n.lower().replace("-", "_").replace(".", "_") == word]
        path.append(alike[0] if len(alike) == 1 and word not in names else word)
        table = names.get(path[-1])
    return tuple(path)


def parse(file: str, text: str) -> dict[str, Any]:
    """Return the tables of a TOML text. Raises ConfigError if it is not valid."""
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        cause = explain(text, str(error))
        found = ConfigDiagnostic(
            f"{file}:{cause.line}", f"is not valid TOML: {cause.what}", hint=cause.hint
        )
        raise ConfigError([found]) from None
    except ValueError as error:  # for example an integer with thousands of digits
        raise ConfigError([ConfigDiagnostic(file, f"has an invalid value: {error}")]) from None
    except RecursionError:
        what = "has too many nested brackets"
        raise ConfigError([ConfigDiagnostic(file, what, hint="is this the right file?")]) from None


def _read(file: str) -> str:
    try:
        raw = FilePath(file).read_bytes()
    except OSError as error:
        hint = "create it with `quorumdog init`, or pass --config FILE"
        if isinstance(error, PermissionError):
            hint = "run this as the user that owns the file, or as root"
        what = f"cannot be read: {error.strerror}"
        raise ConfigError([ConfigDiagnostic(file, what, hint=hint)], EXIT_UNREADABLE) from None
    if len(raw) > FILE_SIZE_MAX:
        what = f"is {len(raw)} bytes long; a configuration has at most {FILE_SIZE_MAX}"
        raise ConfigError(
            [ConfigDiagnostic(file, what, hint="is this the right file?")], EXIT_UNREADABLE
        )
    try:
        return decode(raw)
    except EncodingError as error:
        found = ConfigDiagnostic(f"{file}:{error.line}", error.what, hint=error.hint)
        raise ConfigError([found], EXIT_UNREADABLE) from None


def _override(source: RawConfig, path: Path, raw: str, origin: str) -> None:
    if not raw.isascii() and not _is_text(raw):
        raise ConfigError([ConfigDiagnostic(origin, "is not UTF-8 text")])
    table: Any = source.data
    for part in path[:-1]:
        table = table.setdefault(part, {})
        if not isinstance(table, dict):
            found = ConfigDiagnostic(origin, f"`{part}` is a single value in the file, not a table")
            raise ConfigError([found])
    table[path[-1]] = _value(path, raw)
    source.origins[path] = origin


def _is_text(raw: str) -> bool:
    try:
        raw.encode()
    except UnicodeEncodeError:
        return False
    return True


def _value(path: Path, raw: str) -> object:
    option = lookup(path)
    kind = option.kind if option else ""
    if kind not in PROSE and len(raw) > 1 and raw[0] == raw[-1] and raw[0] in "\"'":
        raw = raw[1:-1]  # env files of containers keep the quotes
    is_list = raw.startswith("[") and any(word in kind for word in ("array", "command", "pair"))
    if "\n" not in raw and (kind.startswith(("integer", "number")) or is_list):
        try:
            return tomllib.loads(f"value = {raw}")["value"]
        except (ValueError, RecursionError):
            return raw
    return raw
