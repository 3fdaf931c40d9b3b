"""The variants to compare: each cluster manager with default and with tuned settings."""

from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple, Protocol

from bench.peers import keepalived, pacemaker, pgpool, quorumdog
from bench.peers.faults import Peer
from bench.peers.testbed import PeerTestbed


class Cluster(Peer, Protocol):
    """A cluster that can be started and stopped as a whole."""

    def start_all(self) -> None:
        """Everything, from nothing."""

    def stop(self) -> None:
        """Nothing of it is left."""


class Variant(NamedTuple):
    """A cluster manager's settings, with timeouts for start-up, failover and recovery."""

    peer: str
    name: str
    make: Callable[[PeerTestbed], Cluster]
    packages: tuple[str, ...]
    says: str
    """Its settings in a few words."""
    ready_s: float = 30.0
    waits_s: float = 15.0
    recovers_s: float = 30.0
    copies: int = 1
    """Clusters that share the work, at the same time."""
    make_more: Callable[[PeerTestbed], Cluster] | None = None
    """Makes those whose cost is not measured."""
    is_fresh_each: bool = False
    """Each fault gets a new cluster, so none waits for what it needs for a next one."""


OURS: Final = tuple(
    Variant(
        "quorumdog",
        timing,
        partial(quorumdog.Quorumdog, timing=timing),
        quorumdog.PACKAGES,
        f"timing {timing}",
    )
    for timing in ("default", "fast", "extreme")
)
KEEPALIVED: Final = tuple(
    Variant(
        "keepalived",
        name,
        partial(keepalived.Keepalived, settings=settings),
        keepalived.PACKAGES,
        f"adverts each {settings.advert} s, check each {settings.check} s",
        copies=copies,
    )
    for name, settings, copies in (
        ("default", keepalived.DEFAULT, 2),
        ("100 ms", keepalived.TUNED, 1),
    )
)
PACEMAKER: Final = tuple(
    Variant(
        "pacemaker",
        name,
        partial(pacemaker.Pacemaker, settings=settings),
        pacemaker.PACKAGES,
        f"token {settings.token_ms} ms, monitors each {settings.monitor_s} s, no fencing",
        ready_s=90.0,
        waits_s=40.0,
        recovers_s=60.0,
        copies=copies,
    )
    for name, settings, copies in (
        ("default", pacemaker.DEFAULT, 2),
        ("300 ms", pacemaker.TUNED, 1),
    )
)
PGPOOL: Final = tuple(
    Variant(
        "pgpool",
        name,
        partial(pgpool.Pgpool, settings=settings, is_lean=False),
        pgpool.PACKAGES,
        f"lifecheck each {settings.interval_s} s, heartbeat each {settings.heartbeat_s} s,"
        f" dead after {settings.deadtime_s} s",
        ready_s=ready_s,
        waits_s=60.0,
        copies=copies,
        make_more=partial(pgpool.Pgpool, settings=settings, is_lean=True),
        is_fresh_each=True,
    )
    for name, settings, ready_s, copies in (
        ("default", pgpool.DEFAULT, 180.0, 8),
        ("tuned", pgpool.TUNED, 60.0, 3),
    )
)
WAVES: Final = (OURS, KEEPALIVED, PACEMAKER, PGPOOL)
"""One product runs at a time, in so few clusters that the CPUs are mostly idle."""
