"""Finds an `ALTER ROLE` or `ALTER DATABASE` that the primary's keeper has not reported.

Such a default for `synchronous_commit` changes no configuration file. But its own commit waits for
a standby, so the chosen one has it, and shows it after replay. Commits have then been asynchronous
for an unknown time, and `lag_max_mib` rules the failover out.

Usually the regular polls settle this. Otherwise the promotion does, just before `pg_promote()`: it
must await that replay anyway, and can free it from a hung archive.

An apply delay on the command line hides the backlog until the promotion, so such a standby waits.
"""

from typing import Final

from watchdog.resources.postgresql.rules.machine import phases
from watchdog.resources.postgresql.rules.machine.state import KeeperState
from watchdog.resources.postgresql.rules.synchronous import LOWERED_UNSEEN

HIDDEN: Final = "a command-line recovery_min_apply_delay hides whether commits are missing"


def refusal(state: KeeperState) -> str | None:
    """Only the end of the WAL counts, because the backlog may reset the default."""
    if _are_hidden(state):
        return HIDDEN if _may_be_missed(state) else None
    is_lowered = state.polls.are_defaults_current and state.view.poll.has_lowered_default
    return LOWERED_UNSEEN if is_lowered and _may_be_missed(state) else None


def are_lowered_so_far(state: KeeperState) -> bool:
    """Such a standby stays chosen, so that its replay continues, but it must not lead.

    Its replay may be stuck, and `takeover` is refused while there is a coordinator.
    """
    return state.view.server.has_lowered_default and _may_be_missed(state)


def need_check(state: KeeperState) -> bool:
    """Return True if a promotion must read the defaults at the end of the local WAL."""
    view, detached = state.view, state.standby.detached
    if detached is None or detached.epoch != view.epoch:
        return False  # the successor in a switchover has every commit
    is_settled = state.polls.are_defaults_current and not view.poll.has_lowered_default
    return not is_settled and _may_be_missed(state)


def await_replay(state: KeeperState) -> bool:
    """Return True if that check would probably fail, or be held up by an apply delay."""
    server = state.view.server
    is_hindered = server.has_lowered_default or bool(server.apply_delay)
    return is_hindered and isinstance(state.phase, phases.Chosen) and need_check(state)


def _are_hidden(state: KeeperState) -> bool:
    return state.view.server.is_delay_fixed and not state.view.server.has_replayed_all


def _may_be_missed(state: KeeperState) -> bool:
    view, record = state.view, state.view.last_record
    if record is None or record.node == view.node or record == state.standby.may_lose:
        return False
    former = view.payloads.get(record.node)
    answer = former.answered.answer if former and former.answered else None
    if view.is_fork or (answer and answer.position):
        return False  # it has been promoted already, or the end of the primary's WAL is known
    return view.config.lag_max is not None and view.policy.is_synchronous
