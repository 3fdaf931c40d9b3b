"""Configurations that many tests start from."""

from pathlib import Path

from watchdog.config.load import LoadedConfig, ValidationResult, load, validate

GOOD = """\
[cluster]
name = "pg-prod"
[nodes]
alpha = { address = "10.0.0.11", priority = 3 }
beta = { address = "10.0.0.12" }
gamma = { address = "10.0.0.13", role = "witness" }
[vip.db]
address = "10.0.0.100/24"
interface = "eth0"
"""
"""Three nodes and a VIP, in nine lines."""


def written(folder: Path, text: str) -> str:
    """Write `text` to a configuration file and return its path."""
    file = folder / "quorumdog.conf"
    file.write_text(text, encoding="utf-8")
    return str(file)


def validated(folder: Path, text: str, env: dict[str, str] | None = None) -> ValidationResult:
    """Return the result of `check` for `text`."""
    return validate(written(folder, text), env=env)


def loaded(folder: Path, text: str = GOOD, env: dict[str, str] | None = None) -> LoadedConfig:
    """Return `text` as a valid configuration."""
    return load(written(folder, text), env=env)


def errors(folder: Path, text: str) -> list[str]:
    """Return all errors of `text` as `line: text`, without the name of the file."""
    found = validated(folder, text)
    return [str(fault).removeprefix(f"{folder}/quorumdog.conf:") for fault in found.errors]
