"""Classifies the error of a failed login, whatever the language of the server.

The evidence is the SQLSTATE, libpq's own messages (it runs with LC_ALL=C), and the names of files
and settings, which no translation changes.
"""

from collections.abc import Mapping
from typing import Final

from watchdog.resources.postgresql.rules.login_failure import OF_PEER, LoginCause, LoginFailure

NOT_AUTHORIZED: Final = "28000"
WRONG_PASSWORD: Final = "28P01"  # noqa: S105 a SQLSTATE
NO_PRIVILEGE: Final = "42501"
BUSY: Final = ("53300", "57P03")
CONNECTION_LIMITS: Final = ("InitializeSessionUserId", "CheckMyDatabase")
"""With these, 53300 is the CONNECTION LIMIT of a role or database, which may admit nobody."""
NETWORK_ERRORS: Final = ("Connection refused", "No route to host", "timeout expired", "timed out")
PASSWORD_ERRORS: Final = ("no password supplied", "password retrieved from file")
CLIENT_ERRORS: Final = {
    "server does not support SSL": LoginCause.NO_TLS,
    "certificate verify failed": LoginCause.SERVER_CERTIFICATE,
    "match host name": LoginCause.SERVER_NAME,
    "certificate": LoginCause.CLIENT_CERTIFICATE,
    "Network is unreachable": LoginCause.NO_ROUTE,
}


def classify(text: str, states: Mapping[str, str] | None) -> LoginFailure:
    """Classify the error `text` of `psql`.

    `states` maps the SQLSTATE of each refusal to the server's function that raised it. It is None
    if they are unknown.
    """
    if phrase := next((one for one in NETWORK_ERRORS if one in text), ""):
        return LoginFailure(LoginCause.UNREACHABLE, phrase.lower())
    known = states or {}
    if WRONG_PASSWORD in known or any(one in text for one in PASSWORD_ERRORS):
        return LoginFailure(LoginCause.PASSWORD, text)
    is_busy = any(state in BUSY and by not in CONNECTION_LIMITS for state, by in known.items())
    kind = _cause(text, known, is_busy=is_busy)
    if kind in OF_PEER:
        text = text.partition("FATAL: ")[2] or text  # only for brevity
    return LoginFailure(kind, text, may_be_transient=is_busy or states is None)


def _cause(text: str, states: Mapping[str, str], *, is_busy: bool) -> LoginCause:
    if "max_wal_senders" in text:
        return LoginCause.NO_WAL_SENDER
    if is_busy:
        return LoginCause.BUSY
    if states.get(NO_PRIVILEGE) == "InitPostgres":
        return LoginCause.NO_REPLICATION_ROLE
    # After any other refusal, libpq tries without TLS, for which there may be no rule.
    if "pg_hba.conf" in text and states.keys() <= {NOT_AUTHORIZED}:
        return LoginCause.NO_HBA_RULE
    found = (kind for phrase, kind in CLIENT_ERRORS.items() if phrase in text and not states)
    return next(found, LoginCause.OTHER)
