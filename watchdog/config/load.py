"""Loads a file: the result is a valid configuration, or the list of all its faults.

`examine` returns faults in the file; `load` raises them all as one ConfigError.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from watchdog.config import rules
from watchdog.config.diagnostics.odd_values import odd_values
from watchdog.config.errors import ConfigDiagnostic, ConfigError, OptionProblem, Path
from watchdog.config.partial import draft
from watchdog.config.schema import Config
from watchdog.config.source import DEFAULT_FILE, RawConfig, read_source

__all__ = ["DEFAULT_FILE", "LoadedConfig", "ValidationResult", "examine", "load"]


@dataclass(frozen=True, slots=True)
class LoadedConfig:
    """A valid configuration, and the source of its values."""

    config: Config
    source: RawConfig
    warnings: tuple[ConfigDiagnostic, ...]
    notices: tuple[ConfigDiagnostic, ...] = ()
    """Remarks that need no change of the file; `check --strict` ignores them."""

    @property
    def file(self) -> str:
        """The name of the file as given."""
        return self.source.file

    def fault(self, problem: OptionProblem) -> ConfigDiagnostic:
        """Add the place in the file to a problem."""
        return _placed(self.source, problem)


@dataclass(frozen=True, slots=True)
class ValidationResult:
    """The result of `examine`: faults, or a valid configuration."""

    faults: tuple[ConfigDiagnostic, ...]
    loaded: LoadedConfig | None


def examine(
    file: str, *, env: Mapping[str, str] | None = None, flags: Mapping[str, str] | None = None
) -> ValidationResult:
    """Validate `file`. Raises ConfigError only if it cannot be read or is not TOML."""
    source = read_source(file, env or {}, flags or {})
    made = draft(source.data)
    made.faults += rules.faults(made)
    if made.faults:
        return ValidationResult(_sorted(source, made.faults), None)
    config = made.config()
    warnings = [*rules.warnings(made), *odd_values(source.data)]
    notices = _sorted(source, rules.notices(made))
    loaded = LoadedConfig(config, source, (*source.strays, *_sorted(source, warnings)), notices)
    return ValidationResult((), loaded)


def load(
    file: str, *, env: Mapping[str, str] | None = None, flags: Mapping[str, str] | None = None
) -> LoadedConfig:
    """Return a valid configuration. ConfigError has all faults; exit code 2, or 3 if unreadable."""
    found = examine(file, env=env, flags=flags)
    if found.loaded is None:
        raise ConfigError(found.faults)
    return found.loaded


def _sorted(source: RawConfig, found: Iterable[OptionProblem]) -> tuple[ConfigDiagnostic, ...]:
    def order(problem: OptionProblem) -> tuple[int, Path]:
        return source.lines.line(problem.path), problem.path

    return tuple(_placed(source, problem) for problem in sorted(found, key=order))


def _placed(source: RawConfig, problem: OptionProblem) -> ConfigDiagnostic:
    where = source.where(problem.path) if problem.path else source.file
    return ConfigDiagnostic(where, problem.what, problem.why, problem.hint)
