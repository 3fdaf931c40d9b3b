"""Each condition under which the primary `a` may write without its replica `b`, one at a time."""

import pytest

from tests.unit.watchdog.resources.services.rules.guards.support import (
    G,
    choice,
    election,
    live,
    peer,
    primary,
)
from tests.unit.watchdog.resources.services.rules.test_drbd import plan
from watchdog.resources.services.rules.exclusion import is_binding, unheard_witness
from watchdog.resources.services.rules.payload import RunnerPeer, ServiceRecord, ServicesPayload
from watchdog.resources.services.rules.recorder import Recorder, cover_ms

LISTING = ServiceRecord(G - 1, 1, G - 1, "a", ("b",))
ALONE = ServiceRecord(G, 2, G, "a", is_alone=True)
TAKEOVER_MS = 60_000


def may_write(
    record=ALONE, *, generation=G, is_excluding=True, is_obeyed=True, away_ms=0, **changes
):
    """The witness has stored `record`. With `away_ms=None`, the replica is reachable."""
    instances = (primary(generation), live()) if away_ms is None else (primary(generation),)
    found = choice(*instances, absent={} if away_ms is None else {"b": away_ms})
    found = found._replace(data=found.data._replace(is_excluding=is_excluding))
    view = election(peer("c", record=record), epoch=2)._replace(**changes)
    return is_binding(found, Recorder("db", record, record), view, TAKEOVER_MS, is_obeyed=is_obeyed)


@pytest.mark.parametrize(
    "doubt",
    [
        pytest.param({"is_excluding": False}, id="it has not asked"),
        pytest.param({"epoch": 0}, id="it has no lease"),
        pytest.param({"record": LISTING._replace(generation=G)}, id="the replica is listed"),
        pytest.param(
            {"record": ALONE._replace(primary="b")}, id="the record is of another primary"
        ),
        pytest.param({"generation": G + 1}, id="the record is of an earlier exclusion"),
        pytest.param(
            {"peers": (peer("b", record=ALONE._replace(serial=3)), peer("c", record=ALONE))},
            id="a peer has a newer record",
        ),
    ],
)
def test_a_stored_record_permits_writes_only_if_it_is_the_current_exclusion(doubt):
    assert may_write()
    assert not may_write(**doubt)


def test_a_replica_that_may_not_ask_the_witness_must_have_been_away_too_long_to_take_over():
    limit_ms = cover_ms() + TAKEOVER_MS
    assert not may_write(is_obeyed=False, away_ms=limit_ms)
    assert may_write(is_obeyed=False, away_ms=limit_ms + 1)


@pytest.mark.parametrize("known", [{"peer_exited": True}, {"declared_off": ("b",)}])
def test_the_peer_of_a_pair_must_see_the_record_if_it_is_back_from_being_off(known):
    def returned(record):
        return may_write(pair_peer="b", peers=(peer("b", live(), record),), away_ms=None, **known)

    assert not returned(LISTING)
    assert returned(ALONE)


def test_a_witness_that_reports_another_coordinator_is_awaited_only_if_the_quorum_needs_it():
    def awaited(*peers):
        return unheard_witness(choice(live(), plan=plan()), election(*peers, epoch=3))

    b, c = (RunnerPeer(x, ServicesPayload(sees=""), is_witness=True) for x in "bc")
    assert awaited(c) == awaited(RunnerPeer("b", None), c) == "c"
    assert awaited(c, b) == awaited(b, c) == "b"
    assert not awaited(peer("b", live()), c)
