"""Derives the view of the keeper's tasks from its state."""

from typing import Final

from watchdog.conditions import postgresql as conditions
from watchdog.resources.postgresql.rules.machine import (
    list_effect,
    pair_primary,
    report,
    role_defaults,
    start_window,
    unlock_notice,
)
from watchdog.resources.postgresql.rules.machine.state import KeeperState
from watchdog.resources.postgresql.rules.task_view import TaskView

UNPREPARED: Final = conditions.NOT_PREPARED.report()


def updated_view(old: TaskView, state: KeeperState, *, has_polled: bool) -> TaskView:
    """The configuration and `is_steady` remain as in `old`."""
    view = state.view
    return old._replace(
        primary=report.primary_node(state),
        primary_list=view.stored.policy.names if view.stored.policy else None,
        peers={node: payload.published or {} for node, payload in view.payloads.items()},
        is_paused=view.cluster.paused,
        restart_epoch=report.restart_epoch(view) or 0,
        may_unlock=unlock_notice.is_echoed(state.unlock_notice, view),
        is_held=state.is_held or not has_polled,
        is_unprepared=state.is_unprepared or not has_polled,
        restore_problem=UNPREPARED if state.is_unprepared else state.hold.problem(view),
        pair=report.pair_readiness(state),
        known_lists=view.known_lists,
        removed_standbys=view.policy.removed(view.config.members),
        is_list_in_doubt=view.list_effect.is_in_doubt,
        is_recovery_unsafe=start_window.is_recovery_unsafe(view.server),
        is_asynchronous_primary=start_window.is_asynchronous_primary(view.poll),
        reached=0 if view.is_reached_outdated else view.reached,
        sync_s=max(view.cluster.sync_ms, state.disks.sync_ms) / 1000,
        is_list_unproven=not view.list_effect.is_effective,
        begins_in_fallback=list_effect.begins_in_fallback(view),
        defers_checkpoint=pair_primary.falls_back_after_promotion(view),
        must_step_down=view.cluster.must,
        checks_role_defaults=role_defaults.need_check(state),
        checkpointer_us=start_window.known_checkpointer_us(view),
    )
