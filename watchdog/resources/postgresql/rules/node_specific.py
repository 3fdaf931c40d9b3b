"""Decides what a server keeps when it gets the primary's configuration files.

A line with the comment `# node-specific` stays on its node. quorumdog writes a node's own values
in that form, next to the line that they override. In postgresql.auto.conf they would silently
override every later edit, and `ALTER SYSTEM` would drop the comment.
"""

import re
from collections.abc import Callable, Collection, Mapping
from typing import Final

from watchdog.resources.postgresql.rules import cloning, requirements, retention, settings
from watchdog.resources.postgresql.rules.conninfo import TOPOLOGY_SETTING, literal
from watchdog.resources.postgresql.rules.control_data import LIMITS
from watchdog.resources.postgresql.rules.streaming import AWAITED_SLOTS

MARK: Final = "node-specific"
BY_PREPARE: Final = "# set by quorumdog postgresql prepare"
RECORD: Final = "quorumdog.node_specific"
"""The setting that lists the node's own values in postgresql.auto.conf, which keeps no comments."""
PASSPHRASE: Final = "ssl_passphrase_command"  # noqa: S105 the name of a setting
NEVER_COPIED: Final = (
    *cloning.OF_THE_MACHINE,
    *cloning.OF_THE_STANDBY,
    *requirements.RECOVERY_SETTINGS,
    *("listen_addresses", "port", "hot_standby", "primary_conninfo"),
    *(settings.STANDBY_NAMES, settings.TRIGGER_FILE, AWAITED_SLOTS),
)
"""The settings that `copy-config` leaves alone. The daemon may change some of them at any time."""
FOR_STANDBYS: Final = (
    *("hot_standby_feedback", "sync_replication_slots", "restore_command"),
    *("archive_cleanup_command", "max_standby_archive_delay", "max_standby_streaming_delay"),
)
"""These have no effect on a primary, so their absence there is no reason to remove them."""
_marked: Final = re.compile(rf"\s*[^#\s].*#.*{MARK}")
_quoted_list: Final = re.compile(r"search_path|temp_tablespaces|\w+_(libraries|directories)")
_item: Final = re.compile(r'"((?:[^"]|"")*)"|([^,\s]+)')


def is_marked(line: str) -> bool:
    return _marked.match(line) is not None


def _lines(text: str) -> list[str]:
    return re.findall(r"[^\n]*\n|[^\n]+", text)


def _fields(line: str) -> list[str]:
    return line.partition("#")[0].split()


def marked_names(text: str) -> set[str]:
    return {*settings.read("".join(filter(is_marked, _lines(text))))}


def unmarked(text: str, name: str = "") -> str:
    """Return `text` without its marked lines, or only without those that set `name`."""
    lines = _lines(text)
    return "".join(x for x in lines if not is_marked(x) or (name and name not in settings.read(x)))


def _inserted(lines: list[str], at: int, line: str) -> list[str]:
    return [*(one.removesuffix("\n") + "\n" for one in (*lines[:at], line)), *lines[at:]]


def merged(theirs: str, ours: str, is_kept: Callable[[str], bool] = is_marked) -> str:
    """Return the primary's text with the local lines that must be kept.

    Each goes behind the last preceding line that both files have, ahead of new lines there.
    A `reject` rule also stays ahead of the rules that followed it, because the first match wins.
    """
    lines, at = _lines(theirs), 0
    bare = [line.strip() for line in lines]
    local = _lines(ours)
    for number, line in enumerate(local):
        if is_kept(line) and line.strip() not in bare:
            place = at
            if _fields(line)[-1:] == ["reject"]:
                earlier = [*map(_fields, local[:number])]
                later = [x for x in map(_fields, local[number:]) if x and x not in earlier]
                place = next((n for n in range(at) if _fields(lines[n]) in later), at)
            lines = _inserted(lines, place, line)
            bare.insert(place, line.strip())
            at += 1
        elif bare[at : at + 1] == [line.strip()]:
            at += 1
        elif line.strip("# \t\r\n") and bare.count(line.strip()) == 1:
            at = bare.index(line.strip()) + 1
    return "".join(lines)


def with_value(text: str, name: str, value: str, *, is_last: bool) -> str:
    """Add a marked setting at the end, or else behind the last line that sets it, or at the top."""
    lines = _lines(text)
    at = max((n for n, line in enumerate(lines, 1) if name in settings.read(line)), default=0)
    line = f"{settings.changed('', {name: value}).rstrip()}  # {MARK}"
    return "".join(_inserted(lines, len(lines) if is_last else at, line))


def replacing(text: str, name: str, value: str, *, is_last: bool) -> str:
    """Set a value for all nodes at the end, or else in place of the last one, or at the top.

    The replaced line stays below as a comment, so it wins if the operator enables it again.
    """
    lines, line = _lines(text), f"{settings.changed('', {name: value}).rstrip()}  {BY_PREPARE}"
    found = [n for n, one in enumerate(lines) if name in settings.read(one)]
    if is_last or not found:
        return "".join(_inserted(lines, len(lines) if is_last else 0, line))
    old = lines[at := found[-1]]
    lines[at] = "" if BY_PREPARE in old else f"#{old}"
    return "".join(_inserted(lines, at, f"{line}, {MARK}" if is_marked(old) else line))


def admits_primary(line: str, user: str, addresses: Collection[str]) -> bool:
    """True for a rule that lets the primary's node replicate, which that node itself may lack."""
    match _fields(line):
        case [_, databases, users, address, *_] if address.partition("/")[0] in addresses:
            is_managed = users.startswith('"') and databases == "replication,postgres"
            return not is_managed and ("replication" in databases.split(",") or users == user)
    return False


def kept_names(primary: Mapping[str, str], local: Mapping[str, str]) -> set[str]:
    """Return the settings that keep their `local` values even without a mark."""
    own = (name for name in (*primary, *local) if name.startswith("quorumdog."))
    tls = *requirements.tls_files(local), *filter(local.get, [PASSPHRASE])
    return {*NEVER_COPIED, *own, *tls, *{*FOR_STANDBYS} - primary.keys()}


def recorded(stored: Mapping[str, str]) -> set[str]:
    """Return the node's own settings among those `stored` in postgresql.auto.conf."""
    return {*stored.get(RECORD, "").split()} & stored.keys()


def record_of(names: Collection[str]) -> dict[str, str]:
    return {RECORD: " ".join(sorted({*names} - {*NEVER_COPIED}))}


def is_unrecorded(stored: Mapping[str, str]) -> bool:
    """True if `clone -c` of 0.4.0 may have written here. It always wrote the topology too."""
    return RECORD not in stored and TOPOLOGY_SETTING in stored


def own_values(stored: Mapping[str, str], primary: Mapping[str, str]) -> set[str]:
    """Like `recorded`, but without a record, any value that differs from the `primary` counts.

    The exception is a limit that is too low for a standby of that primary.
    """
    if not is_unrecorded(stored):
        return recorded(stored)
    numbers = (x for x in LIMITS if all(one.get(x, "").isdecimal() for one in (stored, primary)))
    too_low = {name for name in numbers if int(stored[name]) < int(primary[name])}
    differing = {name for name, value in stored.items() if value != primary.get(name)}
    return differing - too_low - {retention.SETTING}


def auto_changes(
    wanted: Mapping[str, str], present: Mapping[str, str], kept: Collection[str]
) -> dict[str, str | None]:
    """Return how postgresql.auto.conf must change. `wal_keep_size` depends on the local disk."""
    if any(map(settings.is_crash_restart_suspended, (wanted, present))):
        kept = {*kept, settings.CRASH_RESTART}  # it depends on the local minor release
    return {
        name: wanted.get(name)
        for name in sorted({*wanted, *present} - {*kept, retention.SETTING})
        if alter_statement(name, wanted.get(name)) != alter_statement(name, present.get(name))
    }


def alter_statement(name: str, value: str | None) -> str:
    """Return the SQL that stores `value`. A list in one literal would be quoted as one item."""
    items = [] if value is None else [value]
    if _quoted_list.fullmatch(name):
        items = [plain or quoted.replace('""', '"') for quoted, plain in _item.findall(value or "")]
    return f'ALTER SYSTEM SET "{name}" = {", ".join(map(literal, items)) or "DEFAULT"}'
