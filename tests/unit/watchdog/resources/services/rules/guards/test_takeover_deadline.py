"""Until when the replica of a pair may take over from a primary that could write alone."""

import pytest

from tests.unit.watchdog.resources.services.rules.guards.support import NOW, election
from watchdog.child.resource_api import PeerFence
from watchdog.resources.services.rules.contact import (
    OPERATOR_WAIT_MS,
    POWER_OFF_MS,
    SLACK_MS,
    PeerContact,
    is_alone,
    latest_takeover_ms,
)

SILENCE_MS, DEADLINE_MS = 2_000, 60_000
PAIR = election(two_node="fence", pair_peer="b", silence_ms=SILENCE_MS)
SEEN = PeerContact(True, NOW, takeover_ms=DEADLINE_MS, peer_takeover_ms=DEADLINE_MS)
FENCING = SEEN._replace(timely_fence=1)


def is_current(contact, after_ms, **changes):
    view, now = PAIR._replace(**changes), NOW + after_ms
    contact = contact.with_deadline(view, now)
    return contact.after(view, now, is_promoted=False, may_retry=True).is_current


def test_a_power_off_must_succeed_by_the_deadline():
    assert is_current(FENCING, DEADLINE_MS, peer_fence=PeerFence(1, "off"))
    assert not is_current(FENCING, DEADLINE_MS + 1, peer_fence=PeerFence(1, "off"))


def test_a_node_that_got_the_vote_in_time_may_promote_after_the_deadline():
    assert is_current(
        FENCING, 2 * DEADLINE_MS, vote_source="fence", vote_since_ms=NOW + DEADLINE_MS
    )


@pytest.mark.parametrize(
    ("contact", "vote_source", "expected"),
    [
        pytest.param(FENCING, "", True, id="a second attempt"),
        pytest.param(FENCING, "fence", True, id="its success"),
        pytest.param(FENCING, "operator", False, id="an operator instead"),
        pytest.param(SEEN, "", False, id="a late first attempt"),
        pytest.param(FENCING._replace(peer_takeover_ms=0), "", False, id="an older primary"),
    ],
)
def test_only_the_retry_of_a_timely_power_off_gets_more_time(contact, vote_source, expected):
    fence = PeerFence(2, "" if vote_source else "off")
    assert is_current(contact, DEADLINE_MS, peer_fence=fence, vote_source=vote_source) == expected


def test_the_deadline_leaves_time_for_a_takeover_by_an_operator():
    contact = SEEN._replace(takeover_ms=latest_takeover_ms(PAIR))
    assert is_current(contact, 2 * SILENCE_MS + SLACK_MS + OPERATOR_WAIT_MS, vote_source="operator")


def test_a_primary_has_served_alone_only_once_a_takeover_would_have_ended():
    takeover_ms = SILENCE_MS + SLACK_MS + POWER_OFF_MS
    assert not is_alone(PAIR, {"b": takeover_ms})
    assert is_alone(PAIR, {"b": takeover_ms + 1})
