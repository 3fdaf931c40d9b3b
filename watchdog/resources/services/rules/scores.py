"""Interprets the promotion scores of OCF agents."""

from typing import Final

from watchdog.resources.services.rules.choice import PromotionChoice
from watchdog.resources.services.rules.rank import promotion_of

SCORE_WAIT_MS: Final = 15_000
"""How long an instance with better data may lack a score before another one is promoted."""


def is_negative(choice: PromotionChoice, node: str) -> bool:
    row, rank, _ = choice.instances[node]
    return (row.score or 0) < 0 and not rank.is_forced


def is_missing(choice: PromotionChoice, node: str) -> bool:
    """Return True if the agent sets scores, but has set none for the running instance.

    A complete replica needs none for a switchover, as with `crm_resource --move`: some agents set
    scores only after the promoted instance is gone.
    """
    row, rank, _ = choice.instances[node]
    is_switchover = bool(choice.promoted) or (choice.was_demoted and rank.is_live)
    if is_switchover or rank.is_forced or node in choice.unranked:
        return False
    return choice.expects_scores and row.state == "running" and row.score is None


def rules_out(choice: PromotionChoice, node: str) -> bool:
    """Return True if the others no longer wait for the agent to permit a promotion on `node`."""
    if is_missing(choice, node):
        return choice.age_ms >= SCORE_WAIT_MS
    return choice.instances[node].row.state == "running" and is_negative(choice, node)


def ahead_of(choice: PromotionChoice, node: str) -> str:
    """If scores stand for positions, return a replica that is ahead of `node`; otherwise "".

    The former primary does not count, because no replica has confirmed what only it has.
    """
    row, rank, _ = choice.instances[node]
    is_final = choice.compares_positions and not choice.score_wait
    if not is_final or row.state != "running" or rank.is_forced:
        return ""
    ahead = (
        name
        for name, one in choice.instances.items()
        if one.row.state == "running" and not one.rank.is_source
        if promotion_of(one.rank) >= promotion_of(rank) and name in choice.admitted
        if (one.row.score or 0) > (row.score or 0)
    )
    return next(ahead, "")


def comparable(choice: PromotionChoice, node: str) -> int:
    """Return the score of `node`, or this node's own if the two cannot be compared.

    A score from before a planned demotion must not overrule the target of the switchover. Nor may a
    later one if positions protect the data: the agent mysql changes it from monitor to monitor.
    """
    if choice.ignores_scores:
        return 0
    own = choice.instances[choice.me]
    is_no_news = choice.service.is_measured or node in choice.seat.scores
    is_outdated = choice.was_demoted and own.rank.is_live and is_no_news
    is_final = own.row.state == "running" and not choice.score_wait
    counts = is_final and not is_outdated and node not in choice.unranked
    return (choice.instances[node] if counts else own).row.score or 0
