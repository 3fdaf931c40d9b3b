"""The description of a latent fault: a change that leaves the coordinator running.

A fault does not say whether it prevents a failover. The trial finds that out, so the list of faults
cannot share a wrong assumption with the product.
"""

from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from enum import Enum, auto
from typing import Final

from tests.nemesis.faults import Does, Injection

NODES_OF: Final = {"standby": "2w", "witness": "2w", "one": "3", "other": "3", "both": "3"}
"""The kind of cluster for each target: the only standby or the witness of two nodes and a witness;
one standby of three nodes, the other one, or both."""
STANDBYS: Final = ("standby", "one", "both")
VOTERS: Final = (*STANDBYS, "witness")
SINGLE_VOTERS: Final = ("standby", "one", "witness")


class Feature(Enum):
    """Something that a fault needs in the cluster."""

    DISK = auto()
    """Each data_dir is a small file system of its own."""
    SLOW_FSYNC = auto()
    PRIVATE_NETWORK = auto()
    """The members communicate over a second interface, so that of the VIPs can fail alone."""
    HOOKS = auto()
    SERVICE = auto()
    FENCE = auto()
    POSTGRESQL = auto()


@dataclass(frozen=True, slots=True)
class LatentFault:
    """A kind of latent fault. `does` is entered once for each victim."""

    name: str
    does: Does
    targets: tuple[str, ...]
    needs: tuple[Feature, ...] = ()
    is_harmless: bool = False
    """`status` must still exit with 0. This includes planned maintenance."""
    is_transient: bool = False
    """The cluster repairs it, so a true alarm may be outdated before the coordinator is killed."""
    needs_restart: bool = False
    """It has no effect on a running daemon, so `status` must predict the result of a restart."""
    delay_s: float = 0.0
    """By how much it may legitimately delay a failover."""
    pairs: bool = True
    """It can be combined with a fault on another node."""


def lasting(change: Callable[[Injection], object]) -> Does:
    """Turn a change into a fault that is never undone: each trial has a cluster of its own."""

    def does(it: Injection) -> AbstractContextManager[None]:
        change(it)
        return nullcontext()

    return does
