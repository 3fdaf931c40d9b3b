"""Estimates the UDP loss rate to and from one peer. No I/O.

No extra packets are needed: datagrams are numbered, and each acknowledges the highest number that
its sender has received. A gap in the peer's numbers is an incoming loss. An outgoing datagram
counts as lost if a later one was acknowledged instead, unless both were sent within one round trip,
because one reply may then cover both.
"""

from collections import deque
from typing import Final

from watchdog.timing.instant import SECOND

WINDOW: Final = 64
"""Number of most recent datagrams over which the loss rate is computed."""
RECENT_NS: Final = 5 * SECOND
"""No loss rate is reported after this long without a message; standbys rarely send datagrams."""
_ALL: Final = (1 << WINDOW) - 1


class PacketLoss:
    """Measures datagram loss to and from one peer process. Times are BOOTTIME in ns."""

    __slots__ = (
        "_arrived",
        "_bits",
        "_heard_ns",
        "_newest",
        "_overdue",
        "_reach_ns",
        "_round_trip_ns",
        "_sent",
        "_tracked",
    )

    def __init__(self, round_trip_ns: int, reach_ns: int) -> None:
        """Datagrams that are not acknowledged within `reach_ns` count as lost."""
        self._round_trip_ns = round_trip_ns
        self._reach_ns = reach_ns
        self._newest = 0
        self._bits = 0
        """One bit for each of the peer's last `_tracked` datagram numbers, set if it arrived."""
        self._tracked = 0
        self._overdue = 0
        """Number of messages since the last datagram that arrived only over TCP."""
        self._heard_ns = -RECENT_NS
        self._sent: deque[tuple[int, int]] = deque(maxlen=WINDOW)
        """(number, send time) of each outgoing datagram that has not been acknowledged."""
        self._arrived: deque[bool] = deque(maxlen=WINDOW)

    def sent(self, number: int, now_ns: int) -> None:
        self._sent.append((number, now_ns))

    def received(self, number: int, acknowledged: int, now_ns: int) -> None:
        self._heard_ns, self._overdue = now_ns, 0
        gap = number - self._newest if self._tracked else 1
        if gap <= 0:  # reordered: a later datagram arrived first
            self._bits |= 1 << -gap if -gap < self._tracked else 0
            return
        self._newest = number
        self._bits = (self._bits << min(gap, WINDOW) | 1) & _ALL
        self._tracked = min(self._tracked + gap, WINDOW)
        self._settle(acknowledged, gap - 1, now_ns)

    def received_by_tcp(self, now_ns: int) -> None:
        """Record that a message arrived over TCP first, so its datagram is late or lost."""
        self._heard_ns = now_ns
        self._overdue = min(self._overdue + 1, WINDOW + 1)

    def _settle(self, acknowledged: int, missed: int, now_ns: int) -> None:
        """Classify outgoing datagrams as delivered or lost, given a new acknowledgement.

        `missed` counts lost incoming datagrams, each of which may have acknowledged one of ours.
        """
        waiting = self._sent
        while waiting and waiting[0][0] <= acknowledged:
            number, sent_ns = waiting.popleft()
            if number == acknowledged:
                self._arrived.append(True)
            elif missed:
                missed -= 1
            elif waiting and waiting[0][1] - sent_ns > self._round_trip_ns:
                self._arrived.append(False)
        while waiting and now_ns - waiting[0][1] > self._reach_ns:
            waiting.popleft()
            self._arrived.append(False)

    def inbound_percent(self, now_ns: int) -> int | None:
        """Return the loss rate of datagrams from the peer, or None without recent traffic."""
        late = max(0, self._overdue - 1)  # the newest may still arrive
        total = min(self._tracked + late, WINDOW)
        return self._percent((self._bits << late & _ALL).bit_count(), total, now_ns)

    def outbound_percent(self, now_ns: int) -> int | None:
        """Return the loss rate of datagrams to the peer, or None without recent replies."""
        return self._percent(sum(self._arrived), len(self._arrived), now_ns)

    def _percent(self, arrived: int, total: int, now_ns: int) -> int | None:
        if not total or now_ns - self._heard_ns > RECENT_NS:
            return None
        return round(100 * (total - arrived) / total)
