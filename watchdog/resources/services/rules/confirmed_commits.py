"""What follows from a MariaDB commit returning as soon as any one replica has received it."""

from typing import Final

from watchdog.resources.services.rules.admission import is_emptied
from watchdog.resources.services.rules.blockers import Blocker, Cause
from watchdog.resources.services.rules.choice import PromotionChoice
from watchdog.resources.services.rules.comparison import AfterCrash, is_restarted_primary
from watchdog.resources.services.rules.gtid_domains import predates_reset
from watchdog.resources.services.rules.rank import promotion_of
from watchdog.resources.services.rules.record import matches
from watchdog.resources.services.rules.state import merged, missing, total

GTID_STEP: Final = 100_001
"""Crash recovery discards at most one transaction for each of at most 100,000 connections."""


def wait(choice: PromotionChoice) -> Blocker | None:
    """Return why an acknowledged commit may be on none of the running replicas.

    All commits are on the last primary, and on the replicas taken together, unless a restart has
    discarded a relay log. A replica confirms commits whether or not the record lists it, and the
    removal of a server from the cluster does not bring its commits to the others.
    This changes no candidate, so released versions agree on who leads.
    """
    name, record = choice.name, choice.record
    unread = {*_unread(choice), *({*record.names, *choice.removed} - choice.instances.keys())}
    if not _is_semi_synchronous(choice) or _has_last_commit(choice):
        return None
    replicas = {*choice.instances, *unread} - {record.primary}
    down = ", ".join(sorted(x for x in replicas if x in unread or _is_barred_ahead(choice, x)))
    restarted = ", ".join(sorted(x for x in replicas - unread if _may_have_lost(choice, x)))
    if record.primary in unread or _has_lost_data(choice, record.primary):
        if restarted:
            return Blocker(Cause.RELAY_LOG_LOST, name, record.primary, restarted)
        return Blocker(Cause.NODES_ABSENT, name, down) if down else None
    last = choice.instances.get(record.primary)
    if not ((down or restarted) and last and last.sample and is_restarted_primary(last)):
        return None
    is_earlier = promotion_of(last.rank) < promotion_of(choice.rank)
    if is_earlier or not choice.service.replication.lacks(last.sample.received):
        return None
    remedy = Blocker(Cause.AWAIT_OR_FORCE, name, choice.me, record.primary)
    return Blocker(Cause.OLDER_DATA, name, choice.me, record.primary, remedy=remedy)


def loss(choice: PromotionChoice) -> str:
    """Describe what a promotion of the local instance, of any engine, gives up; or return ""."""
    plan, own = choice.service.plan, choice.service.replication
    count = missing(merged(choice.source_position, own.received), own.applied)
    text = f"the promotion lost at least {plan.lag_text(count)} that the old primary wrote"
    if plan.engine != "mariadb":
        return text if count else ""
    if not count % GTID_STEP:
        return ""
    if count > GTID_STEP:
        return f"the promotion lost {count:,} GTIDs that the old primary wrote or skipped"
    return text if own.backlog else f"{text}, but may not have acknowledged"


def must_skip_gtids(choice: PromotionChoice) -> bool:
    """Return True if another server may have transactions that crash recovery has discarded.

    New commits would get the same GTIDs. That server would take them for those that it has, skip
    them without an error, and count as complete. A successor skips too, as the restarted primary
    may be promoted again before the next commit.
    """
    if not _is_semi_synchronous(choice):
        return False
    unread = {*_unread(choice)} - {choice.me}
    restarted = {node for node, x in choice.instances.items() if is_restarted_primary(x)} - unread
    if choice.me not in restarted:
        return bool(restarted and unread)
    samples = (one.sample for one in choice.instances.values() if one.sample)
    is_behind = any(choice.service.replication.lacks(x.received) for x in samples)
    has_served = bool(choice.rank.stamp or choice.rank.source_stamp)
    return has_served and (is_behind or bool(unread))


def _is_semi_synchronous(choice: PromotionChoice) -> bool:
    has_position = choice.engine.after_crash is AfterCrash.POSITION
    return has_position and choice.service.plan.engine == "mariadb"


def _has_last_commit(choice: PromotionChoice) -> bool:
    """A demoted primary commits again only after a claim, which raises the record's generation."""
    if choice.data.demotion is None or choice.record.is_inferred:
        return False
    generation, last = choice.data.demotion
    return generation >= choice.record.generation and not choice.service.replication.lacks(last)


def _is_barred_ahead(choice: PromotionChoice, node: str) -> bool:
    """A replica that has lost its rank is not compared as a candidate, but still confirms."""
    (_, rank, sample), own = choice.instances[node], choice.service.replication
    if rank.generation or not (sample and choice.rank.generation):
        return False
    streams = {*own.received, *choice.source_position}
    return own.lacks({x: n for x, n in sample.received.items() if x in streams}) > 0


def _has_lost_data(choice: PromotionChoice, node: str) -> bool:
    """After a reset of its binary log, its position no longer shows what the replicas lack."""
    if (one := choice.instances.get(node)) is None:
        return False
    if predates_reset(choice.rank, one.rank):
        return True
    return not matches(choice.record, node, one.rank) or is_emptied(choice, node)


def _may_have_lost(choice: PromotionChoice, node: str) -> bool:
    if not choice.rank.newest:
        return False  # no reachable server has ever seen a primary
    _, rank, sample = choice.instances[node]
    has_ended = rank.ended >= max(rank.generation, choice.record.generation)
    return not (rank.is_live or (has_ended and sample and total(sample.applied) >= rank.end))


def _unread(choice: PromotionChoice) -> list[str]:
    down = (
        node
        for node, (row, _, sample) in choice.instances.items()
        if not (row.state == "running" and sample and sample.is_known)
    )
    return sorted((*choice.absent, *down))
