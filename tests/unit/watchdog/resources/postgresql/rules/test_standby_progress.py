"""The lag and the stalls by which a standby leaves a read pool."""

from watchdog.resources.postgresql.rules.stats import StandbyProgress


def sample(replayed, backlog=0, behind=0):
    return {"replay_lsn": f"0/{replayed:X}", "replay_behind_bytes": backlog, "behind_bytes": behind}


def test_the_lag_counts_from_the_highest_known_position():
    found = [StandbyProgress().update(sample(100, 20, 3), end, 0) for end in (None, 50, 200)]
    assert [one["replay_lag_bytes"] for one in found] == [None, 23, 100]


def test_a_receiver_stalls_only_while_wal_is_outstanding_and_none_arrives():
    progress = StandbyProgress()
    steps = [(0, 10, 10), (60, 10, 20), (64, 10, 30), (65, 10, 30), (66, 11, 30)]
    found = [progress.update(sample(at), end, s * 1000)["receive_stalled"] for s, at, end in steps]
    assert found == [False, False, False, True, False]


def test_replay_may_wait_for_a_query_as_long_as_postgresql_allows_by_default():
    progress = StandbyProgress()
    found = [progress.update(sample(10, 5), 15, s * 1000)["replay_stalled"] for s in (0, 30, 35)]
    assert found == [False, False, True]
