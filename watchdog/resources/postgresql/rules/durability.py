"""The primary's synchronous replication settings, which determine what a failover can lose."""

from collections import Counter
from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

from watchdog.resources.postgresql.rules import synchronous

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
AWAITS_REPLAY: Final = """(
  current_setting('synchronous_commit') = 'remote_apply'
  OR EXISTS (SELECT FROM pg_db_role_setting, unnest(setconfig) AS item
             WHERE item ~* '^synchronous_commit=remote_apply$'))"""
"""SQL: true if a server, database or role default makes commits wait for replay on a standby."""
NAMES_SIZE_MAX: Final = 1500
"""Synchronous replication settings longer than this are neither sent to peers nor stored."""


class CommitPolicy(NamedTuple):
    names: str = ""
    """`synchronous_standby_names`."""
    waits: bool = True
    """Commits wait for a standby's flush by default. False while non-members can confirm a commit
    alone."""
    application_name: str = ""
    """The name that this primary would have as a standby."""
    awaits_replay: bool = False
    """A server, database or role default sets `synchronous_commit = remote_apply`."""
    aliases: tuple[tuple[str, str], ...] = ()
    """Node and `application_name` of each member for which the two differ."""

    @property
    def is_synchronous(self) -> bool:
        """True if an acknowledged commit is on the disk of a standby."""
        return self.waits and synchronous.read(self.names).need > 0

    def with_members(self, standbys: Mapping[str, str], senders: Collection[str]) -> "CommitPolicy":
        """Return a copy of this policy with the members' `application_name`s (`standbys`).

        `senders` names all connected standbys. A non-member among them can confirm commits if it
        matches `*` or uses a member's name. A failover never queries non-members, so the policy
        counts as asynchronous if they alone could confirm a commit.
        """
        aliases = sorted((node, name) for node, name in standbys.items() if name != node)
        outsiders = Counter(map(str.lower, senders)) - Counter(map(str.lower, standbys.values()))
        is_bypassed = outsiders.total() >= synchronous.read(self.names).need > 0
        return self._replace(waits=self.waits and not is_bypassed, aliases=tuple(aliases))

    def lacks_standbys(self, senders: Collection[str], held_back: Collection[str]) -> bool:
        """Return True if commits hang because too few synchronous standbys can confirm them.

        `senders` are the connected standbys; `held_back` are those with paused or delayed replay.
        """
        useless = Counter(map(str.lower, held_back if self.awaits_replay else ()))
        confirming = Counter(map(str.lower, senders)) - useless
        return confirming.total() < synchronous.read(self.names).need


def policy_of(value: object) -> CommitPolicy | None:
    """Decode a primary's synchronous replication settings from JSON; None if they are invalid."""
    match value:
        case [str(names), bool(waits), str(name), bool(awaits_replay), [*pairs], *_]:
            aliases = tuple(filter(None, map(_alias_of, pairs)))
            if len(ascii((names, name, aliases))) > NAMES_SIZE_MAX or len(aliases) < len(pairs):
                return None
            try:
                synchronous.read(names)
            except ValueError:
                return None
            return CommitPolicy(names, waits, name, awaits_replay, aliases)
    return None


def _alias_of(value: object) -> tuple[str, str] | None:
    match value:
        case [str(node), str(name)]:
            return node, name
    return None
