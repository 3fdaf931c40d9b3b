"""Decides whether a node on which services have failed should leave the lead to another node.

A ban expires, but that does not show that the fault is repaired. So a node remembers a failure
(`ServiceState.has_failed`) until the service has run well on some node, or an operator resets it.
Another node is *better* only if it would run every service that this node can run, and one more.
"""

from collections.abc import Collection, Mapping
from typing import Final

from watchdog.resources.services.rules.payload import ElectionState, ServiceRow, ServicesPayload
from watchdog.resources.services.rules.state import ServiceState

REPAIRED_MS: Final = 10_000
"""How long a service that could not start must run on the same node to count as repaired."""


class FailureMemory:
    """Clears `has_failed` of a service once it has run without interruption for long enough.

    A run on a peer counts only if no needed service has failed there. Otherwise two nodes on which
    different services fail would take turns.
    """

    def __init__(self) -> None:
        self._runs: dict[str, tuple[tuple[str, int], int]] = {}
        """For each failed service that is up: its node and start count, and since when."""

    def update(
        self,
        services: Mapping[str, ServiceState],
        needed: Collection[ServiceState],
        election: ElectionState,
        now: int,
    ) -> None:
        earlier, self._runs = self._runs, {}
        troubled = {
            peer.name
            for peer in election.peers
            if peer.payload and any(x.plan.name in peer.payload.failed for x in needed)
        }
        for name, service in services.items():
            run = _current_run(service, election) if service.has_failed else None
            if run is None:
                continue
            known, since_ms = earlier.get(name, (run, now))
            since_ms = since_ms if known == run else now
            self._runs[name] = run, since_ms
            needed_ms = min(service.plan.restart_within_ms, service.plan.failed_for_ms)
            if service.is_complete and service.starts == 1:  # it has never died here
                needed_ms = min(needed_ms, REPAIRED_MS)
            if now >= max(since_ms + needed_ms, service.banned_until_ms) and run[0] not in troubled:
                service.has_failed = False


def _current_run(service: ServiceState, election: ElectionState) -> tuple[str, int] | None:
    """Return the node on which the service is up, with its start count; None if it is down."""
    if service.is_complete:
        return election.me, service.starts
    for peer in election.peers:
        row = peer.payload.rows.get(service.plan.name) if peer.payload else None
        if row and _is_active(service, row):
            return peer.name, row.starts
    return None


def _is_active(service: ServiceState, row: ServiceRow) -> bool:
    """Return True if `row` shows the service running or promoted as on a coordinator."""
    return row.state == {"coordinator": "running", "promoted": "promoted"}.get(service.plan.where)


def is_better(peer: ServicesPayload, needed: Collection[ServiceState]) -> bool:
    """Return True if the sender of `peer` would run more of the services than this node does.

    `needed` are the services that a coordinator must run, in start order.
    """
    if peer.is_barred and not peer.failed:
        return False  # its fence agent has failed, or it is version 0.2.0
    theirs = {
        name
        for service in needed
        if (name := service.plan.name) not in peer.rows
        or (name in peer.failed and not _is_active(service, peer.rows[name]))
    }
    ours = {x.plan.name for x in needed if x.has_failed and not (x.is_exclusive and x.is_complete)}
    return _unavailable(theirs, needed) < _unavailable(ours, needed)


def _unavailable(failed: set[str], needed: Collection[ServiceState]) -> set[str]:
    """Return the `failed` services, and those that cannot start without them."""
    found, has_vips = set(failed), True
    for plan in (service.plan for service in needed):
        waits_for_vips = not (has_vips or plan.before_vip or plan.where == "everywhere")
        if waits_for_vips or not found.isdisjoint(plan.after):
            found.add(plan.name)
        has_vips &= not (plan.before_vip and plan.name in found)
    return found
