"""In `gateway` mode, the results of probes decide whether a node keeps the deciding vote."""

import pytest

from tests.unit.watchdog.core.support import SOFT_MS, fit_parts, ready
from tests.unit.watchdog.core.two_node.pair import Pair
from watchdog.child.packets import (
    ContenderSeen,
    GatewayAnswered,
    Reannounce,
    RivalSeen,
    VipAnswered,
)
from watchdog.conditions.alarms import AlarmName
from watchdog.core.two_node.gateway import (
    HAS_FIRST_NAME,
    HAS_PASSED,
    GatewayProbes,
)
from watchdog.timing.instant import MS, Instant

RANK_OF_B = 2
RANK_OF_A = RANK_OF_B | HAS_FIRST_NAME


def about_to_take_over() -> Pair:
    """Node b has passed the takeover test, and its vote for itself is not on disk yet."""
    pair = Pair("gateway")
    pair.do("disk b 500ms; isolate a")
    for _ in range(200):
        if pair.node("b").status()["two_node"]["deciding_vote"] == "b":
            return pair
        pair.do("tick 20ms")
    raise AssertionError("b does not pass the takeover test")


def alone() -> tuple[Pair, int]:
    """Node a leads with the support of the gateway only. Return the pair and the epoch."""
    pair = Pair("gateway")
    pair.do("switchover b; settle; tick 1s; switchover a; settle; crash b; tick 2s")
    pair.do("expect-one-coordinator a")
    return pair, pair.node("a").status()["epoch"]


@pytest.mark.parametrize(
    ("sign", "why"),
    [
        (VipAnswered("02:00", has_vips=False), "the VIP answers: 02:00"),
        (ContenderSeen(RANK_OF_A | HAS_PASSED), "a is taking over"),
    ],
)
def test_a_sign_of_another_holder_cancels_a_takeover(sign, why) -> None:
    pair = about_to_take_over()
    assert why in pair.post("b", sign)
    pair.do("expect-deciding; tick 800ms; expect-no-coordinator")


def test_the_return_of_the_peer_cancels_a_takeover() -> None:
    assert "a is back" in about_to_take_over().do("heal; tick 300ms; expect-deciding")


def test_a_rival_frame_is_ignored_while_the_peer_grants_the_lease() -> None:
    pair = Pair("gateway")
    pair.post("a", RivalSeen(pair.node("a").status()["epoch"] + 1, RANK_OF_B))
    pair.do("expect-one-coordinator a; expect-deciding a")
    assert pair.alarms("a") == {}


def test_a_coordinator_yields_only_to_a_frame_with_the_rank_of_its_peer() -> None:
    pair, epoch = alone()
    pair.post("a", RivalSeen(epoch + 1, RANK_OF_A))
    pair.do("expect-deciding a")
    assert AlarmName.SPLIT_BRAIN not in pair.alarms("a")
    pair.post("a", RivalSeen(epoch + 1, RANK_OF_B))
    pair.do("expect-deciding; expect-alarm a SPLIT_BRAIN; tick 100ms; expect-no-coordinator")


def test_the_vips_are_announced_once_for_each_epoch_of_an_older_rival() -> None:
    pair, epoch = alone()
    node = pair.node("a")
    steps = [node.step(node._now, RivalSeen(epoch - age, RANK_OF_B)) for age in (2, 2, 1)]
    announced = [any(isinstance(effect, Reannounce) for effect in step) for step in steps]
    assert announced == [True, False, True]


def test_an_answer_to_an_unknown_probe_does_not_extend_the_lease() -> None:
    pair, _ = alone()
    pair.do("gateway down")
    for _ in range(10):
        pair.post("a", GatewayAnswered(1))
        pair.do("tick 100ms")
    pair.do("expect-deciding; expect-no-coordinator")


def test_an_answer_that_a_later_one_has_overtaken_is_discarded() -> None:
    parts = fit_parts()
    probes = GatewayProbes(parts.ctx, parts.vip_conflicts)
    for ms in (0, 100, 200):
        probes.ask(0, ready(ms))
    assert probes.take_answer(ready(100).boot_ns).at == ready(100)
    probes.ask(0, ready(300))
    assert probes.take_answer(ready(0).boot_ns) is None
    assert (probes.answered, probes.is_waiting) == (ready(100), True)


@pytest.mark.parametrize(("delay_ms", "passed_ms"), [(1, 1400), (SOFT_MS, 2200)])
def test_the_silence_begins_with_the_first_probe_that_is_answered_in_time(
    delay_ms, passed_ms
) -> None:
    pair = Pair("gateway")
    pair.do("gateway down; crash a; tick 2s")
    takeover, start = pair.node("b")._gateway_mode._test, pair.node("b")._now

    def at(ms: float) -> Instant:
        return Instant(start.boot_ns + round(ms * MS), start.raw_ns + round(ms * MS))

    sent_ms = (0, 800, 1400, 2200)
    passed = (ms for ms in sent_ms if takeover.gateway_answered(at(ms), at(max(ms, delay_ms))))
    assert next(passed) == passed_ms


def test_the_results_of_probes_are_ignored_in_another_mode() -> None:
    assert "TAKEOVER_BLOCKED" not in Pair("manual").post("a", VipAnswered("02:00", has_vips=True))


def test_leaving_the_mode_clears_the_gateway_alarm() -> None:
    pair = Pair("gateway")
    pair.do("gateway down; tick 5s; expect-alarm b GATEWAY_SILENT; two-node off; tick 1s")
    assert AlarmName.GATEWAY_SILENT not in {**pair.alarms("a"), **pair.alarms("b")}
    pair.do("expect-one-coordinator a")


def test_a_standby_raises_an_alarm_while_the_vip_does_not_answer_it() -> None:
    pair = Pair("gateway")
    pair.story.world.layer2.is_split = True
    pair.do("tick 6s")
    assert pair.alarms("b") == {}
    pair.do("tick 9s")
    assert pair.alarms("b")[AlarmName.VIP_UNSEEN].startswith("a ")
    pair.do("join-layer2; tick 3s")
    assert pair.alarms("b") == {}
