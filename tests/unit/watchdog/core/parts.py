"""Puts the components of node a into a situation, for tests that call one rule directly.

Times are milliseconds after READY.
"""

from tests.unit.watchdog.core.support import hello, inc_of, ready, save_all, tenure
from watchdog.core.messages import Grant


def ns(ms):
    return ready(ms).boot_ns


def taken(parts, kind):
    """Drain the effects, and return those of one kind."""
    return [effect for effect in parts.out.drain() if isinstance(effect, kind)]


def hear(parts, ms=0, peer="b", **fields):
    parts.roster.hello_received(peer, hello(peer, **fields), ready(ms))


def follow(parts, ms=0, peer="b"):
    parts.voter.give(tenure(peer), 1, ready(ms))


def lead(parts, ms=0):
    """Win an election, and send a heartbeat that nobody has acknowledged yet."""
    parts.candidacy.stand(ready(ms))
    save_all(parts, ready(ms))
    parts.win(ready(ms))
    parts.leadership.round_opened(parts.leadership.tenure.no, 1, ready(ms))
    parts.out.drain()
    return parts.leadership


def acknowledge(leadership, peers="b"):
    number, sent = leadership.lease.newest.round, leadership.lease.newest.s
    for peer in peers:
        grant = Grant(leadership.term, leadership.tenure, number, sent, inc_of(peer), is_vote=False)
        leadership.granted(peer, grant, sent)
