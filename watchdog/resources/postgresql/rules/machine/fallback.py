"""Stores on a quorum that the standby is outdated, so that the primary may commit without it.

This is `synchronous_fallback` with a witness. `pair_primary` decides when the primary runs alone,
as in a pair, but a quorum's record takes the place of the promises.

The primary counts each change between "alone" and "not alone", so an odd *fallback number* means
that its standby is outdated. Every keeper stores the number together with the primary record, and
echoes it. Commits stop waiting only when a quorum echoes the present odd number.

A failover takes the highest number of a quorum, which includes one of those keepers. A heartbeat
can be older than the fallback, so a keeper counts only once it has seen that failover's epoch.
By then the old primary's lease has ended.
"""

from watchdog.child.resource_api import NO_VIEW
from watchdog.resources.postgresql.rules import synchronous
from watchdog.resources.postgresql.rules.machine.pair_proof import ACCEPT_LOSS, outdated_by
from watchdog.resources.postgresql.rules.machine.view import Blocker, KeeperInputs
from watchdog.resources.postgresql.rules.payload import FallbackReport, KeeperPayload
from watchdog.resources.postgresql.rules.server import PrimaryRecord
from watchdog.status.reasons import ReasonForm


def is_enabled(view: KeeperInputs) -> bool:
    """Until the election has reported, the cluster may be a pair."""
    return view.config.may_fall_back and view.cluster != NO_VIEW and not view.cluster.two_node


def applies(view: KeeperInputs, names: str) -> bool:
    """Return True if a primary with the standby list `names` depends on a single standby."""
    is_single = len(view.other_servers) <= 1
    return is_enabled(view) and is_single and synchronous.read(names).need > 0


# --- what every keeper stores and sends


def number_to_store(view: KeeperInputs, record: PrimaryRecord, *, is_alone: bool) -> int | None:
    stored = view.stored.fallback_no
    if record.node == view.node:
        if not is_enabled(view) and (stored is None or record != view.stored.record):
            return stored if is_alone and _is_odd(stored) else None
        # Peers know a higher number only if the state file was lost during this epoch.
        last = max(stored or 0, _highest(view, record, [*view.payloads.values()]) or 0)
        return last + (is_alone != _is_odd(last))
    payload = view.payloads.get(record.node)
    if payload is None:
        return _highest(view, record, [])
    number = _highest(view, record, [payload])
    is_downgraded = payload.fallback is None and payload.record == record and not payload.is_manual
    if not (is_downgraded and is_enabled(view)):
        return number
    # Version 0.4.0 sends no number, but reports that it is alone until its standby has caught up.
    if payload.pair is not None and payload.pair.is_alone:
        return (number or 0) | 1
    return None if _is_odd(number) else number  # an invented even one could hide a later fallback


def is_obeyed(view: KeeperInputs) -> bool:
    """Return the value of `KeeperRecord.is_fallback_obeyed`."""
    payloads = (view.payloads.get(node) for node in view.other_servers)
    reports = [one.fallback for one in payloads if one is not None and not one.is_keeper_down]
    record = view.stored.record
    if not reports or (record is not None and record.node not in (view.node, *view.payloads)):
        return view.stored.is_fallback_obeyed
    return all(report is not None and report.obeys for report in reports)


def report(view: KeeperInputs, asked_in: int) -> FallbackReport | None:
    number = view.stored.fallback_no
    if number is None and not is_enabled(view):
        return None
    # A starting keeper obeys too. If it dies, the primary goes by this report until it returns.
    obeys = view.config.may_fall_back and view.config.is_automatic and not view.cluster.two_node
    return FallbackReport(number, asked_in, obeys)


def blocks_old_standby(view: KeeperInputs) -> bool:
    """Only a witness does, because a promoted standby inherits the list that its primary sends."""
    return not view.config.has_server and _is_odd(view.stored.fallback_no)


# --- the primary


def is_stored_by_quorum(view: KeeperInputs) -> bool:
    """Return True if every later failover will learn that the standby is outdated."""
    record, number = view.stored.record, view.stored.fallback_no
    if record is None or number != _highest(view, record, [*view.payloads.values()]):
        return False
    peers = [n for n, one in view.payloads.items() if (one.record, _of(one)) == (record, number)]
    return view.has_claimed and _is_odd(number) and _is_quorum(view, peers)


# --- the standby


def blocker(view: KeeperInputs, record: PrimaryRecord) -> Blocker | None:
    """Return why the local standby may lack commits of the primary in `record`."""
    if record.node == view.node or view.cluster.two_node:
        return None
    if _is_odd(_highest(view, record, [*view.payloads.values()])):
        return outdated_by(record)
    if not _needs_quorum(view, record) or _is_quorum(view, [*_informed(view)]):
        return None
    why = "too few nodes know whether it has accepted writes without this standby"
    return Blocker(
        f"waits for {record.node}: {why}. If that server is lost, run {ACCEPT_LOSS} here",
        ReasonForm.SERVER_DOES,
    )


def is_answered(view: KeeperInputs, record: PrimaryRecord, epoch: int) -> bool:
    """Return True if `blocker` rests on reports from after the election of `epoch`."""
    reports = _informed(view).items()
    current = [node for node, one in reports if one is None or one.asked_in >= epoch]
    return not _needs_quorum(view, record) or _is_quorum(view, current)


def _needs_quorum(view: KeeperInputs, record: PrimaryRecord) -> bool:
    may_have_fallen_back = view.stored.is_fallback_obeyed or view.stored.fallback_no is not None
    return may_have_fallen_back and record.node != view.node and not view.cluster.two_node


def _informed(view: KeeperInputs) -> dict[str, FallbackReport | None]:
    """Return the reports of the peers that cannot have forgotten a fallback.

    Versions up to 0.4.0 echo no number, but a downgrade to them erases one. They do keep the commit
    policy that was stored with it, whose commits do not wait for the listed standby.
    """
    return {
        node: one.fallback
        for node, one in view.payloads.items()
        if _of(one) is not None or (one.policy and (one.policy.waits or not one.policy.names))
    }


def _is_quorum(view: KeeperInputs, peers: list[str]) -> bool:
    """After `form --without`, one node is a quorum, but it knows no more than before."""
    return bool(peers) and view.cluster.has_quorum({view.node, *peers}, view.node)


def _highest(
    view: KeeperInputs, record: PrimaryRecord, payloads: list[KeeperPayload]
) -> int | None:
    known = [(view.stored.record, view.stored.fallback_no), *((x.record, _of(x)) for x in payloads)]
    return max((no for of, no in known if of == record and no is not None), default=None)


def _of(payload: KeeperPayload) -> int | None:
    return None if payload.fallback is None else payload.fallback.number


def _is_odd(number: int | None) -> bool:
    return number is not None and number % 2 == 1
