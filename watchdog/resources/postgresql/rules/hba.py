"""Finds the connections that the primary's pg_hba.conf admits, and a standby's treats differently.

The effect of the files is compared, so order, spelling and additional access do not matter. Each
rule is one bit. Every user, database, address and transport has the mask of the rules that match
it, and the lowest bit that they share is the rule which the server would apply.
"""

import ipaddress
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import reduce
from operator import or_, xor
from typing import Final, NamedTuple

ALL: Final = "all"
LOCAL: Final = "local"
REJECT: Final = "reject"
KEYWORDS: Final = (ALL, "replication", "sameuser", "samerole", "samegroup")
PLAIN: Final = (LOCAL, "host", "hostnossl", "hostnogssenc")
TLS: Final = (LOCAL, "host", "hostssl", "hostnogssenc")
GSS: Final = ("host", "hostnossl", "hostgssenc")
"""The types of rule that match each transport."""
COMBINATIONS_MAX: Final = 500_000


class TooComplexError(ValueError):
    """The comparison would take too long."""


class HbaRule(NamedTuple):
    kind: str
    databases: str
    users: str
    """Both have one name per line, as a name may contain a comma."""
    address: str
    method: str
    """Followed by those of its options that cannot be secret."""

    def __str__(self) -> str:
        return " ".join(filter(None, self)).replace("\n", ",")


class Clients(NamedTuple):
    """Who could connect. Each existing name maps to the `+group` and `/regex` that match it."""

    users: Mapping[str, Sequence[str]] = {}
    databases: Mapping[str, Sequence[str]] = {}
    members: Collection[str] = ()
    """The addresses and host names of the nodes, whose rules are node-specific."""
    replication_user: str = ""


class Mismatch(NamedTuple):
    wanted: HbaRule
    applied: HbaRule | None
    """The standby's rule for some of the clients of `wanted`; None if it has none."""
    is_lockout: bool
    """An existing user on another machine certainly could not reach an existing database."""


def mismatches(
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


def patterns(rules: Iterable[HbaRule]) -> list[str]:
    """Return the regular expressions among the names, which only a server can evaluate."""
    names = {name for rule in rules for name in f"{rule.databases}\n{rule.users}".split("\n")}
    return sorted(name for name in names if name.startswith("/"))


def _admits(rule: HbaRule | None) -> bool:
    return rule is not None and rule.method != REJECT


def _is_equivalent(wanted: HbaRule, applied: HbaRule | None) -> bool:
    """The method md5 uses SCRAM for everyone who has such a password."""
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
        """Return each group's mask, and whether it is real, remote and independent of DNS."""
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
        """Yield the mask of each range of addresses outside the cluster, between two boundaries."""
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
