"""Compares a standby with the primary, as applications would after a failover.

A finding has a code of `DRIFT_FAULTS` only if something that works on the primary would fail on the
standby. All other findings are warnings.
"""

import contextlib
import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from watchdog.resources.postgresql.rules import hba, inventory
from watchdog.resources.postgresql.rules.hba import Clients, Mismatch
from watchdog.resources.postgresql.rules.inventory import SET, UNSET, Inventory
from watchdog.resources.postgresql.rules.requirements import RECOVERY_SETTINGS, number
from watchdog.resources.postgresql.tasks.cluster_state import ReadinessProblem
from watchdog.status.postgresql import NOT_COMPARED

DETAILED_MAX: Final = 3
LISTED_MAX: Final = 6
SSL: Final = "ssl"
_utc: Final = re.compile(r"(etc/)?(utc|uct|gmt|universal|zulu|greenwich)[+-]?0?")


class DatabaseLocale(NamedTuple):
    name: str
    database: str
    """One of the databases that use it."""
    recorded: str = ""
    """The collation version for which that database's indexes were built; "" if it is unknown."""


class DatabaseNeeds(NamedTuple):
    libraries: Mapping[str, str] = {}
    """The libraries of its functions, each with its extension or ""."""
    outdated_collations: Sequence[str] = ()
    """The collations of its indexes whose versions here are not the recorded ones."""


class Survey(NamedTuple):
    """What is known about the local server. Only `inventory` is ever published."""

    inventory: Inventory
    pending: Sequence[str] = ()
    static: Collection[str] = ()
    """The compared settings that only a restart changes."""
    locales: Sequence[DatabaseLocale] = ()
    clients: Clients = Clients()
    needs: Mapping[str, DatabaseNeeds] = {}


def findings(own: Survey, wanted: Inventory, primary: str) -> list[ReadinessProblem]:
    """Return how a standby differs from `wanted`, the inventory of the node `primary`."""
    return [
        *pending_restart(own.pending, is_primary=False),
        *_access(own, wanted, primary),
        *_locales(own, wanted, primary),
        *_extensions(own, wanted, primary),
        *_settings(own, wanted, primary),
    ]


def surplus(own: Survey, primary: Inventory) -> list[str]:
    """Return the access that only the standby offers, which must not prevent a switch back."""
    found = [SSL] if own.inventory.has_tls and primary.settings and not primary.has_tls else []
    with contextlib.suppress(hba.TooComplexError):
        extra = _mismatches(own.inventory, primary, own.clients)
        found += [str(one.wanted) for one in extra if one.is_lockout]
    return found


def suspects(own: Inventory, wanted: Inventory) -> set[str]:
    """Return the differences that matter only if a database depends on them."""
    return _lacking(own.libraries, wanted.libraries) | _other_providers(own, wanted)


def pending_restart(names: Iterable[str], *, is_primary: bool) -> Iterator[ReadinessProblem]:
    # quorumdog itself removes recovery targets, and suspends restore_command for a promotion.
    exempt = {*RECOVERY_SETTINGS, *(["restore_command"] if is_primary else [])}
    if pending := {*names} - exempt:
        remedy = "restart that server"
        if is_primary:
            remedy += " between `quorumdog pause --for 10m` and `quorumdog resume`"
        cause = f"it needs a restart to apply {_listed(pending)}"
        yield ReadinessProblem("restart_pending", cause, remedy)


def not_compared(part: str) -> ReadinessProblem:
    what = "pg_hba.conf rules" if part == "rules" else part
    cause = f"it has too many {what} for a comparison with the other servers"
    return ReadinessProblem(NOT_COMPARED, cause, "compare them yourself")


def _listed(names: Collection[str]) -> str:
    more = len(names) - LISTED_MAX
    return ", ".join(sorted(names)[:LISTED_MAX]) + (f" and {more} more" if more > 0 else "")


def _lacking(own: Iterable[str] | None, wanted: Iterable[str] | None) -> set[str]:
    return set() if own is None or wanted is None else {*wanted} - {*own}


# --- pg_hba.conf


def _mismatches(wanted: Inventory, own: Inventory, clients: Clients) -> list[Mismatch]:
    if wanted.rules is None or own.rules is None:
        return []
    found = hba.mismatches(
        wanted.rules,
        own.rules,
        clients,
        primary_has_tls=wanted.has_tls,
        standby_has_tls=own.has_tls,
    )
    return [one for one in found if str(one.wanted) not in (wanted.exempt or ())]


def _access(own: Survey, wanted: Inventory, primary: str) -> Iterator[ReadinessProblem]:
    try:
        found = _mismatches(wanted, own.inventory, own.clients)
    except hba.TooComplexError:
        yield not_compared("rules")
        return
    groups: dict[str, list[Mismatch]] = {}
    for one in found:
        is_fault = one.is_lockout and str(one.wanted) not in (wanted.surplus or ())
        if is_fault or str(one.applied) not in (own.inventory.exempt or ()):
            groups.setdefault("clients_rejected" if is_fault else "hba_differs", []).append(one)
    for code, ((rule, applied, _), *others) in groups.items():
        cause = f"lacks {primary}'s pg_hba.conf rule `{rule}`"
        remedy = "add that rule there"
        if applied:
            cause = f"applies the pg_hba.conf rule `{applied}` where {primary} applies `{rule}`"
            remedy = "correct that rule there"
        if others:
            cause += f" (1 of {len(others) + 1} differences)"
            remedy = f"add {primary}'s rules there in the same order"
        effect = "would reject clients, because it " if code == "clients_rejected" else ""
        yield ReadinessProblem(code, f"it {effect}{cause}", f"{remedy}, and reload that server")


# --- locales and extensions


def _other_providers(own: Inventory, wanted: Inventory) -> set[str]:
    theirs = wanted.providers or {}
    return {name for name, one in (own.providers or {}).items() if theirs.get(name, one) != one}


def _locales(own: Survey, wanted: Inventory, primary: str) -> Iterator[ReadinessProblem]:
    ours, theirs = own.inventory.locales or {}, wanted.locales or {}
    shared = [one for one in own.locales if one.name in theirs]
    missing = {one.name: one.database for one in shared if one.name not in ours}
    for name, database in [*missing.items()][:DETAILED_MAX]:
        yield ReadinessProblem(
            "locale_missing",
            f"it cannot open the database {database}, because the locale {name} is missing",
            "install that locale there, and restart that server",
        )
    changed = [
        (database, f"{name} has version {ours[name]}, but {theirs[name]} on {primary}")
        for name, database, recorded in shared
        if theirs[name] and ours.get(name, "") not in ("", theirs[name], recorded)
    ]
    if _other_providers(own.inventory, wanted):
        changed += [
            (database, f"{name} has another version than on {primary}")
            for database, needs in sorted(own.needs.items())
            for name in needs.outdated_collations
        ]
    for database, how in changed[:1]:
        yield ReadinessProblem(
            "collation_differs",
            f"it may misread the indexes of the database {database}: the collation {how}",
            f"install {primary}'s versions of the C library and ICU there, and restart that server",
        )


def _extensions(own: Survey, wanted: Inventory, primary: str) -> Iterator[ReadinessProblem]:
    libraries = _lacking(own.inventory.libraries, wanted.libraries)
    remedy = f"install the same PostgreSQL packages there as on {primary}"
    used = {
        library: (database, extension)
        for database, needs in sorted(own.needs.items())
        for library, extension in needs.libraries.items()
        if library in libraries
    }
    for library, (database, extension) in sorted(used.items())[:DETAILED_MAX]:
        user = f"the extension {extension}" if extension else "a function"
        cause = f"it lacks the library {library}.so, which {user} in the database {database} needs"
        yield ReadinessProblem("library_missing", cause, remedy)
    extensions = _lacking(own.inventory.extensions, wanted.extensions)
    extensions -= {extension for _, extension in used.values()}
    plugins = libraries & {*(wanted.plugins or ())}
    for kind, names in (("extension", extensions), ("output plugin", plugins)):
        if names:
            what = f"{kind}{'s' if len(names) > 1 else ''} {_listed(names)}"
            cause = f"it lacks the {what}, which {primary} has"
            yield ReadinessProblem("extension_missing", cause, remedy)


# --- settings


def _settings(own: Survey, wanted: Inventory, primary: str) -> Iterator[ReadinessProblem]:
    ours, theirs = own.inventory.settings, wanted.settings
    if ours is None or theirs is None:
        return
    ours = {name: UNSET for name, value in theirs.items() if value == SET} | {**ours}
    shared = sorted(ours.keys() & theirs.keys() - {*own.pending})
    names = [name for name in shared if not _suffices(name, ours[name], theirs[name])]
    if SSL in names and SSL not in (wanted.surplus or ()):
        names = [name for name in names if not name.startswith(SSL)]
        yield ReadinessProblem(
            "ssl_off",
            f"it would reject clients that require TLS, because ssl is off, unlike on {primary}",
            "enable ssl there, with a certificate, and reload that server",
        )
    for name in names[:DETAILED_MAX]:
        cause = f"{name} is '{ours[name]}', but '{theirs[name]}' on {primary}"
        change = f"set it to '{theirs[name]}' there"
        if theirs[name] == SET:
            cause, change = f"{name} is not set, unlike on {primary}", "set it there"
        apply = "restart" if name in own.static else "reload"
        yield ReadinessProblem("setting_differs", cause, f"{change}, and {apply} that server")
    if rest := names[DETAILED_MAX:]:
        cause = f"it also differs from {primary} in {_listed(rest)}"
        yield ReadinessProblem("setting_differs", cause, f"set {primary}'s values there")


def _suffices(name: str, own: str, wanted: str) -> bool:
    """Return True if the standby's value means the same as the primary's, or offers more."""
    if name in inventory.PRELOADS:
        ours, theirs = ({*map(inventory.library_name, x.split(","))} for x in (own, wanted))
        return theirs <= ours | {"", "auto_explain", "pg_prewarm"}
    if name in inventory.CAPACITIES:
        return (number(own) or 0) >= (number(wanted) or 0)
    if name in (SSL, "archive_mode", "track_commit_timestamp"):
        return wanted == "off" or own != "off"
    if {own, wanted} & {SET, UNSET}:
        return wanted == UNSET or own != UNSET
    return (name, own) == ("wal_level", "logical") or _meaning(name, own) == _meaning(name, wanted)


def _meaning(name: str, value: str) -> str:
    text = re.sub(r'[\s"]', "", value.lower())
    if name == "timezone":
        return "utc" if _utc.fullmatch(text) else text
    if name == "datestyle":
        return ",".join(sorted({*text.split(",")} - {"iso", "mdy"}))
    if name.startswith("lc_"):
        language = text.partition(".")[0]
        is_untranslated = name == "lc_messages" and language.startswith("en_")
        return "c" if is_untranslated or language in ("", "posix") else language
    return text.replace("utf-8", "utf8").removeprefix("pg_catalog.")
