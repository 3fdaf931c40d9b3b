"""Decides from probes which of the two links to a peer process work. No I/O.

Each node sends one probe over each link per heartbeat interval. A probe has the number of its
round, and acknowledges the newest round received on either link. A link is faulty if it lags behind
the other one, in the rounds that arrive or in those that are acknowledged. Rounds are counted
rather than time, so a stalled process does not make a link look faulty.
"""

from typing import Final

from watchdog.wire.session import LinkProbe

FIRST_LINK: Final = 0
SECOND_LINK: Final = 1
LAG_MAX: Final = 1
"""The lag of a working link, in rounds: the two probes of a round do not arrive together."""
NOTHING_ARRIVES: Final = "nothing arrives from it"
NOT_RECEIVED: Final = "it receives nothing from this node"


class LinkHealth:
    """The probes received from one peer process. Times are BOOTTIME in ns."""

    __slots__ = ("_acknowledged", "_answered_ns", "_reach_ns", "received")

    def __init__(self, reach_ns: int) -> None:
        self._reach_ns = reach_ns
        self.received = [0, 0]
        """The peer's newest round on each link."""
        self._acknowledged = [0, 0]
        self._answered_ns: int | None = None

    @property
    def is_supported(self) -> bool:
        """Whether the peer has sent a probe. Earlier versions log one as an invalid datagram."""
        return any(self.received)

    def arrived(self, probe: LinkProbe, now_ns: int) -> None:
        """Record an authenticated probe. A replayed one changes nothing."""
        if not self.is_supported:
            # The peer probes the first link only after it has received a probe from this node.
            self.received[1 - probe.link] = probe.round + 1
        self.received[probe.link] = max(self.received[probe.link], probe.round)
        if max(probe.received) > max(self._acknowledged):
            self._answered_ns = now_ns
        self._acknowledged = list(map(max, self._acknowledged, probe.received))

    def is_answered(self, now_ns: int) -> bool:
        """Return whether probes are being acknowledged. Otherwise `problem` is outdated."""
        return self._answered_ns is not None and now_ns - self._answered_ns < self._reach_ns

    def problem(self, link: int) -> str:
        """Return how `link` is worse than the other one, or ""."""
        if max(self.received) - self.received[link] > LAG_MAX:
            return NOTHING_ARRIVES
        if max(self._acknowledged) - self._acknowledged[link] > LAG_MAX:
            return NOT_RECEIVED
        return ""

    @property
    def has_problem(self) -> bool:
        return bool(self.problem(FIRST_LINK) or self.problem(SECOND_LINK))

    def works(self, link: int, now_ns: int) -> bool:
        return self.is_answered(now_ns) and not self.problem(link)
