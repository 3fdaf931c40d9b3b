"""The faults that are injected into the VIP holder, identically for every cluster manager.

A lasting fault (a partition, killed or stopped daemons) is undone after `WAIT_S`, or earlier once
another node has held the VIP for long enough to reveal a second holder.
"""

import signal
from collections.abc import Callable
from typing import Final, NamedTuple, Protocol

from bench.peers.testbed import PeerTestbed

FREEZE_S: Final = 15.0
LASTS_S: Final = 10.0
"""Shortest cut."""
LINGER_S: Final = 5.0
"""How long another holder is watched before a cut is mended."""


class Peer(Protocol):
    """The interface of a cluster manager under test."""

    def start(self, node: str) -> None:
        """Start its daemons on one node (again)."""

    def is_ready(self) -> bool:
        """Return whether the cluster manager reports itself healthy."""

    def kill_service(self, node: str) -> None:
        """SIGKILL the watched service."""

    def restore_service(self, node: str) -> None:
        """Restart the watched service."""

    def switchover(self, node: str) -> None:
        """Move the VIP away from a node in its own planned way."""

    def end_switchover(self, node: str) -> None:
        """Undo what the move needed."""


class Fault(NamedTuple):
    """A kind of fault. `lasts_s` is 0 if it is undone as soon as another node holds the VIP."""

    begin: Callable[[PeerTestbed, Peer, str], None]
    end: Callable[[PeerTestbed, Peer, str], None]
    lasts_s: float = 0.0
    linger_s: float = 0.0
    is_fixed: bool = False
    """The fault is undone after `lasts_s`, whichever node holds the VIP."""
    hits_standby: bool = False
    leaves_alarm: bool = False
    """The cluster does not report itself healthy afterwards, so the next fault gets a new one."""


def _kill_daemons(testbed: PeerTestbed, _peer: Peer, node: str) -> None:
    testbed.signal(node, signal.SIGKILL)


def _freeze(testbed: PeerTestbed, _peer: Peer, node: str) -> None:
    testbed.signal(node, signal.SIGSTOP)


def _thaw(testbed: PeerTestbed, _peer: Peer, node: str) -> None:
    testbed.signal(node, signal.SIGCONT)


def _cut(**ways: bool) -> Fault:
    return Fault(
        lambda testbed, _, node: testbed.part(node, **ways),
        lambda testbed, _, node: testbed.part(node, **ways, mend=True),
        LASTS_S,
        LINGER_S,
    )


FAULTS: Final[dict[str, Fault]] = {
    "service killed": Fault(
        lambda _, peer, node: peer.kill_service(node),
        lambda _, peer, node: peer.restore_service(node),
        linger_s=0.5,
    ),
    "switchover": Fault(
        lambda _, peer, node: peer.switchover(node),
        lambda _, peer, node: peer.end_switchover(node),
        linger_s=0.5,
    ),
    "daemons killed": Fault(
        _kill_daemons, lambda _, peer, node: peer.start(node), LASTS_S, LINGER_S
    ),
    "silent cut": Fault(
        lambda testbed, _, node: testbed.lab.cut(node),
        lambda testbed, _, node: testbed.lab.heal(node),
        LASTS_S,
        LINGER_S,
    ),
    "cut from peers": _cut(outgoing=True, incoming=True),
    "frozen 15 s": Fault(_freeze, _thaw, FREEZE_S, is_fixed=True),
    "one-way: not heard": _cut(outgoing=True, incoming=False),
    "one-way: hears nothing": _cut(outgoing=False, incoming=True),
}
