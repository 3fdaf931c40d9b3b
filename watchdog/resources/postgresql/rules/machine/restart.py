"""Decides whether the local server may be restarted for `quorumdog postgresql restart`.

The keeper does only what an operator may do by hand, so a restart needs no phase, and nothing of it
is stored. A standby is stopped, and `recovery` starts it again. A primary is stopped and started
during a pause, under the start lock's rules (`unlock_notice`). It cannot return through a promotion
as after a failed switchover, because a standby cannot start with a lowered `max_connections`.
"""

from typing import Final

from watchdog.resources.postgresql.rules.actions import Restart
from watchdog.resources.postgresql.rules.machine import phases, report
from watchdog.resources.postgresql.rules.machine.state import KeeperState
from watchdog.resources.postgresql.rules.machine.view import Blocker

MANUAL: Final = Blocker('with failover = "off", quorumdog starts no server; restart it yourself')


def blocker(state: KeeperState, action: Restart) -> Blocker | None:
    """Return why the server must not be stopped now. This is asked until it gets its signal."""
    view = state.view
    if not view.config.is_automatic:
        return MANUAL
    if action.is_primary:
        if isinstance(state.phase, phases.Primary) and report.restart_epoch(view):
            return None
        return Blocker("it is not the primary of a paused cluster")
    if view.cluster.paused:
        return Blocker("no standby is started during a pause")
    is_following = isinstance(state.phase, phases.Following) and view.is_standby and view.is_led
    if is_following and view.awaited_position is None:
        return None
    return Blocker("it does not follow a primary, or a switchover or failover may need it")


def is_under_way(state: KeeperState) -> bool:
    is_running = state.running is not None and isinstance(state.running.action, Restart)
    return is_running or state.wanted_restart is not None
