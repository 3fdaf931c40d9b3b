"""What the guardian accepts on the feed of a child."""

import os

import pytest

from watchdog.guardian.loop import EventLoop
from watchdog.guardian.programs.children import NODE, PlanFeeds
from watchdog.plan.feed import PACKET, RELOAD, TAKEN


@pytest.mark.parametrize(
    ("name", "data", "heard"),
    [
        (NODE, PACKET.pack(RELOAD, 1000), [(RELOAD, 1000)]),
        ("web", PACKET.pack(TAKEN, 3), [{"web": 3}]),
        ("web", PACKET.pack(RELOAD, 0), []),
        (NODE, b"garbage", []),
    ],
)
def test_only_the_node_process_may_request_a_reload(
    name: str, data: bytes, heard: list[object]
) -> None:
    """Any other packet than the expected ones closes the feed."""
    loop, found = EventLoop(), []
    feeds = PlanFeeds(loop, is_used=True)
    feeds.on_taken = lambda: found.append(dict(feeds.taken))
    feeds.on_request = lambda *request: found.append(request)
    with feeds.opened(name) as end:
        os.write(end, data)
        loop.turn(None, lambda: None)
    assert found == heard
    assert (name in feeds.ends) == bool(heard)
    feeds.close(name)
