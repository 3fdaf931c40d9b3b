"""How a node sends messages."""

from tests.unit.watchdog.core.support import READY, beacon, fit_parts
from watchdog.core.effects import Send
from watchdog.core.messages import Release, Tenure


def test_a_broadcast_goes_to_every_other_member() -> None:
    """A BEACON also takes the place of a HELLO."""
    parts = fit_parts()
    parts.ctx.broadcast(beacon("a"), READY)
    assert [e.peer for e in parts.out.drain() if isinstance(e, Send)] == ["b", "c"]
    assert {peer.sent_ns for peer in parts.roster.peers.values()} == {READY.boot_ns}


def test_other_messages_do_not_replace_a_hello() -> None:
    """Only BEACON and GRANT do."""
    parts = fit_parts()
    parts.ctx.send("b", Release(Tenure("a", b"", 1), 1, None, gone=False), READY)
    assert parts.roster.peers["b"].sent_ns == 0


def test_nothing_is_sent_to_a_node_that_is_no_longer_a_member() -> None:
    parts = fit_parts()
    membership = parts.roster.membership
    parts.roster.use(membership._replace(number=1, entries=membership.entries[:2]))
    parts.ctx.send("c", beacon("a"), READY)
    assert parts.out.drain() == ()
