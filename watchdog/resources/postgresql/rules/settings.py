"""Parses and edits PostgreSQL's settings: in its files, on its command line, and in sessions.

`with_override` replaces `synchronous_standby_names` temporarily. The override and the configured
value are written to postgresql.auto.conf together, so a crash leaves both or neither. A value that
an operator sets meanwhile becomes the configured one.

`for_session` returns the settings of quorumdog's own database sessions.

Those settings are sent in the start-up message, so they override the defaults of the server, the
database and the role before the first statement, and survive a reload. `synchronous_commit` is left
out on purpose: quorumdog reads its default to learn whether commits wait for a standby.
"""

import getopt
import json
import re
from collections.abc import Collection, Mapping, Sequence
from typing import Final, NamedTuple

from watchdog.resources.postgresql.rules.server import INHERITED

AUTO_CONF: Final = "postgresql.auto.conf"
"""The file that `ALTER SYSTEM` writes. It overrides postgresql.conf."""
CRASH_RESTART: Final = "restart_after_crash"
CRASH_RESTART_OFF: Final = "No"
"""The keeper's value, spelled unusually so that it can be told from an operator's own."""
APPLY_DELAY: Final = "recovery_min_apply_delay"
SUSPENDED_DELAY: Final = "0us"
"""The keeper's delay of zero, spelled unusually for the same reason."""
_line: Final = re.compile(
    r"^[ \t]*([A-Za-z_][\w.]*)[ \t]*=?[ \t]*(?:'((?:[^'\\\n]|''|\\.)*)'|([^\s'#]+))", re.MULTILINE
)
_escaped: Final = re.compile(r"\\(.)|''", re.DOTALL)


def read(text: str) -> dict[str, str]:
    """Return the settings in `text`; the last entry wins. Included files are not read."""
    return {
        found[1].lower(): found[3] if found[2] is None else _plain(found[2])
        for found in _line.finditer(text)
    }


def _plain(quoted: str) -> str:
    return _escaped.sub(lambda found: found[1] or "'", quoted)


def split_lines(text: str) -> list[str]:
    """Split a configuration file as PostgreSQL does. `str.splitlines` would split values too."""
    return [line.removesuffix("\r") for line in text.removesuffix("\n").split("\n") if text]


def changed(text: str, values: Mapping[str, str | None]) -> str:
    """Return `text` with `values` set; None removes a setting. Other lines are preserved.

    Like ALTER SYSTEM, this refuses a newline in a value, with ValueError.
    """
    for name, value in values.items():
        if "\n" in (value or ""):
            raise ValueError(f"{name} must not contain a newline")
    kept = [
        line
        for line in split_lines(text)
        if not ((found := _line.match(line)) and found[1].lower() in values)
    ]
    added = [
        f"{name} = {quoted_value(value)}" for name, value in values.items() if value is not None
    ]
    return "\n".join([*kept, *added, ""])


def is_crash_restart_suspended(stored: Mapping[str, str]) -> bool:
    """Return True if the keeper, not an operator, has turned `restart_after_crash` off."""
    return stored.get(CRASH_RESTART) == CRASH_RESTART_OFF


def restoring_delay(stored: Mapping[str, str], delay: str) -> dict[str, str | None]:
    """Return the change that restores a suspended `delay`; none if an operator has set another."""
    is_suspended = delay and stored.get(APPLY_DELAY) == SUSPENDED_DELAY
    return {APPLY_DELAY: None if delay == INHERITED else delay} if is_suspended else {}


def listed_hosts(listen_addresses: str) -> list[str]:
    return [host.strip(' \t"') for host in listen_addresses.split(",")]


def quoted_value(value: str) -> str:
    escaped = value.replace("\\", "\\\\").replace("'", "''")
    return f"'{escaped}'"


# --- a temporary `synchronous_standby_names`

TRIGGER_FILE: Final = "promote_trigger_file"
STANDBY_NAMES: Final = "synchronous_standby_names"
SAVED_STANDBY_NAMES: Final = "quorumdog.synchronous_standby_names"


class _Saved(NamedTuple):
    override: str
    configured: str
    is_inherited: bool
    """The configured value is in another file than postgresql.auto.conf."""


def _read_saved(text: str) -> _Saved | None:
    try:
        found = json.loads(text)
    except ValueError:
        return None
    match found:
        case [str(override), str(configured), bool(is_inherited)]:
            return _Saved(override, configured, is_inherited)
    return None


def split_override(names: str, saved_text: str) -> tuple[str, str | None]:
    """Return the configured `synchronous_standby_names`, and its override or None.

    The arguments are the running values of STANDBY_NAMES and SAVED_STANDBY_NAMES.
    """
    saved = _read_saved(saved_text)
    if saved is None:
        return names, None
    return saved.configured if names == saved.override else names, names


def overrides_other_file(stored: Mapping[str, str]) -> bool:
    """Return True if the end of the override returns to a list outside postgresql.auto.conf."""
    saved = _read_saved(stored.get(SAVED_STANDBY_NAMES, ""))
    return saved is not None and saved.is_inherited


def with_override(auto_conf: str, running: str, override: str | None) -> str:
    """Return postgresql.auto.conf with `override` as `synchronous_standby_names`.

    None restores the configured value. `running` is the value that the server uses now.
    """
    values = read(auto_conf)
    saved, written = _read_saved(values.get(SAVED_STANDBY_NAMES, "")), values.get(STANDBY_NAMES)
    if saved is not None and written == saved.override:
        configured, is_inherited = saved.configured, saved.is_inherited
    else:
        configured, is_inherited = running if written is None else written, written is None
    if override is not None:
        saved_text = json.dumps(_Saved(override, configured, is_inherited))
        return changed(auto_conf, {SAVED_STANDBY_NAMES: saved_text, STANDBY_NAMES: override})
    if SAVED_STANDBY_NAMES not in values:
        return auto_conf
    return changed(
        auto_conf, {SAVED_STANDBY_NAMES: None, STANDBY_NAMES: None if is_inherited else configured}
    )


def without_temporary(auto_conf: str, apply_delay: str) -> str:
    """Restore the standby list, `restart_after_crash` and a suspended `apply_delay`."""
    stored, text = read(auto_conf), with_override(auto_conf, "", None)
    changes = restoring_delay(stored, apply_delay)
    if is_crash_restart_suspended(stored):
        changes[CRASH_RESTART] = None
    return changed(text, changes) if changes else text


# --- the command line in postmaster.opts

POSTMASTER_FLAGS: Final = "B:bc:D:d:EeFf:h:ijk:lN:nOo:Pp:r:S:sTt:W:"
PATRONI_HEADER: Final = "# It will be overwritten by Patroni!"


class StartOptions(NamedTuple):
    directory: str
    config_file: str
    others: tuple[str, ...]


def split_command_line(text: str) -> list[str]:
    """Return the executable and its arguments from the contents of `postmaster.opts`."""
    executable, _, rest = text.rstrip("\n").partition(' "')
    if not executable:
        return []
    return [executable, *(rest.removesuffix('"').split('" "') if rest else ())]


def join_command_line(args: Sequence[str]) -> str:
    return " ".join([args[0], *(f'"{arg}"' for arg in args[1:])]) + "\n"


def options_of(arguments: Sequence[str], without: Collection[str] = ()) -> StartOptions:
    """Parse postmaster arguments. If an option is repeated, only its last value is kept."""
    short = [f"-c{arg[2:]}" if arg.startswith("--") else arg for arg in arguments]
    try:
        pairs, _ = getopt.getopt(short, POSTMASTER_FLAGS)
    except getopt.GetoptError as error:
        raise ValueError(f"postmaster.opts: {error}; start the server once manually") from None
    last: dict[str, tuple[str, ...]] = {}
    for flag, value in pairs:
        key = value.partition("=")[0].replace("-", "_").lower() if flag == "-c" else flag
        last.pop(key, None)
        last[key] = (flag, value) if f"{flag[1]}:" in POSTMASTER_FLAGS else (flag,)
    for name in (*without, *(("-h",) if "listen_addresses" in without else ())):
        last.pop(name, None)
    directory = last.pop("-D", ("",))[-1]
    config_file = last.pop("config_file", ("",))[-1].partition("=")[2]
    others = tuple(arg for option in last.values() for arg in option)
    return StartOptions(directory, config_file, others)


def next_options(arguments: Sequence[str], config: str) -> tuple[str, ...]:
    """Return the `others` of the last start's `arguments` that the next start repeats.

    `config` is the text of postgresql.conf. Patroni also passes settings of that file as options,
    which would override every later change.
    """
    return options_of(arguments, read(config) if PATRONI_HEADER in config else ()).others


# --- quorumdog's own sessions

FOR_ANY_ROLE: Final = {
    "search_path": "pg_catalog,pg_temp",
    "role": "none",
    "default_transaction_isolation": "read committed",  # a standby refuses serializable
    "default_transaction_read_only": "off",
    "statement_timeout": "0",
    "lock_timeout": "0",
    "idle_in_transaction_session_timeout": "0",
    # No conversion: paths and passwords must keep the bytes that the configuration files have.
    "client_encoding": "SQL_ASCII",
    "standard_conforming_strings": "on",
    "DateStyle": "ISO",
    "IntervalStyle": "postgres",
    "bytea_output": "hex",
    "client_min_messages": "error",
    "exit_on_error": "off",
    "jit": "off",
    "max_parallel_workers_per_gather": "0",
    "debug_print_parse": "off",
    "debug_print_rewritten": "off",
    "debug_print_plan": "off",
}
FOR_SUPERUSER: Final = {
    # A statement may contain the replication password.
    "log_statement": "none",
    "log_duration": "off",
    "log_min_duration_statement": "-1",
    "log_min_duration_sample": "-1",
    "log_transaction_sample_rate": "0",
    "log_min_error_statement": "panic",
    # The server accepts these even if the extension is not loaded.
    "pg_stat_statements.track": "none",
    "auto_explain.log_min_duration": "-1",
    "pgaudit.log": "none",
}


def for_session(major: int, *, is_superuser: bool, writes: bool = True) -> dict[str, str]:
    """Return the session settings that version `major` supports; others would fail the login."""
    found = FOR_ANY_ROLE | (FOR_SUPERUSER if is_superuser and major >= 13 else {})
    if not writes:  # such a session shows the default that clients get
        del found["default_transaction_read_only"]
    if major >= 14:
        found["idle_session_timeout"] = "0"
        found["client_connection_check_interval"] = "0"  # a command may outlast its connection
    if major >= 17:
        found["transaction_timeout"] = "0"
        if is_superuser:
            found["event_triggers"] = "off"  # a login trigger could fail or block
    return found
