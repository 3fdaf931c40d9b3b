"""Loads and validates a configuration file."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from watchdog.config import rules
from watchdog.config.diagnostics.odd_values import odd_values
from watchdog.config.errors import ConfigDiagnostic, ConfigError, OptionProblem, Path
from watchdog.config.partial import validate_tables
from watchdog.config.schema import Config
from watchdog.config.source import DEFAULT_FILE, RawConfig, read_source

__all__ = ["DEFAULT_FILE", "LoadedConfig", "ValidationResult", "load", "validate"]


@dataclass(frozen=True, slots=True)
class LoadedConfig:
    config: Config
    source: RawConfig
    warnings: tuple[ConfigDiagnostic, ...]
    notices: tuple[ConfigDiagnostic, ...] = ()
    """Informational messages that need no action; `check --strict` ignores them."""

    @property
    def file(self) -> str:
        return self.source.file

    def locate(self, problem: OptionProblem) -> ConfigDiagnostic:
        return _locate(self.source, problem)


@dataclass(frozen=True, slots=True)
class ValidationResult:
    errors: tuple[ConfigDiagnostic, ...]
    loaded: LoadedConfig | None


def validate(
    file: str, *, env: Mapping[str, str] | None = None, flags: Mapping[str, str] | None = None
) -> ValidationResult:
    """Validate `file`. Raises ConfigError only if it cannot be read or is not TOML."""
    source = read_source(file, env or {}, flags or {})
    partial = validate_tables(source.data)
    partial.errors += rules.errors(partial)
    if partial.errors:
        return ValidationResult(_sorted(source, partial.errors), None)
    config = partial.config()
    warnings = [*rules.warnings(partial), *odd_values(source.data)]
    notices = _sorted(source, rules.notices(partial))
    loaded = LoadedConfig(
        config, source, (*source.ignored_variables, *_sorted(source, warnings)), notices
    )
    return ValidationResult((), loaded)


def load(
    file: str, *, env: Mapping[str, str] | None = None, flags: Mapping[str, str] | None = None
) -> LoadedConfig:
    """Load a configuration, or raise ConfigError with all errors (exit code 2; 3 if unreadable)."""
    found = validate(file, env=env, flags=flags)
    if found.loaded is None:
        raise ConfigError(found.errors)
    return found.loaded


def _sorted(source: RawConfig, found: Iterable[OptionProblem]) -> tuple[ConfigDiagnostic, ...]:
    def order(problem: OptionProblem) -> tuple[int, Path]:
        return source.lines.line(problem.path), problem.path

    return tuple(_locate(source, problem) for problem in sorted(found, key=order))


def _as_written(source: RawConfig, problem: OptionProblem) -> OptionProblem:
    """Attribute a problem of a VIP to `[external.NAME]`, if that table has declared the VIP."""
    vips, externals = source.data.get("vip", {}), source.data.get("external", {})
    if not (isinstance(vips, dict) and isinstance(externals, dict)):
        return problem
    path, texts = problem.path, [problem.what, problem.why, problem.hint]
    for name in externals.keys() - vips.keys():
        if path[:2] == ("vip", name):
            path = ("external", *path[1:])
        if path[:1] == ("external",):
            texts = [text.replace(f"[vip.{name}]", f"[external.{name}]") for text in texts]
    return OptionProblem(path, *texts)


def _locate(source: RawConfig, problem: OptionProblem) -> ConfigDiagnostic:
    problem = _as_written(source, problem)
    where = source.where(problem.path) if problem.path else source.file
    return ConfigDiagnostic(where, problem.what, problem.why, problem.hint)
