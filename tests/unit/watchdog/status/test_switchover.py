"""Where a switchover goes, and when it is refused."""

import pytest

from watchdog.status.parse import normalize
from watchdog.status.switchover import SwitchoverError, choose


def led_by_a(**codes):
    """The ranking is c, b. Like PostgreSQL standbys, neither is eligible while a leads."""
    problems = [
        {"node": name, "code": code, "text": code, "remedy": "fix it", "blocks_switchover": True}
        for name, code in codes.items()
    ]
    return {
        "coordinator": "a",
        "quorum": {"ok": True},
        "nodes": [{"name": name, "role": "member"} for name in "abc"],
        "failover": {"successors": ["c", "b"], "problems": problems},
    }


@pytest.mark.parametrize(
    ("codes", "wanted", "force", "target"),
    [
        ({}, None, False, "c"),
        ({}, "b", False, "b"),
        ({"c": "drill_failed"}, None, False, "b"),
        ({"c": "drill_failed"}, None, True, "b"),
        ({"c": "drill_failed"}, "c", True, "c"),
        ({"c": "starting"}, "c", False, "c"),
    ],
)
def test_the_best_working_node_is_chosen(codes, wanted, force, target) -> None:
    assert choose(normalize(led_by_a(**codes)), wanted, ["b", "c"], force=force) == target


@pytest.mark.parametrize(
    ("able", "force", "remedy"),
    [(["c"], False, "fix it; --force switches over anyway"), ([], True, "fix it")],
)
def test_force_is_offered_only_where_it_would_work(able, force, remedy) -> None:
    with pytest.raises(SwitchoverError) as refused:
        choose(normalize(led_by_a(c="check_failed")), "c", able, force=force)
    assert refused.value.args == ("check_failed", remedy)


def test_a_current_replica_is_preferred_to_one_that_lags() -> None:
    database, service = led_by_a(), led_by_a()
    database["nodes"][2]["postgresql"] = {"lag_bytes": 50_000_000}
    service["services"] = {"list": [{"nodes": {"c": {"lag_s": 5}}}]}
    delayed, paused = led_by_a(), led_by_a(c="postgresql_replay_paused")
    delayed["nodes"][2]["postgresql"] = {"role": "delayed standby"}
    paused["failover"]["problems"][0]["blocks_switchover"] = False
    for body in (database, service, delayed, paused):
        assert choose(normalize(body), None, ["b", "c"], force=False) == "b"


def test_force_is_not_offered_against_the_verdict_of_a_quorum() -> None:
    with pytest.raises(SwitchoverError) as refused:
        choose(normalize(led_by_a(c="called_dead")), "c", ["b", "c"], force=False)
    assert refused.value.args[1] == "fix it"


@pytest.mark.parametrize("code", ["postgresql_not_streaming", "postgresql_standby_incomplete"])
def test_a_stop_is_advised_instead_of_force_if_the_standby_gets_no_wal(code) -> None:
    with pytest.raises(SwitchoverError, match="stop quorumdog on a") as refused:
        choose(normalize(led_by_a(c=code)), "c", ["c"], force=False)
    assert "--force" not in refused.value.args[1]
