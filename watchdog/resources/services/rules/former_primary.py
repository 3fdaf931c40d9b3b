"""Keeps a former primary stopped while its start could destroy the data of its replicas.

Until they follow a new primary, the replicas reconnect to it by themselves. They would then copy
the older data that it has loaded from disk.
"""

from watchdog.resources.services.rules import absence, candidates, confirmed_commits
from watchdog.resources.services.rules.choice import Doubt, PromotionChoice
from watchdog.resources.services.rules.scores import SCORE_WAIT_MS


def must_stay_stopped(choice: PromotionChoice) -> bool:
    if not choice.rank.is_source or choice.rank.is_forced:
        return False
    if choice.is_held or not choice.has_quorum or choice.doubt is Doubt.SNAPSHOT:
        return True
    if choice.promoted:
        return _are_replicas_moving(choice)
    if absence.required(choice) or absence.expected(choice):
        return True
    if choice.compares_positions and choice.age_ms >= SCORE_WAIT_MS:
        return False  # the agent may need the position of this instance for its choice
    if confirmed_commits.wait(choice):
        return False  # the replicas wait for this instance
    better = candidates.better_than(choice, choice.me)
    return bool(better) and choice.instances[better].rank.is_live


def _are_replicas_moving(choice: PromotionChoice) -> bool:
    plan, primary = choice.service.plan, choice.instances[choice.promoted]
    if choice.age_ms >= plan.promote_timeout_ms + plan.notify_timeout_ms:
        return False
    return primary.row.state != "promoted" or any(
        one.rank.is_live and not one.follows(primary)
        for node, one in choice.instances.items()
        if node != choice.promoted
        if not plan.is_drbd  # its secondaries need this instance to be complete
    )
