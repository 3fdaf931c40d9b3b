"""Decides how long a failover waits for a WAL archive that is slow or hangs.

A standby runs `restore_command` several times during a promotion and before it connects to a new
primary, and a call cannot be cancelled without stopping the server. The archive may have died with
the primary. So a failover suspends the command before it stops streaming, and enables it again as
soon as a probe shows that the archive responds. A server that is already in a call is restarted.

A timeout does not show that the archive has nothing to add. It may be skipped only because the
choice of the standby never counts on it: the standby's own WAL keeps the loss within its bound.
"""

import re
from collections.abc import Mapping
from typing import Final

from watchdog.conditions import postgresql_replication as of_replication
from watchdog.resources.postgresql.rules.settings import split_lines

ARCHIVE_SLOW_S: Final = 3.0
"""A `restore_command` that takes longer is reported: a promotion calls it about ten times."""
ARCHIVE_HUNG_S: Final = 10.0
RESPONSE_MIN_S: Final = 1.0
RESPONSE_FACTOR: Final = 3
ABSENT_FILE: Final = "FFFFFFFF.history"
"""A file that no archive contains. Probes request it to time `restore_command`."""
SUSPENDED_RESTORE: Final = "exit 1 # suspended by quorumdog until the archive responds"
_SUSPENSION: Final = f"restore_command = '{SUSPENDED_RESTORE}'"
ARCHIVE_UNRESPONSIVE: Final = of_replication.ARCHIVE_UNRESPONSIVE.report(seconds=ARCHIVE_SLOW_S)


def response_timeout_s(usual_s: float | None, *, may_lack_wal: bool) -> float:
    """Return how long a failover waits for the archive, whose last response took `usual_s`.

    The wait is short only if the standby has all WAL that the primary is known to have written.
    """
    if may_lack_wal or usual_s is None:
        return ARCHIVE_HUNG_S
    return min(ARCHIVE_HUNG_S, max(RESPONSE_MIN_S, RESPONSE_FACTOR * usual_s))


def expand_command(command: str, values: Mapping[str, str]) -> str:
    """Replace the placeholders of `restore_command` or `archive_command`."""
    # %r lets the command delete older files, so it is set to the very first segment.
    known = {"%": "%", "r": "0" * 24, **values}
    return re.sub(r"%(.)", lambda found: known.get(found[1], found[0]), command)


def with_suspension(auto_conf: str, *, is_suspended: bool) -> str:
    """Add or remove the line that suspends `restore_command`; the original setting is kept."""
    lines = [line for line in split_lines(auto_conf) if line != _SUSPENSION]
    if is_suspended:
        lines.append(_SUSPENSION)
    return "".join(f"{line}\n" for line in lines)
