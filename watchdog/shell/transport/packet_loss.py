"""How many datagrams are lost between this node and one peer, in each direction. Pure.

It needs no packets of its own. Datagrams are numbered, and each one acknowledges the newest that
its sender has received. A number of the peer that never came was lost. One of ours was lost if a
later one was acknowledged instead. If both were sent within one round trip, this proves nothing,
because one answer may be for both.
"""

from collections import deque
from typing import Final

from watchdog.timing.instant import SECOND

WINDOW: Final = 64
"""The loss is computed from so many of the last datagrams."""
RECENT_NS: Final = 5 * SECOND
"""After so long without a message, no loss is reported: standbys rarely send datagrams."""
_ALL: Final = (1 << WINDOW) - 1


class PacketLoss:
    """Datagrams between this process and one process of a peer. Times are BOOTTIME in ns."""

    __slots__ = (
        "_arrived",
        "_bits",
        "_heard_ns",
        "_newest",
        "_of",
        "_overdue",
        "_reach_ns",
        "_round_trip_ns",
        "_sent",
    )

    def __init__(self, round_trip_ns: int, reach_ns: int) -> None:
        """Datagrams that are not acknowledged within `reach_ns` count as lost."""
        self._round_trip_ns = round_trip_ns
        self._reach_ns = reach_ns
        self._newest = 0
        self._bits = 0
        """One bit for each of the peer's last `_of` numbers: 1 if it came."""
        self._of = 0
        self._overdue = 0
        """Messages since the last datagram that have come only by TCP."""
        self._heard_ns = -RECENT_NS
        self._sent: deque[tuple[int, int]] = deque(maxlen=WINDOW)
        """Number and time of each datagram of ours that is not acknowledged."""
        self._arrived: deque[bool] = deque(maxlen=WINDOW)

    def sent(self, number: int, now_ns: int) -> None:
        """A datagram of ours is sent."""
        self._sent.append((number, now_ns))

    def came(self, number: int, acknowledged: int, now_ns: int) -> None:
        """A datagram of the peer has come."""
        self._heard_ns, self._overdue = now_ns, 0
        gap = number - self._newest if self._of else 1
        if gap <= 0:  # a later one came first
            self._bits |= 1 << -gap if -gap < self._of else 0
            return
        self._newest = number
        self._bits = (self._bits << min(gap, WINDOW) | 1) & _ALL
        self._of = min(self._of + gap, WINDOW)
        self._settle(acknowledged, gap - 1, now_ns)

    def came_by_tcp(self, now_ns: int) -> None:
        """The TCP copy of a message came first. Its datagram is late or lost."""
        self._heard_ns = now_ns
        self._overdue = min(self._overdue + 1, WINDOW + 1)

    def _settle(self, acknowledged: int, missed: int, now_ns: int) -> None:
        """Decide which of ours have arrived. `missed`: lost answers, which may have named some."""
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

    def into_percent(self, now_ns: int) -> int | None:
        """Loss of the peer's datagrams to this node; None if there were none lately."""
        late = max(0, self._overdue - 1)  # the newest may still arrive
        of = min(self._of + late, WINDOW)
        return self._percent((self._bits << late & _ALL).bit_count(), of, now_ns)

    def out_percent(self, now_ns: int) -> int | None:
        """Loss of this node's datagrams to the peer; None if there were no answers lately."""
        return self._percent(sum(self._arrived), len(self._arrived), now_ns)

    def _percent(self, arrived: int, of: int, now_ns: int) -> int | None:
        if not of or now_ns - self._heard_ns > RECENT_NS:
            return None
        return round(100 * (of - arrived) / of)
