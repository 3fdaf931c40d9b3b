"""Explains a failed replication login, and decides which of the two nodes has the fault."""

from collections.abc import Mapping, Sequence
from typing import Final

from watchdog.resources.postgresql.rules import conninfo
from watchdog.resources.postgresql.rules.local_state import LocalState
from watchdog.resources.postgresql.tasks.cluster_state import ReadinessProblem
from watchdog.status import postgresql

FAILED: Final = "replication_login_failed"
"""A fault of the node that logs in."""
REFUSED: Final = "replication_refused"
UNREACHABLE: Final = "server_unreachable"
"""These two are faults of the server that it logs in to."""
NOT_COPIED: Final = "synchronous_standby_names is not copied"
NETWORK_ERRORS: Final = ("Connection refused", "No route to host", "timeout expired", "timed out")
REFUSALS: Final = {
    "pg_hba.conf": "allow this replication login in pg_hba.conf on {node}, and reload that server",
    "max_wal_senders": "raise max_wal_senders on {node}",
    "server does not support SSL": "set ssl = on on {node}",
    "certificate verify failed": "renew the certificate of {node}, or correct sslrootcert",
    "match host name": "set hosts.{node} in [postgresql] to the name in the certificate of {node}",
}
"""The remedy for each of these phrases in an error of libpq."""


def login_problem(
    local: LocalState, node: str, error: str, *, is_primary: bool
) -> ReadinessProblem:
    """Describe the failed login to `node` as a problem of the server that has the fault."""
    option = f"set hosts.{node} in [postgresql]"
    if why := next((one for one in NETWORK_ERRORS if one in error), ""):
        cause = f"it cannot be reached from {local.node} ({why.lower()})"
        remedy = f"check the firewall and listen_addresses on {node}, or {option}"
        return ReadinessProblem(UNREACHABLE, cause, remedy)
    # After a wrong password, libpq tries again without TLS, for which there may be no rule.
    for phrase, remedy in () if "password" in error else REFUSALS.items():
        if phrase in error:
            cause = f"it refuses replication to {local.node}: {error.rpartition('FATAL: ')[2]}"
            return ReadinessProblem(REFUSED, cause, remedy.format(node=node))
    remedy = f"check primary_conninfo and the routes on {local.node}, or {option}"
    if "certificate" in error:
        remedy = f"check the certificates in primary_conninfo on {local.node}"
    elif "password" in error or "FATAL" in error:
        source = conninfo.password_source(local.conninfo)
        remedy = f"correct the user in primary_conninfo and the password in {source}, or {option}"
    effect = NOT_COPIED if is_primary else f"it could not become a standby of {node}"
    return ReadinessProblem(FAILED, f"it cannot log in to {node}, so {effect}: {error}", remedy)


def attributed(
    found: Sequence[tuple[str, ReadinessProblem]], peers: Mapping[str, Mapping[str, object]]
) -> tuple[list[ReadinessProblem], dict[str, ReadinessProblem]]:
    """Split the problems of the logins to other nodes into the local ones and theirs.

    If only this node fails to reach several servers, the fault is in its own network.
    """
    own = [one for _, one in found if one.code not in (REFUSED, UNREACHABLE)]
    theirs = {node: one for node, one in found if one not in own}
    silent = [node for node, one in theirs.items() if one.code == UNREACHABLE]
    reports = (x for one in peers.values() for x in postgresql.decode(one.get(postgresql.KEY)))
    is_confirmed = any(
        x.node in silent and x.code in (UNREACHABLE, "not_listening") for x in reports
    )
    if len(silent) < 2 or is_confirmed:
        return own, theirs
    cause = f"it cannot reach the servers on {', '.join(silent)}"
    own.append(ReadinessProblem(FAILED, cause, "allow these connections in the firewalls"))
    return own, {node: one for node, one in theirs.items() if node not in silent}


def is_overloaded(error: str) -> bool:
    """Return True if a login found no free connection, which says nothing about its privileges."""
    return "connection slots" in error or "too many clients" in error
