"""The inbox keeps the order, loses no local event, and limits the messages of each peer."""

import asyncio
import selectors
from collections.abc import Callable, Coroutine

from watchdog.core.events import LinkOpened, MessageReceived, Ticked
from watchdog.core.messages import StateRequest
from watchdog.shell.inbox import Inbox


class Skipping(selectors.DefaultSelector):
    """Moves the clock of its loop forward by each timeout, instead of waiting."""

    now_s = 0.0

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        """Returns what is ready. Fails if a real loop would sleep for ever."""
        assert timeout is not None, "no event and no timer is left to wake the loop"
        self.now_s += timeout
        return super().select(0)


def seconds_of(story: Callable[[], Coroutine[None, None, None]]) -> float:
    """Run the story, and return how long it took by the simulated clock.

    So the result does not depend on the load of this machine, and an hour takes no time.
    """
    selector = Skipping()

    def loop() -> asyncio.SelectorEventLoop:
        made = asyncio.SelectorEventLoop(selector)
        made.time = lambda: selector.now_s
        return made

    with asyncio.Runner(loop_factory=loop) as runner:
        runner.run(story())
        return selector.now_s


def message(peer: str, rid: int = 0) -> MessageReceived:
    """A small message of `peer`."""
    return MessageReceived(peer, b"i" * 16, StateRequest(rid, 0))


def test_events_leave_in_the_order_of_their_arrival() -> None:
    """LinkOpened must come before the first message of its connection."""
    inbox = Inbox()
    inbox.put_local(LinkOpened("beta"))
    inbox.put_peer(message("beta"))
    inbox.put_local(Ticked())
    assert [inbox.take() for _ in range(4)] == [LinkOpened("beta"), message("beta"), Ticked(), None]


def test_flooding_peer_loses_its_own_messages_only() -> None:
    """Messages of other peers and local events must not be lost."""
    inbox = Inbox(per_peer_max=2)
    assert [inbox.put_peer(message("beta", rid)) for rid in range(4)] == [True, True, False, False]
    assert inbox.put_peer(message("gamma"))
    inbox.put_local(Ticked())
    assert inbox.dropped == {"beta": 2}
    taken = [inbox.take() for _ in range(4)]
    assert taken == [message("beta", 0), message("beta", 1), message("gamma"), Ticked()]


def test_taking_a_message_makes_room_for_the_next() -> None:
    """The limit is for waiting messages, not for all that ever came."""
    inbox = Inbox(per_peer_max=1)
    for rid in range(3):
        assert inbox.put_peer(message("beta", rid))
        assert inbox.take() == message("beta", rid)
    assert not inbox.dropped


def test_sleeper_wakes_for_an_event() -> None:
    """The daemon's loop sleeps here. A missed event would cost a whole beacon interval."""

    async def story() -> None:
        inbox = Inbox()
        asyncio.get_running_loop().call_soon(inbox.put_local, Ticked())
        await inbox.wait(3600)
        assert inbox.take() == Ticked()

    assert seconds_of(story) == 0


def test_wait_ends_at_the_timeout_and_does_not_sleep_if_an_event_is_queued() -> None:
    """One case without an event, and one with an event before the sleep."""

    async def story() -> None:
        inbox = Inbox()
        await inbox.wait(2)
        assert inbox.take() is None
        inbox.put_local(Ticked())
        await inbox.wait(3600)

    assert seconds_of(story) == 2


def test_a_deadline_that_stayed_keeps_its_timer() -> None:
    """Most events on a coordinator do not change its deadline."""

    async def story() -> None:
        inbox = Inbox()
        asyncio.get_running_loop().call_soon(inbox.put_local, Ticked())
        await inbox.wait(2, until_ns=7)
        assert inbox.take() == Ticked()
        await inbox.wait(3600, until_ns=7)
        assert inbox.take() is None

    assert seconds_of(story) == 2


def test_an_earlier_deadline_takes_the_place_of_a_later_one() -> None:
    """Otherwise a leader could send its beacon an hour late."""

    async def story() -> None:
        inbox = Inbox()
        asyncio.get_running_loop().call_soon(inbox.put_local, Ticked())
        await inbox.wait(3600, until_ns=7)
        inbox.take()
        await inbox.wait(2, until_ns=6)

    assert seconds_of(story) == 2


def test_a_timer_that_fired_between_two_waits_is_set_again() -> None:
    """The timer may fire while events are handled, before the deadline has passed."""

    async def story() -> None:
        inbox = Inbox()
        asyncio.get_running_loop().call_soon(inbox.put_local, Ticked())
        await inbox.wait(1, until_ns=7)
        await asyncio.sleep(2)
        inbox.take()
        await inbox.wait(3, until_ns=7)

    assert seconds_of(story) == 5


def test_the_events_of_a_replaced_machine_are_dropped() -> None:
    """They would count for the new machine of its name."""
    inbox, said = Inbox(per_peer_max=1), MessageReceived("beta", b"i" * 16, StateRequest(1, 1))
    inbox.put_local(LinkOpened("beta"))
    inbox.put_peer(said)
    inbox.put_local(LinkOpened("gamma"))
    inbox.forget("beta")
    assert (inbox.take(), inbox.take()) == (LinkOpened("gamma"), None)
    assert inbox.put_peer(said)
