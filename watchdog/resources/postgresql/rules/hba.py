"""Finds the operator's rules in pg_hba.conf that a password rule for a member would weaken.

The server parses the file, so includes, `@` lists, groups and regular expressions count. A rule
whose address cannot be evaluated here, such as a host name, may forbid a login but never allows it.

A `reject` of all users from everywhere only spells out PostgreSQL's default, to which any new
client needs an exception. Every narrower `reject` is respected.
"""

import json
from collections.abc import Sequence
from typing import Final, NamedTuple

from watchdog.observation import Unknown
from watchdog.resources.postgresql.rules.conninfo import literal, parse_address

DATABASES: Final = ("replication", "postgres")
SCRAM: Final = "scram-sha-256"
TLS: Final = "hostssl"
GSS: Final = "hostgssenc"
WITH_TLS: Final = ("host", TLS, "hostnogssenc")
WITHOUT_TLS: Final = ("host", "hostnossl", "hostnogssenc")
_RULES: Final = """
WITH groups AS (
  SELECT g.rolname FROM pg_roles g, pg_roles u
  WHERE u.rolname = {user} AND pg_has_role(u.oid, g.oid, 'member'))
SELECT coalesce(json_agg(json_build_array(
  coalesce(to_json(r) ->> 'file_name', current_setting('hba_file')), line_number, type,
  ARRAY(SELECT CASE
    WHEN name = 'all' OR name IN ('samerole', 'samegroup') AND 'postgres' IN (TABLE groups)
      OR CASE WHEN has_regex AND name ~ '^/' THEN 'postgres' ~ substr(name, 2) END
    THEN 'postgres' ELSE name END FROM unnest(database) name),
  'all' = ANY (user_name), address, netmask, auth_method,
  EXISTS (SELECT FROM unnest(options) one WHERE one ~ '^clientcert=')) ORDER BY ordinality), '[]')
FROM pg_hba_file_rules() WITH ORDINALITY r,
     (SELECT current_setting('server_version_num')::int >= 160000 AS has_regex) version
WHERE type <> 'local' AND EXISTS (
  SELECT FROM unnest(user_name) name
  WHERE name IN ('all', {user}, '+' || {user}) OR name IN (SELECT '+' || rolname FROM groups)
     OR CASE WHEN has_regex AND name ~ '^/' THEN {user} ~ substr(name, 2) END)
"""


class Rule(NamedTuple):
    """A rule for TCP connections that applies to the replication role."""

    file: str
    line: int
    kind: str
    databases: Sequence[str]
    is_for_all_users: bool
    address: str
    netmask: str | None
    method: str
    needs_certificate: bool

    def __str__(self) -> str:
        option = " clientcert" if self.needs_certificate and self.method != "cert" else ""
        return f"line {self.line} of {self.file} ({self.kind} ... {self.method}{option})"

    @property
    def is_default_reject(self) -> bool:
        is_everywhere = self.address == "all" or (
            self.netmask is not None and parse_address(self.netmask).is_unspecified
        )
        is_total = self.kind == "host" and self.is_for_all_users and is_everywhere
        return is_total and self.method == "reject"

    def covers(self, address: str) -> bool | Unknown:
        client = parse_address(address)
        if self.netmask is not None:
            network, mask = map(parse_address, (self.address, self.netmask))
            differing = (int(client) ^ int(network)) & int(mask)
            return client.version == network.version and not differing
        known = {"all": True, "localhost": client.is_loopback}
        return known.get(self.address, Unknown(self.address, "it is resolved at each login"))

    def accepts(self, method: str) -> bool:
        """True if a client that passes `method` would pass this rule too."""
        return self.method in ("trust", "password", "md5", method) and not self.needs_certificate

    def demands_more(self, method: str, *, has_tls: bool) -> bool:
        """True if the rule admits clients, but with stronger authentication or encryption."""
        needs_encryption = self.kind == GSS or (self.kind == TLS and not has_tls)
        return self.method != "reject" and (needs_encryption or not self.accepts(method))


def query(user: str) -> str:
    return _RULES.format(user=literal(user))


def parse(text: str | None) -> list[Rule]:
    """Parse the result of `query`. Raises ValueError."""
    return [Rule(*row) for row in json.loads(text or "")]


def weakened(
    above: Sequence[Rule], below: Sequence[Rule], address: str, method: str, *, has_tls: bool
) -> Rule | None:
    """Return a rule that admitting `address` between `above` and `below` would weaken."""
    kinds, rules = WITH_TLS if has_tls else WITHOUT_TLS, [*above, *below]
    for database in DATABASES:
        near = [x for x in rules if database in x.databases and x.covers(address) is not False]
        for rule in (x for x in near if x.kind in kinds and not x.is_default_reject):
            if rule in below and not rule.accepts(method):
                return rule
            if rule.covers(address) is True:
                break
        else:  # a new way in must not be easier than those that the role has
            for rule in (*near, *(x for x in rules if not x.is_for_all_users)):
                if rule.demands_more(method, has_tls=has_tls):
                    return rule
    return None
