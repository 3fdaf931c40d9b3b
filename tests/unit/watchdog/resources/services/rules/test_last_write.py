"""When the files of a crashed Redis primary close its record."""

import pytest

from watchdog.plan.services import ServicePlan
from watchdog.resources.services.rules import last_write, phases
from watchdog.resources.services.rules.payload import DataRank, ServiceRecord
from watchdog.resources.services.rules.recorder import Recorder
from watchdog.resources.services.rules.state import DataStamp, ServiceState, StampCover

PLAN = ServicePlan("db", "builtin:redis", "builtin", "redis", where="promoted")
RECORD = ServiceRecord(7, 3, 7, "a", ("b",))
COVER = StampCover(last_write.digest(RECORD), since_ms=100, until_ms=200)


def is_closed(modified_ms=150, record=RECORD, phase=phases.Stopped, servers=3, **rank):
    stamp = DataStamp(5, 7, is_source=True, cover=COVER, modified_ms=modified_ms)
    service = ServiceState(PLAN, phase=phase(), stamp=stamp)
    kept, own = Recorder("db", record, record), DataRank(**{"stamp": 5} | rank)
    return last_write.closed(kept, service, own, servers).is_closed


def test_only_a_last_write_within_the_cover_closes_the_record():
    assert [x for x in (0, 99, 100, 200, 201) if is_closed(x)] == [100, 200]


@pytest.mark.parametrize("change", [{"replicas": ("b", "c")}, {"generation": 8}, {"primary": "c"}])
def test_the_cover_applies_to_no_other_record(change):
    assert is_closed(record=RECORD._replace(serial=4, stamp=5))
    assert not is_closed(record=RECORD._replace(**change))


@pytest.mark.parametrize("expected", [0, 6])
def test_a_stamp_that_may_be_from_a_backup_proves_nothing(expected):
    assert not is_closed(stamp=expected)


def test_a_server_that_may_be_running_may_still_write():
    assert not is_closed(phase=phases.Unprobed)


def test_a_snapshot_proves_nothing_about_a_third_server():
    assert is_closed(unlogged=7, servers=2)
    assert not is_closed(unlogged=7, servers=3)


def test_the_cover_ends_8_seconds_after_the_slowest_listed_replica():
    record = RECORD._replace(replicas=("b", "c"))
    assert last_write.covered_until_ms(record, {"b": 30, "c": 20, "d": 10}) == 8_020
    assert last_write.covered_until_ms(record, {"b": 30}) is None
    assert last_write.covered_until_ms(RECORD._replace(replicas=()), {}) is None
