"""`status` explains why the configured two-node mode is not in effect."""

import pytest

from tests.unit.watchdog.core.rig import Rig, alarms
from tests.unit.watchdog.core.support import hello, members, settings
from tests.unit.watchdog.core.two_node.pair import Pair
from watchdog.core.two_node.report import MISMATCH


@pytest.mark.parametrize(
    ("table", "advice"),
    [
        ("cluster", "b runs a release without two_node. Upgrade it"),
        ("cluster.options", 'two_node is "manual" here, but "off" on b'),
    ],
)
def test_an_older_peer_is_distinguished_from_one_with_another_file(table, advice) -> None:
    rig = Rig(settings(names="ab", two_node="manual"))
    rig.hear("b", hello("b", config_digests=((table, bytes(8)),)))
    assert advice in alarms(rig)[MISMATCH]


@pytest.mark.parametrize(
    ("listed", "reason"),
    [
        (members("abc"), "it needs exactly two voters, and the cluster has 3"),
        (members("ab", a={"weight": 2}), "one vote outweighs the other"),
        (members("ab", b={"witness": True}), "it needs two members that can lead"),
    ],
)
def test_the_status_explains_why_the_members_are_not_a_pair(listed, reason) -> None:
    status = Rig(settings(members=listed, two_node="manual")).node.status()["two_node"]
    assert status["mode"] == "off"
    assert status["reason"].startswith(reason)


def test_a_new_mode_is_reported_as_pending_while_the_peer_is_absent() -> None:
    pair = Pair("manual")
    pair.do("crash b; tick 1s; two-node off a; tick 100ms; expect-one-coordinator a")
    status = pair.node("a").status()["two_node"]
    assert (status["configured"], status["mode"]) == ("off", "manual")
    assert status["reason"] == "the configured mode takes effect when b is back and agrees"
