"""Reads a server's configuration files without its help. All functions raise OSError."""

from pathlib import Path
from typing import Final

from watchdog.resources.postgresql import postmaster
from watchdog.resources.postgresql.rules import settings, synchronous

FILES_MAX: Final = 100
FILE_SIZE_MAX: Final = 1 << 20


def with_includes(file: Path, seen: set[Path]) -> dict[str, str]:
    if not file.is_file() or file.resolve() in seen or len(seen) >= FILES_MAX:
        return {}
    seen.add(file.resolve())
    found: dict[str, str] = {}
    with file.open(encoding="utf-8", errors="replace") as stream:
        lines = stream.read(min(file.stat().st_size, FILE_SIZE_MAX)).splitlines()
    lines = [line for line in map(str.lstrip, lines) if line and line[0] != "#"]  # for speed
    for name, value in (item for line in lines for item in settings.read(line).items()):
        if name == "include_dir":
            for included in sorted((file.parent / value).glob("[!.]*.conf")):
                found |= with_includes(included, seen)
        elif name in ("include", "include_if_exists"):
            found |= with_includes(file.parent / value, seen)
        else:
            found[name] = value
    return found


def _deciding(data: Path, name: str) -> dict[str, str] | None:
    """Return all settings in the files; None if they may not determine `name`."""
    arguments = postmaster.last_start(data, data.stat().st_uid)[1:]
    options = settings.options_of(arguments)
    if options != settings.options_of(arguments, without=[name]):
        return None  # the command line overrules the files
    directory = Path(options.directory) if options.directory.startswith("/") else data
    main = directory / (options.config_file or "postgresql.conf")
    values = with_includes(main, set()) | with_includes(data / settings.AUTO_CONF, set())
    return values if name in values or main.is_file() else None


def unset(data: Path, names: set[str]) -> set[str]:
    """Return those of `names` that the next start is known not to set. Raises ValueError."""
    return {x for x in names if (values := _deciding(data, x)) is not None and not values.get(x)}


def standby_names(data: Path) -> str | None:
    """Return the `synchronous_standby_names` that a reload sets, if known. Raises ValueError."""
    if (values := _deciding(data, settings.STANDBY_NAMES)) is None:
        return None
    if (names := values.get(settings.STANDBY_NAMES)) is None:
        return ""
    names, _ = settings.split_override(names, values.get(settings.SAVED_STANDBY_NAMES, ""))
    synchronous.read(names)
    return names


def lowers_synchronous_commit(data: Path) -> bool:
    """Return True if a reload is known to let commits return before a standby has flushed them."""
    level = (_deciding(data, "synchronous_commit") or {}).get("synchronous_commit", "on")
    return level.lower() in ("remote_write", "local", "off", "false", "no", "0")
