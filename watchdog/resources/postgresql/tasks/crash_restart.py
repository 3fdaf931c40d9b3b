"""Turns `restart_after_crash` off where a crash recovery would let commits skip the standbys.

Nothing relies on this write: `rules.machine.start_window` goes by the value that the server shows.
"""

import contextlib
from typing import Final

from watchdog.conditions import postgresql_replication as conditions
from watchdog.resources.postgresql.monitor import HAS_RECOVERY_WINDOW
from watchdog.resources.postgresql.rules.cluster_state import ClusterState
from watchdog.resources.postgresql.rules.streaming import LocalState
from watchdog.resources.postgresql.session import (
    PgRefusedError,
    PgSession,
    alter_system,
    stored_values,
)

SETTING: Final = "restart_after_crash"
OFF: Final = "No"
"""Spelled unusually, so that it can be told from an operator's own value."""
SOURCE_IF_ON: Final = """
SELECT source FROM pg_settings WHERE name = 'restart_after_crash' AND setting = 'on'
"""


class CrashRestartSetting:
    def __init__(self, state: ClusterState) -> None:
        self._state = state
        self._checked_start = ""

    async def maintain(self, session: PgSession, local: LocalState) -> None:
        """Call within `Replication.locked`. Raises like `alter_system`."""
        source = await session.ask(SOURCE_IF_ON) if self._state.is_recovery_unsafe else ()
        if source and source != ("command line",):
            with contextlib.suppress(PgRefusedError, ValueError):  # the slots still need their pass
                await alter_system(session, {SETTING: OFF})
            source = await session.ask(SOURCE_IF_ON)
        is_blocking = bool(source) and not local.is_standby
        self._state.set_problems(SETTING, [conditions.CRASH_RESTART_FORCED.report()] * is_blocking)
        if local.started_at != self._checked_start:  # the server may have been updated
            self._checked_start = local.started_at
            is_ours = (await stored_values(session)).get(SETTING) == OFF
            if is_ours and await session.ask(f"SELECT {HAS_RECOVERY_WINDOW}") == ("f",):
                await alter_system(session, {SETTING: None})
