"""When Redis is marked as having writes that only a snapshot can save."""

import pytest

from tests.unit.watchdog.resources.services.rules.guards.support import (
    EARLIER,
    MYSQL,
    NOW,
    RECORD,
    REDIS,
    UNREAD,
    G,
    at,
    choice,
    decided,
    live,
    local,
    primary,
    restarted,
)
from tests.unit.watchdog.resources.services.rules.guards.test_local_data import FOLLOWING
from watchdog.resources.services.rules import phases
from watchdog.resources.services.rules.choice import Doubt
from watchdog.resources.services.rules.former_primary import must_stay_stopped
from watchdog.resources.services.rules.payload import DataRank
from watchdog.resources.services.rules.promotion import PromotionState
from watchdog.resources.services.rules.rank import (
    JUST_UNLOGGED,
    LOGGED_AFTER_MS,
    DataFacts,
    LocalData,
    tracked,
)
from watchdog.resources.services.rules.recorder import Claiming, Following, Recorder
from watchdog.resources.services.rules.state import DataStamp

VOLATILE, LOGGED = at(1, is_volatile=True), at(1)


def mark_after(rank, *services):
    data = LocalData(rank)
    for service in services:
        data = tracked(data, DataFacts("a", service, {}, "", RECORD, NOW, is_disabled=False))
    return data.rank.unlogged


@pytest.mark.parametrize(
    ("own", "plan", "sample", "expected"),
    [
        (restarted(), REDIS, VOLATILE, JUST_UNLOGGED),
        (restarted(), REDIS, UNREAD, JUST_UNLOGGED),
        (restarted(unlogged=G), REDIS, VOLATILE, G),
        (restarted(unlogged=G), REDIS, LOGGED, 0),
        (restarted(), MYSQL, UNREAD, 0),
        (primary(), REDIS, VOLATILE, JUST_UNLOGGED),
        (primary(), REDIS, UNREAD, 0),
    ],
)
def test_redis_goes_live_with_the_mark_unless_it_is_known_to_log(own, plan, sample, expected):
    assert mark_after(own.rank, local(plan, phases.Promoted(), sample, epoch=3)) == expected


@pytest.mark.parametrize(
    ("rank", "sample", "expected"),
    [
        (DataRank(), VOLATILE, G - 1),
        (DataRank(), LOGGED, 0),
        (restarted(EARLIER).rank, VOLATILE, G),
        (restarted().rank, VOLATILE, 0),
        (restarted(0).rank, VOLATILE, 0),
    ],
    ids=["lost", "logged", "outdated", "current", "remounted"],
)
def test_a_state_file_behind_the_stamp_does_not_prove_a_clean_stop(rank, sample, expected):
    course = (local(REDIS, sample=x, stamp=DataStamp(5, G)) for x in (UNREAD, sample))
    assert mark_after(rank, *course) == expected


@pytest.mark.parametrize(("phase", "expected"), [(Claiming(3), JUST_UNLOGGED), (Following(), 0)])
def test_the_mark_is_stored_with_the_claim_but_does_not_block_it(phase, expected):
    kept, own = Recorder("db", RECORD, RECORD, phase), choice(restarted(), plan=REDIS)
    state = PromotionState("a", {}, {"db": kept}, {"db": own})
    assert (state.durable_ranks["db"].unlogged, state.ranks["db"].unlogged) == (expected, 0)


def test_a_coordinator_with_older_data_does_not_promise_that_a_snapshot_takes_over():
    both = restarted(EARLIER, unlogged=EARLIER), restarted(state="stopped", unlogged=G)
    own = choice(*both, plan=REDIS, admitted=(), doubt=Doubt.SNAPSHOT)
    text = decided(own).why.text
    assert "b has crashed with `appendonly no`" in text
    assert "has; to accept the data of b," in text


def test_a_clean_stop_clears_the_mark_for_the_next_start():
    course = phases.Promoted(), phases.Stopping("running"), phases.Stopped(), phases.Running()
    assert mark_after(primary().rank, *(local(REDIS, x, VOLATILE, epoch=2) for x in course)) == 0


@pytest.mark.parametrize(
    ("sample", "passed_ms", "expected"),
    [
        (VOLATILE, LOGGED_AFTER_MS - 1, G),
        (VOLATILE, LOGGED_AFTER_MS, G + 1),
        (UNREAD, LOGGED_AFTER_MS, G),
    ],
    ids=["early", "due", "frozen"],
)
def test_the_mark_follows_a_new_generation_once_redis_has_run_with_it(sample, passed_ms, expected):
    data = LocalData(live(unlogged=G).rank, FOLLOWING, NOW)
    for generation, now in ((G, NOW), (G + 1, NOW + 1), (G + 1, NOW + 1 + passed_ms)):
        peers, service = {"b": primary(generation)}, local(REDIS, sample=sample)
        data = tracked(data, DataFacts("a", service, peers, "b", RECORD, now, False))
    assert data.rank.unlogged == expected


def test_a_crashed_primary_stays_stopped_while_its_snapshot_is_in_doubt():
    both = restarted(state="stopped", is_source=True, unlogged=G), restarted()
    assert must_stay_stopped(choice(*both, plan=REDIS, admitted=(), doubt=Doubt.SNAPSHOT))
    assert not must_stay_stopped(choice(*both, plan=REDIS))
