"""Finds the differences between a standby and the primary that applications would notice.

The primary publishes an *inventory*: its settings, pg_hba.conf rules, extensions and locales. Each
standby compares its own server with that (`findings`).

Values are included by allow-list, so that no secret leaves a node, even as a digest. Of commands
and of custom settings, which may contain one, only the presence is included.

A finding is a problem (`is_fault`) only if something that works on the primary would fail on the
standby. All other findings are warnings.

Two pg_hba.conf files are compared by their effect, so order, spelling and additional access do not
matter. Each rule is one bit. Every user, database, address and transport has the mask of the rules
that match it, and the lowest bit that they share is the rule which the server would apply.
"""

import base64
import contextlib
import ipaddress
import json
import re
import zlib
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import reduce
from operator import or_, xor
from typing import Final, NamedTuple

from watchdog.conditions import catalog
from watchdog.conditions import postgresql_drift as differences
from watchdog.conditions.codes import Severity
from watchdog.conditions.model import Report, status_code
from watchdog.resources.postgresql.rules.requirements import (
    FALSE,
    RECOVERY_SETTINGS,
    number,
)

# --- comparing the effect of two pg_hba.conf files

ALL: Final = "all"
LOCAL: Final = "local"
REJECT: Final = "reject"
KEYWORDS: Final = (ALL, "replication", "sameuser", "samerole", "samegroup")
PLAIN: Final = (LOCAL, "host", "hostnossl", "hostnogssenc")
TLS: Final = (LOCAL, "host", "hostssl", "hostnogssenc")
GSS: Final = ("host", "hostnossl", "hostgssenc")
"""PLAIN, TLS and GSS list the pg_hba.conf connection types that match an unencrypted, a TLS and a
GSSAPI connection."""
COMBINATIONS_MAX: Final = 500_000


class TooComplexError(ValueError):
    """Two pg_hba.conf files have too many combinations of users, databases and hosts to compare."""


class HbaRule(NamedTuple):
    kind: str
    databases: str
    users: str
    """The users that the rule matches, one per line, because a name may contain a comma."""
    address: str
    method: str
    """The authentication method, followed by those of its options that cannot be secret."""

    def __str__(self) -> str:
        return " ".join(filter(None, self)).replace("\n", ",")


class Clients(NamedTuple):
    """The existing users and databases, each with the `+group` and `/regex` that match it."""

    users: Mapping[str, Sequence[str]] = {}
    databases: Mapping[str, Sequence[str]] = {}
    members: Collection[str] = ()
    """The addresses and host names of the nodes, whose rules are node-specific."""
    replication_user: str = ""


class Mismatch(NamedTuple):
    """A rule of the primary (`wanted`) whose clients the standby would treat differently."""

    wanted: HbaRule
    applied: HbaRule | None
    """The standby's rule for some of the clients of `wanted`; None if it has none."""
    is_lockout: bool
    """True if the standby would certainly reject an existing user who connects to an existing
    database from another machine. Other mismatches are only warnings."""


def hba_mismatches(
    primary: Sequence[HbaRule],
    standby: Sequence[HbaRule],
    clients: Clients,
    *,
    primary_has_tls: bool,
    standby_has_tls: bool,
) -> list[Mismatch]:
    """Return at most one mismatch for each rule of the primary. Raises TooComplexError."""
    if primary == standby:
        return []
    masks = _Masks([*primary, *standby], clients)
    of_primary = (1 << len(primary)) - 1
    plain, tls, gss = (_union(masks.kinds, kinds) for kinds in (PLAIN, TLS, GSS))
    used = [plain, tls if primary_has_tls else 0, gss if "hostgssenc" in masks.kinds else 0]
    # A standby without TLS is a finding of its own, for which its rules are not to blame.
    offered = [*used, tls if standby_has_tls else 0]
    found: dict[HbaRule, Mismatch] = {}
    for matching, is_certain in sorted(masks.connections(~of_primary)):
        is_admitted = any(_admits(masks.first(matching & x & ~of_primary)) for x in offered)
        for transport in used:
            wanted = masks.first(matching & transport & of_primary)
            applied = masks.first(matching & transport & ~of_primary)
            if wanted and _admits(wanted) and not _is_equivalent(wanted, applied):
                is_lockout = is_certain and not is_admitted
                if is_lockout or wanted not in found:
                    found[wanted] = Mismatch(wanted, applied, is_lockout)
    return [found[rule] for rule in dict.fromkeys(primary) if rule in found]


def hba_patterns(rules: Iterable[HbaRule]) -> list[str]:
    """Return the regular expressions among the names, which only a server can evaluate."""
    names = {name for rule in rules for name in f"{rule.databases}\n{rule.users}".split("\n")}
    return sorted(name for name in names if name.startswith("/"))


def _admits(rule: HbaRule | None) -> bool:
    return rule is not None and rule.method != REJECT


def _is_equivalent(wanted: HbaRule, applied: HbaRule | None) -> bool:
    """Return True if `applied` authenticates like `wanted`. md5 also accepts SCRAM passwords."""
    same = wanted.method, wanted.method.replace("scram-sha-256", "md5")
    return applied is not None and applied.method in same


def _union(masks: Mapping[str, int], names: Iterable[str]) -> int:
    return reduce(or_, (masks.get(name, 0) for name in names), 0)


def _index(fields: Iterable[str]) -> dict[str, int]:
    masks: dict[str, int] = defaultdict(int)
    for at, field in enumerate(fields):
        for name in field.split("\n"):
            masks[name] |= 1 << at
    return dict(masks)


def _network(text: str) -> ipaddress.IPv4Network | ipaddress.IPv6Network | None:
    try:
        return ipaddress.ip_network(text, strict=False)
    except ValueError:
        return None


def _limit(combinations: int) -> None:
    if combinations > COMBINATIONS_MAX:
        raise TooComplexError


class _Masks:
    """Groups all possible clients by the rules that match them."""

    def __init__(self, rules: Sequence[HbaRule], clients: Clients) -> None:
        self._rules = rules
        self._clients = clients
        self.kinds = _index(rule.kind for rule in rules)
        self._users = _index(rule.users for rule in rules)
        self._databases = _index(rule.databases for rule in rules)
        self._addresses = _index(rule.address for rule in rules)
        self._networks = {text: net for text in self._addresses if (net := _network(text))}
        own = {"", ALL, "samehost", "localhost", *clients.members}
        names = self._addresses.keys() - self._networks.keys()
        self._hosts = [name for name in names if not own & {name, name.split(".")[0] or name}]

    def first(self, mask: int) -> HbaRule | None:
        return self._rules[(mask & -mask).bit_length() - 1] if mask else None

    def connections(self, of_standby: int) -> set[tuple[int, bool]]:
        """Return the mask of matching rules for each group of clients, with a flag.

        The flag is true if a rejection would be certain to matter: the user and the database exist,
        the client is remote, and no rule of the standby for them depends on DNS.
        """
        logins, origins = set(self._logins()), set(self._origins())
        _limit(len(logins) * len(origins))
        unresolved = _union(self._addresses, self._hosts) & of_standby
        return {
            (login & origin, exists and is_remote and not login & unresolved)
            for login, exists in logins
            for origin, is_remote in origins
        }

    def _logins(self) -> Iterator[tuple[int, bool]]:
        clients = self._clients
        users = self._named(self._users, clients.users)
        users.pop(clients.replication_user, None)
        databases = self._named(self._databases, clients.databases)
        same_user = self._databases.get("sameuser", 0)
        same_role = _union(self._databases, ("samerole", "samegroup"))
        if not same_user | same_role:  # one name can stand for all that match the same rules
            users, databases = (
                {name: key for key, name in {key: name for name, key in names.items()}.items()}
                for names in (users, databases)
            )
        _limit(len(users) * len(databases))
        for user, (of_user, user_exists) in users.items():
            groups = {*clients.users.get(user, ())}
            for database, (of_database, exists) in databases.items():
                own = same_user if user == database else 0
                own |= same_role if f"+{database}" in groups else 0
                yield of_user & (of_database | own), user_exists and exists

    @staticmethod
    def _named(
        masks: Mapping[str, int], existing: Mapping[str, Sequence[str]]
    ) -> dict[str, tuple[int, bool]]:
        written = (name for name in masks if name not in KEYWORDS and name[:1] not in "+/")
        return {
            name: (_union(masks, (ALL, name, *existing.get(name, ()))), name in existing)
            for name in (*existing, *written)
        }

    def _origins(self) -> Iterator[tuple[int, bool]]:
        yield self.kinds.get(LOCAL, 0), False
        for name in self._hosts:
            yield _union(self._addresses, (ALL, "0.0.0.0/0", name)), False
        yield _union(self._addresses, (ALL,)) | self._loopback("127.0.0.1"), False
        yield from self._ranges(4)
        # Many networks have no IPv6, so `all` alone does not suggest such clients.
        anywhere = self._addresses.get(ALL, 0)
        yield from (one for one in self._ranges(6) if one[0] != anywhere)

    def _loopback(self, text: str) -> int:
        address = ipaddress.ip_address(text)
        names = (name for name, network in self._networks.items() if address in network)
        return _union(self._addresses, (*names, "localhost", "samehost", "samenet"))

    def _ranges(self, version: int) -> Iterator[tuple[int, bool]]:
        """Split the IPv4 or IPv6 addresses into ranges that match the same pg_hba.conf rules.

        Yield (bit mask of those rules, True) for each range, except for the members' and loopback
        addresses.
        """
        own = [net for x in {*self._clients.members, "127.0.0.0/8", "::1"} if (net := _network(x))]
        marked = [(network, self._addresses[text]) for text, network in self._networks.items()]
        marked += [(network, 1 << at) for at, network in enumerate(own, len(self._rules))]
        boundaries: dict[int, list[int]] = defaultdict(list, {0: []})
        for network, bits in marked:
            if network.version == version:
                boundaries[int(network.network_address)].append(bits)
                boundaries[int(network.broadcast_address) + 1].append(bits)
        boundaries.pop(1 << (32 if version == 4 else 128), None)
        mask = self._addresses.get(ALL, 0)
        for start in sorted(boundaries):
            mask = reduce(xor, boundaries[start], mask)
            if not mask >> len(self._rules):
                yield mask, True


# --- the inventory and its encoding

INVENTORY_KEY: Final = "inventory"
ENCODED_SIZE_MAX: Final = 6000
"""The size limit of a published inventory. Together with the primary's problems and warnings, it
leaves 4 KiB of the PostgreSQL state in a heartbeat for everything else."""
DECODED_SIZE_MAX: Final = 1 << 18
SET: Final = "set"
UNSET: Final = "unset"
PRELOADS: Final = tuple(f"{kind}_preload_libraries" for kind in ("shared", "session", "local"))
CAPACITIES: Final = ("max_replication_slots", "max_logical_replication_workers")
COMMANDS: Final = ("archive_command", "archive_library", "ssl_ca_file")
"""Settings that may contain a secret or a local path. Only their presence is compared."""
_BEHAVIOUR: Final = """
    search_path timezone timezone_abbreviations datestyle intervalstyle extra_float_digits
    client_encoding bytea_output xmlbinary xmloption lc_messages lc_monetary lc_numeric lc_time
    default_text_search_config default_transaction_isolation default_transaction_deferrable
    default_tablespace default_table_access_method default_toast_compression
    statement_timeout lock_timeout transaction_timeout idle_session_timeout
    idle_in_transaction_session_timeout temp_file_limit max_pred_locks_per_transaction
    standard_conforming_strings backslash_quote array_nulls transform_null_equals
    quote_all_identifiers lo_compat_privileges row_security check_function_bodies exit_on_error
    session_replication_role event_triggers createrole_self_grant gin_fuzzy_search_limit
    password_encryption krb_caseins_users ssl ssl_min_protocol_version ssl_max_protocol_version
    synchronous_commit fsync wal_level archive_mode track_commit_timestamp autovacuum
"""
COMPARED_SETTINGS: Final = (*_BEHAVIOUR.split(), *PRELOADS, *CAPACITIES, *COMMANDS)
UNITS: Final = {
    "ms": {"d": 86_400_000, "h": 3_600_000, "min": 60_000, "s": 1000, "ms": 1},
    "kB": {"TB": 1 << 30, "GB": 1 << 20, "MB": 1 << 10, "kB": 1},
}
_quantity: Final = re.compile(r"([0-9]{1,12}(?:\.[0-9]+)?) *([a-zA-Z]*)")


class Inventory(NamedTuple):
    """What a server offers to applications. An unknown part is None, and is not compared."""

    settings: Mapping[str, str] | None = None
    rules: Sequence[HbaRule] | None = None
    extensions: Sequence[str] | None = None
    libraries: Sequence[str] | None = None
    plugins: Sequence[str] | None = None
    """The output plugins of the logical replication slots."""
    locales: Mapping[str, str] | None = None
    """The databases' locales that the server can load, with their collation versions or ""."""
    providers: Mapping[str, str] | None = None
    """The versions of the C library and of ICU."""
    exempt: Sequence[str] | None = None
    """The rules that the operator has marked as node-specific."""
    surplus: Sequence[str] | None = None
    """The pg_hba.conf rules, and TLS support (listed as "ssl"), that this primary has but the
    previous one lacked. Clients have managed without them, so a standby that lacks them gets only a
    warning."""

    @property
    def has_tls(self) -> bool:
        return (self.settings or {}).get("ssl") == "on"


def normalized_value(value: str, kind: str, unit: str) -> str:
    """Return a value from pg_settings or from a configuration file in one spelling."""
    if kind == "bool":
        return "off" if value.lower() in FALSE else "on"
    if unit in UNITS and (found := _quantity.fullmatch(value.strip())):
        amount = round(float(found[1]) * UNITS[unit].get(found[2], 1))
        name, size = next(one for one in UNITS[unit].items() if amount % one[1] == 0)
        return f"{amount // size}{name}" if amount else "0"
    return value


def library_name(path: str) -> str:
    return path.strip(' "').rpartition("/")[2].removesuffix(".so")


def encode_inventory(inventory: Inventory) -> tuple[str, list[str]]:
    """Compress `inventory` for a heartbeat; also return the parts that were dropped to fit."""
    parts = {name: part for name, part in inventory._asdict().items() if part is not None}
    omitted: list[str] = []
    while True:
        plain = json.dumps(parts, separators=(",", ":"), sort_keys=True).encode()
        text = base64.b64encode(zlib.compress(plain)).decode()
        if len(text) <= ENCODED_SIZE_MAX and len(plain) <= DECODED_SIZE_MAX:
            return text, omitted
        omitted.append(max(parts, key=lambda name: len(json.dumps(parts[name]))))
        del parts[omitted[-1]]


def decode_inventory(text: object) -> Inventory:
    """Decode a peer's inventory. Missing or malformed parts, as from other versions, are None."""
    try:
        packed = base64.b64decode(text if isinstance(text, str) else "")
        parts = json.loads(zlib.decompressobj().decompress(packed, DECODED_SIZE_MAX))
    except (ValueError, zlib.error, RecursionError):
        return Inventory()
    if not isinstance(parts, dict):
        return Inventory()
    return Inventory(
        _mapping(parts.get("settings")),
        _rules(parts.get("rules")),
        _texts(parts.get("extensions")),
        _texts(parts.get("libraries")),
        _texts(parts.get("plugins")),
        _mapping(parts.get("locales")),
        _mapping(parts.get("providers")),
        _texts(parts.get("exempt")),
        _texts(parts.get("surplus")),
    )


def _texts(value: object) -> list[str] | None:
    return value if isinstance(value, list) and all(isinstance(x, str) for x in value) else None


def _mapping(value: object) -> dict[str, str] | None:
    return value if isinstance(value, dict) and _texts([*value.values()]) is not None else None


def _rules(rows: object) -> list[HbaRule] | None:
    if isinstance(rows, list) and all(len(_texts(x) or ()) == len(HbaRule._fields) for x in rows):
        return [HbaRule(*row) for row in rows]
    return None


# --- the findings

DETAILED_MAX: Final = 3
LISTED_MAX: Final = 6
SSL: Final = "ssl"
_utc: Final = re.compile(r"(etc/)?(utc|uct|gmt|universal|zulu|greenwich)[+-]?0?")


class DatabaseLocale(NamedTuple):
    name: str
    database: str
    """One of the databases that use this locale."""
    recorded: str = ""
    """The collation version for which that database's indexes were built; "" if it is unknown."""


class DatabaseNeeds(NamedTuple):
    libraries: Mapping[str, str] = {}
    """The shared libraries that the database's functions use, each with its extension or ""."""
    outdated_collations: Sequence[str] = ()
    """The collations that have another version here than the database's indexes were built with."""


class Survey(NamedTuple):
    """What is known about the local server. Only `inventory` is ever published."""

    inventory: Inventory
    pending: Sequence[str] = ()
    locales: Sequence[DatabaseLocale] = ()
    clients: Clients = Clients()
    needs: Mapping[str, DatabaseNeeds] = {}


def findings(own: Survey, wanted: Inventory, primary: str) -> list[Report]:
    """Return how a standby differs from `wanted`, the inventory of the node `primary`."""
    return [
        *pending_restart(own.pending, is_primary=False),
        *_access(own, wanted, primary),
        *_locales(own, wanted, primary),
        *_extensions(own, wanted, primary),
        *_settings(own, wanted, primary),
    ]


def is_fault(finding: Report) -> bool:
    return catalog.CONDITIONS[status_code(finding.code)].severity is Severity.PROBLEM


def surplus(own: Survey, primary: Inventory) -> list[str]:
    """Return the pg_hba.conf rules and the TLS support that this standby has and `primary` lacks.

    After a switchover, their absence on the old primary must not prevent a switch back.
    """
    found = [SSL] if own.inventory.has_tls and primary.settings and not primary.has_tls else []
    with contextlib.suppress(TooComplexError):
        extra = _mismatches(own.inventory, primary, own.clients)
        found += [str(one.wanted) for one in extra if one.is_lockout]
    return found


def suspects(own: Inventory, wanted: Inventory) -> set[str]:
    """Return the missing libraries, and the collation providers whose versions differ.

    They matter only if a database uses them, which the caller must then find out.
    """
    return _lacking(own.libraries, wanted.libraries) | _other_providers(own, wanted)


def awaiting_restart(names: Iterable[str], *, is_primary: bool) -> set[str]:
    # quorumdog itself removes recovery targets, and suspends restore_command for a promotion.
    exempt = {*RECOVERY_SETTINGS, *(["restore_command"] if is_primary else [])}
    return {*names} - exempt


def pending_restart(names: Iterable[str], *, is_primary: bool) -> Iterator[Report]:
    if pending := awaiting_restart(names, is_primary=is_primary):
        yield differences.RESTART_PENDING.report(settings=_listed(pending))


def not_compared(part: str) -> Report:
    return differences.NOT_COMPARED.report(items="pg_hba.conf rules" if part == "rules" else part)


def _listed(names: Collection[str]) -> str:
    more = len(names) - LISTED_MAX
    return ", ".join(sorted(names)[:LISTED_MAX]) + (f" and {more} more" if more > 0 else "")


def _lacking(own: Iterable[str] | None, wanted: Iterable[str] | None) -> set[str]:
    return set() if own is None or wanted is None else {*wanted} - {*own}


# --- pg_hba.conf

HBA_CONDITIONS: Final = {
    (True, False, False): differences.CLIENTS_REJECTED,
    (True, False, True): differences.REJECTED_WITHOUT_RULES,
    (True, True, False): differences.REJECTED_BY_RULE,
    (True, True, True): differences.REJECTED_BY_RULES,
    (False, False, False): differences.HBA_DIFFERS,
    (False, False, True): differences.RULES_MISSING,
    (False, True, False): differences.RULE_DIFFERS,
    (False, True, True): differences.RULES_DIFFER,
}
"""By whether clients are rejected, another rule applies to them, and there are more differences."""


def _mismatches(wanted: Inventory, own: Inventory, clients: Clients) -> list[Mismatch]:
    if wanted.rules is None or own.rules is None:
        return []
    found = hba_mismatches(
        wanted.rules,
        own.rules,
        clients,
        primary_has_tls=wanted.has_tls,
        standby_has_tls=own.has_tls,
    )
    return [one for one in found if str(one.wanted) not in (wanted.exempt or ())]


def _access(own: Survey, wanted: Inventory, primary: str) -> Iterator[Report]:
    try:
        found = _mismatches(wanted, own.inventory, own.clients)
    except TooComplexError:
        yield not_compared("rules")
        return
    groups: dict[bool, list[Mismatch]] = {}
    for one in found:
        rejects = one.is_lockout and str(one.wanted) not in (wanted.surplus or ())
        if rejects or str(one.applied) not in (own.inventory.exempt or ()):
            groups.setdefault(rejects, []).append(one)
    for rejects, ((rule, applied, _), *others) in groups.items():
        yield HBA_CONDITIONS[rejects, bool(applied), bool(others)].report(
            primary=primary, rule=str(rule), applied=str(applied), count=len(others) + 1
        )


# --- locales and extensions


def _other_providers(own: Inventory, wanted: Inventory) -> set[str]:
    theirs = wanted.providers or {}
    return {name for name, one in (own.providers or {}).items() if theirs.get(name, one) != one}


def _locales(own: Survey, wanted: Inventory, primary: str) -> Iterator[Report]:
    ours, theirs = own.inventory.locales or {}, wanted.locales or {}
    shared = [one for one in own.locales if one.name in theirs]
    missing = {one.name: one.database for one in shared if one.name not in ours}
    for name, database in [*missing.items()][:DETAILED_MAX]:
        yield differences.LOCALE_MISSING.report(database=database, locale=name)
    changed = [
        differences.COLLATION_DIFFERS.report(
            database=database,
            locale=name,
            version=ours[name],
            primary_version=theirs[name],
            primary=primary,
        )
        for name, database, recorded in shared
        if theirs[name] and ours.get(name, "") not in ("", theirs[name], recorded)
    ]
    if _other_providers(own.inventory, wanted):
        changed += [
            differences.INDEX_COLLATION_DIFFERS.report(
                database=database, locale=name, primary=primary
            )
            for database, needs in sorted(own.needs.items())
            for name in needs.outdated_collations
        ]
    yield from changed[:1]


def _extensions(own: Survey, wanted: Inventory, primary: str) -> Iterator[Report]:
    libraries = _lacking(own.inventory.libraries, wanted.libraries)
    used = {
        library: (database, extension)
        for database, needs in sorted(own.needs.items())
        for library, extension in needs.libraries.items()
        if library in libraries
    }
    for library, (database, extension) in sorted(used.items())[:DETAILED_MAX]:
        found = differences.LIBRARY_MISSING if extension else differences.FUNCTION_LIBRARY_MISSING
        yield found.report(library=library, extension=extension, database=database, primary=primary)
    extensions = _lacking(own.inventory.extensions, wanted.extensions)
    extensions -= {extension for _, extension in used.values()}
    plugins = libraries & {*(wanted.plugins or ())}
    for kind, names in (("extension", extensions), ("output plugin", plugins)):
        if names:
            yield differences.EXTENSION_MISSING.report(
                kind=f"{kind}s" if len(names) > 1 else kind,
                extensions=_listed(names),
                primary=primary,
            )


# --- settings


def _settings(own: Survey, wanted: Inventory, primary: str) -> Iterator[Report]:
    ours, theirs = own.inventory.settings, wanted.settings
    if ours is None or theirs is None:
        return
    ours = {name: UNSET for name, value in theirs.items() if value == SET} | {**ours}
    shared = sorted(ours.keys() & theirs.keys() - {*own.pending})
    names = [name for name in shared if not _suffices(name, ours[name], theirs[name])]
    if SSL in names and SSL not in (wanted.surplus or ()):
        names = [name for name in names if not name.startswith(SSL)]
        yield differences.SSL_OFF.report(primary=primary)
    for name in names[:DETAILED_MAX]:
        found = differences.SETTING_MISSING if theirs[name] == SET else differences.SETTING_DIFFERS
        yield found.report(
            setting=name, value=ours[name], primary_value=theirs[name], primary=primary
        )
    if rest := names[DETAILED_MAX:]:
        yield differences.MORE_SETTINGS_DIFFER.report(primary=primary, settings=_listed(rest))


def _suffices(name: str, own: str, wanted: str) -> bool:
    """Return True if the standby's value means the same as the primary's, or offers more."""
    if name in PRELOADS:
        ours, theirs = ({*map(library_name, x.split(","))} for x in (own, wanted))
        return theirs <= ours | {"", "auto_explain", "pg_prewarm"}
    if name in CAPACITIES:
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
