"""What a server offers to applications, and the form in which the primary publishes that.

Values are included by allow-list, so that no secret leaves a node, even as a digest. Of commands
and of custom settings, which may contain one, only the presence is included.
"""

import base64
import json
import re
import zlib
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from watchdog.resources.postgresql.rules.hba import HbaRule
from watchdog.resources.postgresql.rules.requirements import FALSE

KEY: Final = "inventory"
ENCODED_SIZE_MAX: Final = 6000
"""With a primary's problems and warnings, this leaves 4 KiB of its payload for everything else."""
DECODED_SIZE_MAX: Final = 1 << 18
SET: Final = "set"
UNSET: Final = "unset"
PRELOADS: Final = tuple(f"{kind}_preload_libraries" for kind in ("shared", "session", "local"))
CAPACITIES: Final = ("max_replication_slots", "max_logical_replication_workers")
COMMANDS: Final = ("archive_command", "archive_library", "ssl_ca_file")
"""Only their presence is compared."""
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
SETTINGS: Final = (*_BEHAVIOUR.split(), *PRELOADS, *CAPACITIES, *COMMANDS)
UNITS: Final = {
    "ms": {"d": 86_400_000, "h": 3_600_000, "min": 60_000, "s": 1000, "ms": 1},
    "kB": {"TB": 1 << 30, "GB": 1 << 20, "MB": 1 << 10, "kB": 1},
}
_quantity: Final = re.compile(r"([0-9]{1,12}(?:\.[0-9]+)?) *([a-zA-Z]*)")


class Inventory(NamedTuple):
    """A part is None if it is unknown, and is then not compared."""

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
    """The rules, and "ssl", that the previous primary lacked. Clients have done without them."""

    @property
    def has_tls(self) -> bool:
        return (self.settings or {}).get("ssl") == "on"


def shown(value: str, kind: str, unit: str) -> str:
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


def encode(inventory: Inventory) -> tuple[str, list[str]]:
    """Return the published form, and the names of the parts that were too large for it."""
    parts = {name: part for name, part in inventory._asdict().items() if part is not None}
    omitted: list[str] = []
    while True:
        plain = json.dumps(parts, separators=(",", ":"), sort_keys=True).encode()
        text = base64.b64encode(zlib.compress(plain)).decode()
        if len(text) <= ENCODED_SIZE_MAX and len(plain) <= DECODED_SIZE_MAX:
            return text, omitted
        omitted.append(max(parts, key=lambda name: len(json.dumps(parts[name]))))
        del parts[omitted[-1]]


def decode(text: object) -> Inventory:
    """The sender may run another version, so whatever is absent or malformed is unknown."""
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
