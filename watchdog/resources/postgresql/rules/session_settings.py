"""The settings of quorumdog's own database sessions.

They are sent in the start-up message, so they override the defaults of the server, the database and
the role before the first statement, and survive a reload. `synchronous_commit` is left out on
purpose: quorumdog reads its default to learn whether commits wait for a standby.
"""

from typing import Final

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


def for_version(major: int, *, is_superuser: bool, writes: bool = True) -> dict[str, str]:
    """Return the session settings that version `major` supports; others would fail the login."""
    found = FOR_ANY_ROLE | (FOR_SUPERUSER if is_superuser and major >= 13 else {})
    if not writes:  # such a session shows the default that clients get
        del found["default_transaction_read_only"]
    if major >= 14:
        found["idle_session_timeout"] = "0"
    if major >= 17:
        found["transaction_timeout"] = "0"
        if is_superuser:
            found["event_triggers"] = "off"  # a login trigger could fail or block
    return found
