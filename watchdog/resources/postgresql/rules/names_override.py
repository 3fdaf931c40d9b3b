"""Replaces `synchronous_standby_names` temporarily, without losing the configured value.

The override and the configured value are written to postgresql.auto.conf together, so a crash
leaves both or neither. A value that an operator sets meanwhile becomes the configured one.
"""

import json
from typing import Final, NamedTuple

from watchdog.resources.postgresql.rules import settings

NAMES: Final = "synchronous_standby_names"
SAVED: Final = "quorumdog.synchronous_standby_names"


class _Saved(NamedTuple):
    override: str
    configured: str
    is_inherited: bool
    """The configured value is in another file than postgresql.auto.conf."""


def _read(text: str) -> _Saved | None:
    try:
        found = json.loads(text)
    except ValueError:
        return None
    match found:
        case [str(override), str(configured), bool(is_inherited)]:
            return _Saved(override, configured, is_inherited)
    return None


def split(names: str, saved_text: str) -> tuple[str, str | None]:
    """From the running values of NAMES and SAVED, return the configured value and the override."""
    saved = _read(saved_text)
    if saved is None:
        return names, None
    return saved.configured if names == saved.override else names, names


def edited(auto_conf: str, running: str, override: str | None) -> str:
    """Return postgresql.auto.conf with `override`, or for None with the configured value again."""
    values = settings.read(auto_conf)
    saved, written = _read(values.get(SAVED, "")), values.get(NAMES)
    if saved is not None and written == saved.override:
        configured, is_inherited = saved.configured, saved.is_inherited
    else:
        configured, is_inherited = running if written is None else written, written is None
    if override is not None:
        note = json.dumps(_Saved(override, configured, is_inherited))
        return settings.changed(auto_conf, {SAVED: note, NAMES: override})
    if SAVED not in values:
        return auto_conf
    return settings.changed(auto_conf, {SAVED: None, NAMES: None if is_inherited else configured})
