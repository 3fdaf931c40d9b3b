"""Only a lasting failure counts, and every VIP gets its turn."""

import pytest

from watchdog.core.readiness.probes import ProbeKey
from watchdog.shell.probes.results import IN_TURN, ProbeHistory

KEY = ProbeKey(0, "address")
SIGNS = {"+": "ok", "-": "silent", "?": "changing"}


@pytest.mark.parametrize(
    ("step_s", "outcomes", "shown"),
    [
        (1, "+-+-+", "+?+?+"),
        (1, "------+++", "????--??+"),
        (1, "---+---", "???????"),
        (60, "---", "??-"),
    ],
)
def test_a_failure_needs_both_attempts_and_time(step_s, outcomes, shown) -> None:
    history = ProbeHistory({0: "eth0"})
    for number, (outcome, wanted) in enumerate(zip(outcomes, shown, strict=True)):
        history.record({KEY: SIGNS[outcome]}, number * step_s)
        assert history.results == {KEY: SIGNS[wanted]}


def test_each_round_probes_every_interface_and_suspect_and_rotates_the_other_vips() -> None:
    history = ProbeHistory(dict.fromkeys(range(255), "eth0") | {255: "eth1"})
    rounds = [history.select({77}) for _ in range(128)]
    assert all(len(vips) == IN_TURN and {77, 255} < set(vips) for vips in rounds)
    assert set().union(*rounds) == set(range(256))


def test_a_repair_clears_the_other_vips_of_that_interface_at_once() -> None:
    history = ProbeHistory({0: "eth0", 1: "eth0", 2: "eth1"})
    for now_s in (0, 2, 4):
        history.record({ProbeKey(vip, "address"): "silent" for vip in range(3)}, now_s)
    history.record({KEY: "ok"}, 5)
    assert history.results == {KEY: "changing", ProbeKey(2, "address"): "silent"}


def test_a_vip_is_queued_until_its_first_result() -> None:
    history = ProbeHistory({0: "eth0", 1: "eth0"})
    history.record({KEY: "ok"}, 0)
    assert history.queued == {1}
