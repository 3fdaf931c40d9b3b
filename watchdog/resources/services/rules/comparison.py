"""Compares the data of two instances. This is all that the promotion rules know of an engine.

A sign of a missing write is enough for BEHIND, which bars an instance. AHEAD and EQUAL admit one,
so they need proof. The reverse of BEHIND can therefore be UNKNOWN.
"""

from collections.abc import Callable
from enum import Enum, auto
from functools import partial
from typing import NamedTuple

from watchdog.plan.services import ServicePlan
from watchdog.resources.services.rules import drbd, gtid_domains
from watchdog.resources.services.rules.rank import Instance, promotion_of
from watchdog.resources.services.rules.state import ServiceState, has_all_of, is_ahead


class Order(Enum):
    AHEAD = auto()
    EQUAL = auto()
    BEHIND = auto()
    UNKNOWN = auto()


class AfterCrash(Enum):
    """What is left to compare once a server has crashed."""

    POSITION = auto()
    """Its writes and their position."""
    WRITES = auto()
    """All but its last writes, unless its rank is marked as `unlogged`."""
    UNKNOWN = auto()
    """It may save each write at once, or after a minute."""


class Engine(NamedTuple):
    compare: Callable[[Instance, Instance], Order]
    """How the data of the first instance stands to that of the second."""
    after_crash: AfterCrash


def engine_of(service: ServiceState, *, ignores_scores: bool) -> Engine:
    plan = service.plan
    if plan.is_redis:
        return Engine(_by_position, AfterCrash.WRITES)
    if plan.lag_unit:
        after_crash = AfterCrash.POSITION if service.is_measured else AfterCrash.WRITES
        compare = _mariadb if ignores_scores else _ocf_mariadb
        return Engine(partial(_despite_reset, plan, compare), after_crash)
    if plan.is_drbd:
        return Engine(partial(_drbd, plan), AfterCrash.UNKNOWN)
    return Engine(lambda _one, _other: Order.UNKNOWN, AfterCrash.UNKNOWN)


def shares_stream(one: Instance, other: Instance) -> bool:
    """Return True if `other` still has in memory what it got from the last primary of `one`."""
    is_same_promotion = promotion_of(one.rank) == promotion_of(other.rank)
    return is_same_promotion and other.rank.is_live and _is_available(other)


def _is_available(one: Instance) -> bool:
    return one.row.state == "running" and (one.row.score or 0) >= 0


def _by_position(one: Instance, other: Instance) -> Order:
    ours, theirs = one.sample, other.sample
    if not (ours and theirs and theirs.is_final and theirs.received):
        return Order.UNKNOWN
    if one.rank.generation and has_all_of(ours, theirs):
        return Order.AHEAD if theirs.lacks(ours.received) else Order.EQUAL
    if shares_stream(one, other) and shares_stream(other, one) and is_ahead(theirs, ours):
        return Order.BEHIND
    return Order.UNKNOWN


def _mariadb(one: Instance, other: Instance) -> Order:
    """GTIDs survive a restart, so a restarted server is compared too.

    A live replica has all that it has confirmed to a crashed primary. A restarted one has lost its
    relay log. A syncing one confirms commits before it has their generation.
    """
    is_earlier = promotion_of(other.rank) < promotion_of(one.rank)
    if is_restarted_primary(other):
        counts = not (one.rank.is_live or is_earlier)
    else:
        counts = other.rank.is_syncing or not (one.rank.is_live and is_earlier)
    return Order.BEHIND if counts and _continues(other, one) else _by_position(one, other)


def _ocf_mariadb(one: Instance, other: Instance) -> Order:
    """Released versions leave these cases to the scores, so `confirmed_commits` only waits."""
    is_scored = one.rank.is_live or is_restarted_primary(other)
    return _by_position(one, other) if is_scored else _mariadb(one, other)


def _despite_reset(
    plan: ServicePlan,
    compare: Callable[[Instance, Instance], Order],
    one: Instance,
    other: Instance,
) -> Order:
    """Higher GTIDs prove nothing if they may be from before a reset of the primary (`gtid_reuse`).

    A primary with a fallback may have committed without its replica before an unnoticed reset. That
    primary has each acknowledged commit, because of `innodb_flush_log_at_trx_commit = 3`.
    """
    order = compare(one, other)
    ahead, behind = (other, one) if order is Order.BEHIND else (one, other)
    if gtid_domains.predates_reset(ahead.rank, behind.rank):
        return Order.UNKNOWN
    is_outdated = behind.rank.is_source and ahead.rank.generation < behind.rank.generation
    is_in_doubt = plan.synchronous_fallback and is_outdated and order is not Order.EQUAL
    return Order.UNKNOWN if is_in_doubt else order


def _continues(other: Instance, one: Instance) -> bool:
    """Return True if `other` has all transactions of `one`, and more."""
    ours, theirs = one.sample, other.sample
    if not (ours and ours.received and theirs) or one.rank.is_forced:
        return False
    if not (other.rank.generation and _is_available(other)):
        return False
    return is_ahead(theirs, ours) and not theirs.lacks(ours.received)


def is_restarted_primary(one: Instance) -> bool:
    return one.rank.is_source and not one.rank.is_live


def _drbd(plan: ServicePlan, one: Instance, other: Instance) -> Order:
    """A secondary that has lost its link may lack the last writes of a demoted primary."""
    is_cut_off = not one.rank.is_source and drbd.may_be_behind(plan, one.row.score)
    was_demoted = other.rank.is_source and other.rank.is_live
    if is_cut_off and was_demoted and other.rank.generation >= one.rank.generation:
        return Order.BEHIND
    return Order.UNKNOWN
