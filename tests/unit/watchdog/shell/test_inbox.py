"""The inbox keeps the order, loses no local event, and limits the messages of each peer."""

import asyncio

import pytest

from watchdog.core.events import LinkOpened, MessageReceived, Ticked
from watchdog.core.messages import StateRequest
from watchdog.shell.inbox import Inbox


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


def test_the_listener_is_called_once_for_the_events_of_one_iteration() -> None:
    """A missed event would cost a whole beacon interval."""

    async def story() -> None:
        inbox, calls = Inbox(), []
        inbox.listen(lambda: calls.append((inbox.take(), inbox.take())))
        for _ in range(2):
            inbox.put_local(Ticked())
            inbox.put_peer(message("beta"))
            assert not calls
            await asyncio.sleep(0)
            await asyncio.sleep(0)
            assert calls == [(Ticked(), message("beta"))]
            calls.clear()

    asyncio.run(story())


def test_fill_calls_the_listener_synchronously_and_only_for_new_events() -> None:
    async def story() -> None:
        inbox, calls = Inbox(), []
        inbox.listen(lambda: calls.append(inbox.take()))
        inbox.fill(lambda: None)
        inbox.fill(lambda: inbox.put_local(Ticked()))
        assert calls == [Ticked()]
        await asyncio.sleep(0)
        assert calls == [Ticked()]

    asyncio.run(story())


def test_an_event_is_not_lost_if_reading_fails_after_it() -> None:
    inbox, calls = Inbox(), []
    inbox.listen(lambda: calls.append(inbox.take()))

    def read() -> None:
        inbox.put_local(Ticked())
        raise ConnectionResetError

    with pytest.raises(ConnectionResetError):
        inbox.fill(read)
    assert calls == [Ticked()]


def test_the_events_of_a_replaced_machine_are_dropped() -> None:
    """They would count for the new machine of its name."""
    inbox, said = Inbox(per_peer_max=1), MessageReceived("beta", b"i" * 16, StateRequest(1, 1))
    inbox.put_local(LinkOpened("beta"))
    inbox.put_peer(said)
    inbox.put_local(LinkOpened("gamma"))
    inbox.forget("beta")
    assert (inbox.take(), inbox.take()) == (LinkOpened("gamma"), None)
    assert inbox.put_peer(said)
