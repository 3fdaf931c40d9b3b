"""What the primary required before it acknowledged a commit."""

from typing import Final, NamedTuple

from watchdog.keeper.rules import synchronous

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
NAMES_SIZE_MAX: Final = 1500
"""A longer setting is neither sent to the other keepers nor stored."""


class CommitPolicy(NamedTuple):
    """The synchronous replication settings of a primary."""

    names: str = ""
    """`synchronous_standby_names`."""
    waits: bool = True
    """The value of COMMITS_WAIT."""
    application_name: str = ""
    """The name that this primary would have as a standby."""

    @property
    def is_synchronous(self) -> bool:
        """True if an acknowledged commit is on the disk of a standby."""
        return self.waits and synchronous.read(self.names).need > 0


def policy_of(value: object) -> CommitPolicy | None:
    """Decode a policy from JSON; None if it is not valid."""
    match value:
        case [str(names), bool(waits), str(name), *_] if len(ascii(names + name)) <= NAMES_SIZE_MAX:
            try:
                synchronous.read(names)
            except ValueError:
                return None
            return CommitPolicy(names, waits, name)
    return None
