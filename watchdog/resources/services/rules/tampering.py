"""Notices that someone else has changed the role, the source or the data of a replica.

Its data may then be anything, so it loses its rank until it has copied a primary again. Redis has
another replication ID by then, which makes that a full copy. MariaDB must be rebuilt.
"""

from collections.abc import Mapping
from typing import NamedTuple

from watchdog.resources.services.rules.choice import PromotionChoice
from watchdog.resources.services.rules.state import Position, ServiceState, missing


class Origin(NamedTuple):
    """Where the data of a Redis comes from."""

    stream: str = ""
    is_writable: bool = False
    host: str = ""
    is_linked: bool = False
    has_other_port: bool = False


def is_tampered(
    service: ServiceState,
    choice: PromotionChoice,
    before: Origin,
    origin: Origin,
    servers: Mapping[str, str],
) -> bool:
    rank, is_replica = choice.rank, _is_replica(choice)
    if service.epoch or not (service.status == "running" or is_replica):
        return False  # our own start or promotion, possibly that of an earlier runner
    if origin.is_writable:
        return True
    sharers = {
        node: x.rank
        for node, x in choice.instances.items()
        if node != choice.me and x.sample and origin.stream in x.sample.received
    }
    if origin.stream in choice.source_position or any(x.generation for x in sharers.values()):
        return False  # a peer without a rank may have been tampered with in the same way
    if origin.is_linked:
        sources = {x: servers[x] for x in servers if not (x in sharers and sharers[x].is_syncing)}
        return bool(servers) and _is_foreign(origin, service.plan.params, sources)
    # A syncing replica can get the ID of a primary that fails before it has reported that.
    return is_replica and not rank.is_syncing and before.stream not in ("", origin.stream)


def has_errant_writes(choice: PromotionChoice, own_writes: Position) -> bool:
    """Return True if a MariaDB replica has `own_writes` that its primary did not have."""
    source = choice.source_history
    return _is_replica(choice) and bool(source and missing(own_writes, source))


def _is_foreign(origin: Origin, params: Mapping[str, str], sources: Mapping[str, str]) -> bool:
    if params.get("tunnel_port_map") and origin.host == params.get("tunnel_host", "127.0.0.1"):
        return False
    return origin.has_other_port or origin.host not in (*sources, *sources.values())


def _is_replica(choice: PromotionChoice) -> bool:
    return choice.rank.is_live and not choice.rank.is_source and choice.record.primary != choice.me
