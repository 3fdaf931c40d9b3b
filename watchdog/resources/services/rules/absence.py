"""Finds the unreachable nodes for which a promotion, or a former primary's start, must wait."""

from typing import Final

from watchdog.resources.services.rules.choice import PromotionChoice
from watchdog.resources.services.rules.record import Certainty

ABSENT_MS: Final = 30_000
"""How long a restarted instance waits for an unreachable node, which may have better data."""


def required(choice: PromotionChoice) -> list[str]:
    """Return those that may have newer data. No timeout ends the wait for them."""
    if choice.unseen:
        return [choice.unseen]
    has_restarted = choice.service.plan.has_stamp and not choice.rank.is_live
    is_unrecorded = choice.certainty is Certainty.UNRECORDED and has_restarted
    if choice.rank.newest and (choice.certainty is Certainty.UNKNOWN or is_unrecorded):
        # The last primary may have served unnoticed, even if it is no longer a member.
        return sorted({*choice.absent, choice.record.primary} - {"", *choice.instances})
    return [] if choice.admitted else choice.absent_holders


def expected(choice: PromotionChoice) -> list[str]:
    """Return those that may have the last writes from before this instance restarted.

    Going on without them loses no more than a failover or the server's settings do.
    """
    rank = choice.rank
    if not rank.newest or rank.is_live:
        return []
    is_saved = choice.certainty is Certainty.CERTAIN and rank.saved >= rank.generation
    nodes = choice.absent_holders if is_saved else choice.absent
    return [node for node in nodes if choice.absent[node] < ABSENT_MS]
