"""The replication role, and the block of pg_hba.conf that admits the members as that role.

`quorumdog postgresql prepare` stores its choices as settings of the role. They reach every server
through the WAL, so all keepers derive the same block, also after a failover.

The first matching rule decides. So a new block is put at the top of the file, where no `reject` or
included file can precede it. It matches only this role, and changes no other login.
"""

import base64
import hashlib
import hmac
import ipaddress
import re
from collections.abc import Collection, Iterable, Mapping
from typing import Any, Final, NamedTuple

from watchdog.plan.model import MemberPlan
from watchdog.resources.postgresql.rules.conninfo import literal

BEGIN: Final = "# BEGIN quorumdog"
END: Final = "# END quorumdog"
SCOPE: Final = "quorumdog.access"
EXCLUSIVE: Final = "members"
"""The role was created for the members, so its logins from elsewhere are rejected."""
SHARED: Final = "shared"
"""The role existed before, and other clients such as a backup server may depend on it."""
STANDBYS: Final = "quorumdog.synchronous_standbys"
ITERATIONS: Final = 4096
ROLE: Final = """(
  SELECT json_build_object('is_md5', rolpassword LIKE 'md5%', 'settings', setconfig)
  FROM pg_authid LEFT JOIN pg_db_role_setting ON setrole = oid AND setdatabase = 0
  WHERE rolname = {})"""
INVALID_RULE: Final = """(
  SELECT concat(to_json(r) ->> 'file_name' || ', ', 'line ', line_number, ': ' || error)
  FROM pg_hba_file_rules r WHERE type IS NULL LIMIT 1)"""
"""SQL: an error for which the server ignores the file at a reload, and would not start."""
_block: Final = re.compile(rf"^{BEGIN}\b.*?^{END}\b[^\n]*\n?", re.MULTILINE | re.DOTALL)
_marker: Final = re.compile(rf"^({BEGIN}|{END})\b", re.MULTILINE)
_rule: Final = re.compile(r"^host.* ([\da-f.:]+)/\d+ .*# (\S+)\s*$", re.MULTILINE)
_scram: Final = re.compile(r"SCRAM-SHA-256\$(\d+):([^$]+)\$.*")

Addresses = Mapping[str, Collection[str]]
"""The addresses from which each member connects."""


class RolePolicy(NamedTuple):
    scope: str = ""
    """EXCLUSIVE or SHARED; with any other value, pg_hba.conf is left alone."""
    standbys: int = 0
    """The requested number of synchronous standbys."""
    is_md5: bool = False


def policy_query(user: str) -> str:
    """Return an SQL expression whose value `policy_of` reads."""
    return ROLE.format(literal(user))


def policy_of(role: Mapping[str, Any] | None) -> RolePolicy:
    """Raises ValueError."""
    if role is None:
        return RolePolicy()
    values = dict(item.split("=", 1) for item in role["settings"] or ())
    return RolePolicy(values.get(SCOPE, ""), int(values.get(STANDBYS, 0)), bool(role["is_md5"]))


def identifier(name: str) -> str:
    """Quote a name for SQL or pg_hba.conf."""
    return '"' + name.replace('"', '""') + '"'


def scram_verifier(password: str, salt: bytes, iterations: int = ITERATIONS) -> str:
    """Return what PostgreSQL stores for an ASCII password (RFC 5803)."""
    salted = hashlib.pbkdf2_hmac("sha256", password.encode(), salt, iterations)
    stored_key = hashlib.sha256(hmac.digest(salted, b"Client Key", "sha256")).digest()
    parts = salt, stored_key, hmac.digest(salted, b"Server Key", "sha256")
    encoded = (base64.b64encode(part).decode() for part in parts)
    return "SCRAM-SHA-256${}:{}${}:{}".format(iterations, *encoded)


def is_password_of(verifier: str, user: str, password: str) -> bool:
    if found := _scram.fullmatch(verifier):
        return verifier == scram_verifier(password, base64.b64decode(found[2]), int(found[1]))
    digest = hashlib.md5((password + user).encode(), usedforsecurity=False)
    return verifier == f"md5{digest.hexdigest()}"


def member_addresses(
    servers: Mapping[str, str], configured: Iterable[MemberPlan], hosts: Addresses
) -> dict[str, list[str]]:
    """Return each server's address, that of its second link, and those of its entry in `hosts`."""
    second = {(member.name, member.address): member.second_address for member in configured}
    found = {}
    for node, address in sorted(servers.items()):
        own = [address, second.get((node, address), ""), *sorted(hosts.get(node, ()))]
        if address.startswith("127."):
            own.append("127.0.0.1")  # the source of all connections within this network
        plain = (str(ipaddress.ip_address(one.partition("%")[0])) for one in own if one)
        found[node] = list(dict.fromkeys(plain))
    return found


def rules(user: str, policy: RolePolicy, members: Addresses, *, has_tls: bool) -> list[str]:
    """Return the lines of the block. `pg_rewind` needs the database `postgres`."""
    kind, role = "hostssl" if has_tls else "host", identifier(user)
    method = "md5" if policy.is_md5 else "scram-sha-256"
    lines = [
        f"{kind} replication,postgres {role} {ipaddress.ip_network(address)} {method}  # {node}"
        for node, addresses in members.items()
        for address in addresses
    ]
    if policy.scope == EXCLUSIVE:
        lines.append(f"host replication,all {role} all reject")
    return lines


def with_block(text: str, lines: Iterable[str]) -> str:
    """Return pg_hba.conf with this block, and all other bytes unchanged. Raises ValueError."""
    if _marker.findall(text) not in ([], [BEGIN, END]):
        raise ValueError(f"pg_hba.conf must have `{BEGIN}` and `{END}` once each, or not at all")
    newline = "\r\n" if "\r\n" in text else "\n"
    block = newline.join([f"{BEGIN}: changes within this block are overwritten", *lines, END, ""])
    start, end = found.span() if (found := _block.search(text)) else (0, 0)
    return text[:start] + block + text[end:]


def admitted(text: str) -> dict[str, list[str]]:
    """Return the members and addresses in the block of pg_hba.conf."""
    found: dict[str, list[str]] = {}
    for address, node in _rule.findall("".join(_block.findall(text))):
        found.setdefault(node, []).append(address)
    return found
