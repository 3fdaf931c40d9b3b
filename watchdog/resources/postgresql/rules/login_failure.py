"""Explains a failed login to another member, whatever the language of its server.

The evidence is the SQLSTATE, libpq's own messages (it runs with LC_ALL=C), and the names of files
and settings, which no translation changes. An unknown error gets no specific advice.
"""

from collections.abc import Mapping
from types import MappingProxyType
from typing import Final, NamedTuple

from watchdog.conditions import postgresql_replication as of_replication
from watchdog.conditions.model import Condition, Report
from watchdog.resources.postgresql.rules import conninfo
from watchdog.resources.postgresql.rules.streaming import LocalState

NOT_AUTHORIZED: Final = "28000"
WRONG_PASSWORD: Final = "28P01"  # noqa: S105 a SQLSTATE
NO_PRIVILEGE: Final = "42501"
TRANSIENT: Final = ("00000", "53300", "57P03")
"""The second login has worked, no connection is free, or the server is starting or stopping."""
CONNECTION_LIMITS: Final = ("InitializeSessionUserId", "CheckMyDatabase")
"""With these, 53300 is the CONNECTION LIMIT of a role or database, which may admit nobody."""
NETWORK_ERRORS: Final = ("Connection refused", "No route to host", "timeout expired", "timed out")
NO_NETWORK: Final = "Network is unreachable"
TLS_ERRORS: Final = {
    "server does not support SSL": of_replication.REFUSED_WITHOUT_TLS,
    "certificate verify failed": of_replication.REFUSED_FOR_CERTIFICATE,
    "match host name": of_replication.REFUSED_FOR_NAME,
}


class LoginFailure(NamedTuple):
    error: str
    """What `psql` has printed, or why it did not run."""
    states: Mapping[str, str] = MappingProxyType({})
    """The SQLSTATEs of the refusals, if known, each with the server's function that raised it."""
    lacks_address: bool = False

    @property
    def network_error(self) -> str:
        return next((one for one in NETWORK_ERRORS if one in self.error), "")

    @property
    def lacks_password(self) -> bool:
        hints = "no password supplied", "password retrieved from file"
        return WRONG_PASSWORD in self.states or any(hint in self.error for hint in hints)

    @property
    def lacks_rule(self) -> bool:
        """After any other refusal, libpq tries without TLS, for which there may be no rule."""
        return "pg_hba.conf" in self.error and self.states.keys() <= {NOT_AUTHORIZED}


def replication_problem(
    local: LocalState, node: str, failure: LoginFailure, *, is_primary: bool
) -> Report:
    """Describe the failed login to `node` as a problem of the server that has the fault."""
    if why := failure.network_error:
        return of_replication.SERVER_UNREACHABLE.report(
            observer=local.node, peer=node, error=why.lower()
        )
    if not failure.lacks_password and (refusal := _remote_cause(failure)):
        reason = failure.error.partition("FATAL: ")[2] or failure.error  # only for brevity
        return refusal.report(observer=local.node, peer=node, error=reason)
    to_standby, to_primary = _local_cause(failure)
    found = to_primary if is_primary else to_standby
    file = conninfo.password_source(local.conninfo)
    return found.report(observer=local.node, peer=node, error=failure.error, file=file)


def _remote_cause(failure: LoginFailure) -> Condition | None:
    if failure.lacks_rule:
        return of_replication.REPLICATION_REFUSED
    if "max_wal_senders" in failure.error:
        return of_replication.REFUSED_FOR_SENDERS
    if failure.states.get(NO_PRIVILEGE) == "InitPostgres":
        return of_replication.REFUSED_FOR_ROLE
    if failure.states.keys() - {NOT_AUTHORIZED}:
        return of_replication.REFUSED_UNEXPLAINED
    return next((one for phrase, one in TLS_ERRORS.items() if phrase in failure.error), None)


def _local_cause(failure: LoginFailure) -> tuple[Condition, Condition]:
    """Return the conditions for a login to a standby, and to the primary."""
    of_libpq = "" if failure.states else failure.error
    if failure.lacks_password:
        return of_replication.LOGIN_PASSWORD_WRONG, of_replication.PRIMARY_PASSWORD_WRONG
    if "certificate" in of_libpq:
        return of_replication.LOGIN_CERTIFICATE_WRONG, of_replication.PRIMARY_CERTIFICATE_WRONG
    if NO_NETWORK in of_libpq or failure.lacks_address:
        return of_replication.REPLICATION_LOGIN_FAILED, of_replication.PRIMARY_LOGIN_FAILED
    return of_replication.LOGIN_UNEXPLAINED, of_replication.PRIMARY_LOGIN_UNEXPLAINED


def rewind_problem(node: str, user: str, failure: LoginFailure) -> Report | None:
    """Return None if the failure says nothing about the privileges of `user`."""
    if any(x in TRANSIENT and by not in CONNECTION_LIMITS for x, by in failure.states.items()):
        return None
    is_known = failure.lacks_rule or failure.lacks_password
    found = of_replication.REWIND_LOGIN_FAILED if is_known else of_replication.REWIND_UNEXPLAINED
    return found.report(peer=node, user=user, error=failure.error)
