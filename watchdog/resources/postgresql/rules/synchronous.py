"""Interprets `synchronous_standby_names`: which standbys may hold an acknowledged commit.

`2 (a, b, c)`, `FIRST 2 (a, b, c)` and `ANY 2 (a, b, c)` wait for two of the three. FIRST prefers
the first ones, but takes any two while others are disconnected. `a, b` means `FIRST 1 (a, b)`, and
`*` matches any standby. Names are node names and, as in PostgreSQL, case-insensitive.

`CommitPolicy` adds the primary's other settings that determine what a failover can lose.
"""

import re
import zlib
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from enum import Enum, auto
from functools import lru_cache
from typing import Final, NamedTuple

ANY_NAME: Final = "*"
NAMES_MAX: Final = 1000
_method: Final = re.compile(r"(?:(?:first|any)\s*)?(\d+)\s*\((.*)\)", re.IGNORECASE | re.DOTALL)
_name: Final = re.compile(r'\s*(?:"((?:[^"]|"")*)"|([^\s",()]+))\s*(?:,|$)')

_token: Final = re.compile(r'"((?:[^"]|"")+)"|([^\s",()]+)')


class SynchronousStandbys(NamedTuple):
    """A commit waits for `need` of the standbys in `names`; `need` is 0 if it is asynchronous."""

    need: int = 0
    names: tuple[str, ...] = ()

    def is_met_by(self, standbys: Iterable[str]) -> bool:
        """Return True if the `standbys` with these application names can confirm a commit."""
        names = {name.lower() for name in self.names}
        return sum(ANY_NAME in names or one.lower() in names for one in standbys) >= self.need

    def missing(
        self, answering: Collection[str], primary: str, members: Iterable[str]
    ) -> tuple[str, ...]:
        """Return the absent standbys that may hold a commit that no standby in `answering` has.

        The result is empty if too few standbys are absent to have confirmed a commit by themselves.
        `*` stands for `members`, including former ones. `primary` never counts as a standby.
        """
        if not self.need:
            return ()
        here = {name.lower() for name in answering}
        names = {name.lower() for name in self.names}
        if ANY_NAME in names:
            names = names - {ANY_NAME} | {name.lower() for name in members}
        absent = sorted(names - here - {primary.lower()})
        return tuple(absent) if len(absent) >= self.need else ()


def turned(text: str, primary: str, node: str) -> str:
    """Adapt the `synchronous_standby_names` of `primary` for use on `node` after a promotion.

    `node` is replaced by `primary`, unless the list already contains `primary`.
    """
    head, bracket, rest = text.partition("(")
    names = rest if bracket else head
    tokens = [found[1] or found[2] for found in _token.finditer(names)]
    quoted = primary.replace('"', '""')
    if quoted.lower() in [token.lower() for token in tokens]:
        return text

    def replaced(found: re.Match[str]) -> str:
        name = (found[1] or found[2]).replace('""', '"')
        return f'"{quoted}"' if name.lower() == node.lower() else found[0]

    changed = _token.sub(replaced, names)
    return f"{head}({changed}" if bracket else changed


@lru_cache(maxsize=16)  # every step reads the same few lists
def read(text: str) -> SynchronousStandbys:
    """Parse `synchronous_standby_names`. Raises ValueError."""
    text = text.strip()
    if not text:
        return SynchronousStandbys()
    found = _method.fullmatch(text)
    count, rest = (int(found[1]), found[2]) if found else (1, text)
    names: list[str] = []
    at = 0
    while at < len(rest) and len(names) < NAMES_MAX:
        name = _name.match(rest, at)
        if name is None:
            raise ValueError(f"synchronous_standby_names cannot be read: {text!r}")
        names.append(name[2] if name[1] is None else name[1].replace('""', '"'))
        at = name.end()
    return SynchronousStandbys(count, tuple(names))


def identifier(name: str) -> str:
    """Quote a name for SQL, pg_hba.conf or `synchronous_standby_names`."""
    return '"' + name.replace('"', '""') + '"'


def waits_for_standbys(synchronous_commit: str | None) -> bool:
    """Return True if commits at this level hang while the synchronous standbys are missing."""
    return synchronous_commit not in ("local", "off")


def managed(need: int, names: Iterable[str]) -> str:
    """Build a `synchronous_standby_names` that waits for any `need` of the standbys `names`.

    The unusual spelling `Any` marks the value as quorumdog's, so that an operator's value is never
    overwritten.
    """
    quoted = sorted(map(identifier, names))
    return f"Any {need} ({', '.join(quoted)})"


def is_managed(text: str) -> bool:
    return text.startswith("Any ")


def covering(lists: Iterable[str]) -> str:
    """Return a list with which a failover finds the commits made under any of these `lists`."""
    parsed = [read(text) for text in lists if text]
    return managed(min(one.need for one in parsed), {name for one in parsed for name in one.names})


FIRST_COMMITS: Final = "a standby that has caught up"
"""A name that no standby has; see `machine.start_window`."""


class ListPhase(Enum):
    NONE = auto()
    """The list is empty or unknown."""
    PENDING = auto()
    """The server shows a list, but commits may still ignore it."""
    APPLIED = auto()
    """It is proven, but the WAL position of the last poll is from before that."""
    EFFECTIVE = auto()
    """Every commit beyond the position of the last poll obeys the list."""


class ListEffect(NamedTuple):
    """Whether commits obey the local server's standby list; see `machine.list_effect`."""

    phase: ListPhase = ListPhase.NONE
    change_no: int = 0
    """Counts the entries into PENDING, so that a checkpoint cannot vouch for a later change."""

    @property
    def is_effective(self) -> bool:
        return self.phase is ListPhase.EFFECTIVE

    @property
    def is_in_doubt(self) -> bool:
        return self.phase in (ListPhase.PENDING, ListPhase.APPLIED)


class KnownLists(NamedTuple):
    """What the keepers know of the local primary's standby list; None if nothing is certain."""

    polled: str | None = None
    """The configured `synchronous_standby_names` at the local keeper's last poll."""
    stored: str | None = None
    """The list that the local keeper and a quorum have on disk; in a pair, both nodes."""
    delayed: frozenset[str] = frozenset()
    """The lower-case application names of the standbys with a `recovery_min_apply_delay`."""


class StandbyList:
    """Keeps `synchronous_standby_names` in line with the members and the requested number.

    A failover looks for acknowledged commits only on the standbys in the lists that a quorum has
    stored. A change therefore has three steps:

    1. Enough standbys of the new list catch up. A removed member must have disconnected before.
    2. The primary *announces* both lists: its `CommitPolicy` has all their names, and the lower
       number. The new list takes effect once a quorum has stored that.
    3. The announcement ends once enough standbys of the new list have flushed all WAL from before
       the change. Unlike `CommitPolicy.earlier`, this also reaches peers of version 0.4.0.

    A member that is merely down stays listed, and the number is never lowered for lack of standbys.

    A delayed standby confirms commits only while it stays connected. After a restart or a failover
    it must first replay its backlog, which takes time and gives up the delay. So it is listed only
    if the loss of one server would otherwise block all commits.
    """

    def __init__(self) -> None:
        self.barrier: tuple[str, str, int] | None = None
        """The present and the wanted list, and the WAL position that the standbys must flush in
        step 1 or 3; None if no change is pending."""
        self.announced: frozenset[str] = frozenset()

    def step(
        self,
        text: str,
        need: int,
        primary: str,
        members: Collection[str],
        senders: Mapping[str, int],
        position: int,
        known: KnownLists,
    ) -> str:
        """Return the next `synchronous_standby_names`, given its current value `text`.

        All names are lower-case application names. `senders` has the flush position of each
        connected standby, or 0 unless it is streaming. `position` is the primary's, and must be
        read after `senders`.
        """
        barrier, self.barrier = self.barrier, None
        if need < 1 or (text and not is_managed(text)):
            self.announced = frozenset()
            return text
        listed = {name.lower() for name in read(text).names} | {primary}
        streaming = {name for name in members if senders.get(name)} - {primary}
        names = streaming | (listed & {primary, *members, *senders})
        if len((names & {*members}) - known.delayed - {primary}) > need:
            names -= known.delayed - {primary}
        wanted = managed(need, names)
        if len(streaming) < need:
            wanted = text
        if wanted == text and not self.announced:
            return text
        if barrier is None or barrier[:2] != (text, wanted):
            barrier = text, wanted, position
        self.barrier, target = barrier, read(wanted)
        if sum(senders[name] >= barrier[2] for name in streaming & {*target.names}) < target.need:
            return text
        if wanted != text:
            self.announced |= {text, wanted}
            return wanted if known.stored == covering(self.announced) else text
        if known.polled == text:  # or else the keeper would publish the old list again
            self.barrier, self.announced = None, frozenset()
        return text


def member_names(text: str, nodes: Iterable[str], published: Mapping[str, str]) -> set[str]:
    """Return the application names that may be listed for the standbys `nodes`.

    `published` has the name that each node reports. A node that reports none could not be queried
    in a failover, so it is included only if the current setting `text` already lists it.
    """
    listed = {name.lower() for name in read(text).names}
    absent = {node.lower() for node in nodes if not published.get(node)}
    return {name.lower() for name in published.values() if name} | (absent & listed)


# --- the primary's commit policy

COMMITS_WAIT: Final = """(
  current_setting('synchronous_commit') IN ('on', 'remote_apply')
  AND NOT EXISTS (
    SELECT FROM pg_db_role_setting, unnest(setconfig) AS item
    WHERE item ~* '^synchronous_commit=' AND (
      item !~* '=(on|true|yes|1|remote_apply)$'
      OR (SELECT source FROM pg_settings WHERE name = 'synchronous_commit')
         IN ('database', 'user', 'database user'))))"""
"""SQL: true unless a default of the server, a database or a role lets a commit return before a
standby has flushed it. A session's own `SET synchronous_commit` is not visible to other sessions.
It is also false if a default for this session's role or database hides the server's value.
"""
HAS_LOWERED_DEFAULT: Final = """EXISTS (
  SELECT FROM pg_db_role_setting, unnest(setconfig) AS item
  WHERE item ~* '^synchronous_commit=' AND item !~* '=(on|true|yes|1|remote_apply)$')"""
"""SQL: the part of COMMITS_WAIT that is replicated, and so describes a standby's primary too."""
LOWERED_UNSEEN: Final = (
    "synchronous_commit was lowered for a role or database, so commits may be missing"
)
AWAITS_REPLAY: Final = """(
  current_setting('synchronous_commit') = 'remote_apply'
  OR EXISTS (SELECT FROM pg_db_role_setting, unnest(setconfig) AS item
             WHERE item ~* '^synchronous_commit=remote_apply$'))"""
"""SQL: true if a server, database or role default makes commits wait for replay on a standby."""
NAMES_SIZE_MAX: Final = 1500
"""Synchronous replication settings longer than this are neither sent to peers nor stored."""


def abbreviated(node: str) -> str:
    """Shorten a node name, so that a policy can name every standby of the largest cluster."""
    return node if len(node) <= 14 else f"{node[:7]}~{zlib.crc32(node.encode()) >> 8:06x}"


class CommitPolicy(NamedTuple):
    """The primary's synchronous replication settings. Every node stores a copy."""

    names: str = ""
    """The configured `synchronous_standby_names`."""
    waits: bool = True
    """True if commits wait by default until a synchronous standby has flushed them. It is False if
    standbys outside the cluster are enough to confirm a commit."""
    application_name: str = ""
    """The name that this primary would have as a standby."""
    awaits_replay: bool = False
    """A server, database or role default sets `synchronous_commit = remote_apply`."""
    aliases: tuple[tuple[str, str], ...] = ()
    """The pairs (node name, `application_name`) of the members whose two names differ or who
    share one, or of all standbys if the list has `*`. A removed member stays until the others have
    its commits. A `shortened` policy has pairs of an `abbreviated` node name and ""."""
    unlisted: int = 0
    """How many non-members can confirm commits, because they match `*` or use a member's name."""
    earlier: str = ""
    """A list that covers the commits from before a change, while the present standbys may lack
    them. It is separate from `names`, which a promoted standby inherits."""

    @property
    def lists(self) -> set[SynchronousStandbys]:
        """The standby lists under which a commit may have been confirmed."""
        return {one for one in (self.standbys, read(self.earlier)) if one.need}

    @property
    def standbys(self) -> SynchronousStandbys:
        """The listed standbys, and how many of them are sure to have an acknowledged commit."""
        need, names = read(self.names)
        return SynchronousStandbys(need and max(1, need - self.unlisted), names)

    @property
    def is_synchronous(self) -> bool:
        """True if an acknowledged commit is on the disk of a standby."""
        return self.waits and read(self.names).need > 0

    @property
    def has_wildcard(self) -> bool:
        return any(ANY_NAME in one.names for one in self.lists)

    def shortened(self) -> Iterator["CommitPolicy"]:
        """Yield ever shorter forms. `*` needs only to know which standbys there are or were."""
        if self.has_wildcard:
            differing = {(node, name) for node, name in self.aliases if name not in (node, "")}
            for kept in (differing, set()):
                short = {(abbreviated(node), "") for node, _ in {*self.aliases} - kept}
                yield self._replace(aliases=tuple(sorted(kept | short)))

    def removed(self, members: Collection[str]) -> dict[str, str]:
        """Return the aliases of the former members."""
        present = {*members, *map(abbreviated, members)}
        return {node: name for node, name in self.aliases if node not in present}

    def announcing(self, lists: Collection[str]) -> "CommitPolicy":
        """Return a policy that also holds for commits under `lists`; see `StandbyList`."""
        if not lists:
            return self
        possible = {self.names, *lists}
        return self._replace(names=covering(possible), waits=self.waits and all(possible))

    def allowing_for(self, lists: Iterable[str]) -> "CommitPolicy":
        """Return a policy that also holds if one of `lists` has taken effect unnoticed."""
        others = [self._replace(names=names).standbys for names in lists]
        if not others:
            return self
        known = [managed(*one) for one in others if one.need]
        earlier = covering([self.earlier, *known]) if known else self.earlier
        return self._replace(waits=self.waits and len(known) == len(others), earlier=earlier)

    def succeeding(self, old: "CommitPolicy") -> "CommitPolicy":
        """Return a policy that also holds for the commits that were made under `old`."""
        others = [managed(*one) for one in old.lists - self.lists]
        earlier = covering(others) if others else ""
        aliases = tuple(sorted(dict(old.aliases + self.aliases).items()))
        waits = self.waits and old.is_synchronous
        return self._replace(waits=waits, aliases=aliases, earlier=earlier)

    def with_members(self, standbys: Mapping[str, str], senders: Collection[str]) -> "CommitPolicy":
        """Return a copy of this policy with the members' `application_name`s (`standbys`).

        `senders` names all connected standbys. A non-member among them can confirm commits if it
        matches `*` or uses a member's name. A failover never queries non-members, so the policy
        counts as asynchronous if they alone could confirm a commit.
        """
        users = Counter(map(str.lower, (self.application_name, *standbys.values())))
        aliases = sorted((node, x) for node, x in standbys.items() if x != node or users[x] > 1)
        outsiders = Counter(map(str.lower, senders)) - Counter(map(str.lower, standbys.values()))
        is_bypassed = outsiders.total() >= read(self.names).need > 0
        listed = {*map(str.lower, read(self.names).names)} - {*map(str.lower, standbys.values())}
        unlisted = (outsiders - Counter(listed)).total()
        waits = self.waits and not is_bypassed
        return self._replace(waits=waits, aliases=tuple(aliases), unlisted=unlisted)

    def lacks_standbys(self, senders: Collection[str], held_back: Collection[str]) -> bool:
        """Return True if commits hang because too few synchronous standbys can confirm them.

        `senders` are the connected standbys; `held_back` are those with paused or delayed replay.
        """
        useless = Counter(map(str.lower, held_back if self.awaits_replay else ()))
        confirming = Counter(map(str.lower, senders)) - useless
        return confirming.total() < read(self.names).need


def encoded_policy(policy: CommitPolicy | None) -> tuple[object, ...] | None:
    """Return the value for JSON. Unless the last two fields are set, it is that of 0.4.0."""
    return policy if policy is None or policy.unlisted or policy.earlier else policy[:-2]


def policy_of(value: object) -> CommitPolicy | None:
    """Decode a primary's synchronous replication settings from JSON; None if they are invalid."""
    match value:
        case [str(names), bool(waits), str(name), bool(awaits_replay), [*pairs], *more]:
            aliases = tuple(filter(None, map(_alias_of, pairs)))
            earlier = more[1] if more[1:] and isinstance(more[1], str) else ""
            size = len(ascii((names + earlier, name, aliases)))
            if size > NAMES_SIZE_MAX or len(aliases) < len(pairs):
                return None
            try:
                read(names)
                read(earlier)
            except ValueError:
                return None
            unlisted = more[0] if more and isinstance(more[0], int) else 0
            return CommitPolicy(
                names, waits, name, awaits_replay, aliases, max(0, unlisted), earlier
            )
    return None


def _alias_of(value: object) -> tuple[str, str] | None:
    match value:
        case [str(node), str(name)]:
            return node, name
    return None
