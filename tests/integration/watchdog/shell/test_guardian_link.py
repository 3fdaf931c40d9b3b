"""The socketpair to the guardian: a stopped guardian must not stop the node process."""

import asyncio
import socket
from collections.abc import Awaitable, Callable

from tests.integration.watchdog.shell.support import wait_for_event
from watchdog.child import packets
from watchdog.child.packets import Off, Welcome
from watchdog.core.events import Event, GuardianLost
from watchdog.shell.election_loop import QUEUE_MAX, GuardianLink
from watchdog.shell.inbox import Inbox
from watchdog.timing.instant import Instant

S = Instant(1, 2)


class GuardianLinkRig:
    """A link with its inbox. The test has the guardian's end."""

    def __init__(self) -> None:
        self.ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self.inbox = Inbox()
        self.link = GuardianLink(theirs, self.inbox)
        self._theirs = theirs

    def fill(self) -> int:
        """Send Extends until socket and queue are full. Returns how many."""
        count = 0
        while not self.link.dropped:
            count += 1
            self.link.send(packets.Extend(count, 1, 1, 1, S))
        return count

    async def read_all(self) -> list[packets.ToGuardian]:
        """All packets that the guardian has not read yet."""
        self.ours.setblocking(False)
        found = []
        for _ in range(10_000):
            try:
                found.append(packets.unpack_to_guardian(self.ours.recv(2048)))
            except BlockingIOError:
                if not self.link.waiting:
                    break
                await asyncio.sleep(0.001)
        return found

    async def next_event(self) -> Event | None:
        """The next event in the inbox."""
        await wait_for_event(self.inbox, 5)
        return self.inbox.take()

    def close(self) -> None:
        """Close both ends."""
        self.link.stop()
        self.ours.close()
        self._theirs.close()


def play(story: Callable[[GuardianLinkRig], Awaitable[None]]) -> None:
    """Run `story` with an open link."""

    async def run() -> None:
        rig = GuardianLinkRig()
        rig.link.open()
        try:
            async with asyncio.timeout(20):
                await story(rig)
        finally:
            rig.close()

    asyncio.run(run())


def test_bulk_work_is_sent_only_when_the_guardian_has_read_everything() -> None:
    """So a packet of the lease waits behind one batch at most."""

    async def story(rig: GuardianLinkRig) -> None:
        batch = packets.TickleConnections(bytes(36))
        assert [rig.link.send_if_idle(batch) for _ in range(2)] == [True, False]
        assert await rig.read_all() == [batch]
        assert rig.link.send_if_idle(batch)

    play(story)


def test_packets_arrive_whole_and_in_order() -> None:
    """In both directions."""

    async def story(rig: GuardianLinkRig) -> None:
        rig.link.send(packets.NodeUp(b"i" * 16))
        rig.link.send(packets.OpenRound(1, 2))
        assert await rig.read_all() == [packets.NodeUp(b"i" * 16), packets.OpenRound(1, 2)]
        for packet in (packets.Welcome(5, off_clean=True), packets.Off(3)):
            rig.ours.send(packets.pack(packet))
        assert await rig.next_event() == Welcome(5, off_clean=True)
        assert await rig.next_event() == Off(3)

    play(story)


def test_the_guardians_exit_is_reported_once() -> None:
    """Later packets are dropped, because the process is about to exit."""

    async def story(rig: GuardianLinkRig) -> None:
        rig.ours.close()
        rig.link.send(packets.CheckReady(1))
        assert await rig.next_event() == GuardianLost()
        rig.link.send(packets.CheckReady(2))
        await wait_for_event(rig.inbox, 0.05)
        assert rig.inbox.take() is None

    play(story)


def test_full_socket_keeps_packets_in_order_for_later() -> None:
    """A guardian that was stopped for a moment gets all packets that fit the queue."""

    async def story(rig: GuardianLinkRig) -> None:
        count = 0
        while not rig.link.waiting:
            count += 1
            rig.link.send(packets.Extend(count, 1, 1, 1, S))
        rig.link.send(packets.Deescalate(count + 1, "x"))
        got = await rig.read_all()
        numbers = [p.n for p in got if isinstance(p, packets.Extend | packets.Deescalate)]
        assert numbers == list(range(1, count + 2))

    play(story)


def test_a_stalled_guardian_loses_the_oldest_renewals_but_no_command() -> None:
    """On resuming it must de-escalate, and stale packets must not extend its lease."""

    async def story(rig: GuardianLinkRig) -> None:
        sent = rig.fill()
        rig.link.send(packets.Deescalate(sent + 1, "lease"))
        got = await rig.read_all()
        assert got[-1] == packets.Deescalate(sent + 1, "lease")
        assert len(got) == sent - rig.link.dropped + 1

    play(story)


def test_a_queue_full_of_commands_still_accepts_a_deescalate() -> None:
    """The limit always holds, and the newest Deescalate is always in the queue."""

    async def story(rig: GuardianLinkRig) -> None:
        rig.fill()
        for number in range(3 * QUEUE_MAX):
            rig.link.send(packets.Deescalate(1000 + number, "x"))
        rig.link.send(packets.CheckReady(1))
        assert rig.link.waiting == QUEUE_MAX
        assert (await rig.read_all())[-1] == packets.Deescalate(1000 + 3 * QUEUE_MAX - 1, "x")

    play(story)


def test_a_queued_readiness_check_is_not_duplicated() -> None:
    """A standby repeats it while its guardian is stopped. Other packets must find room."""

    async def story(rig: GuardianLinkRig) -> None:
        for _ in range(10_000):
            rig.link.send(packets.CheckReady(0))
        assert rig.link.waiting == 1
        assert not rig.link.dropped
        rig.link.send(packets.OpenRound(1, 2))
        assert (await rig.read_all())[-1] == packets.OpenRound(1, 2)

    play(story)
