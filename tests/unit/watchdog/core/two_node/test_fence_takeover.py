"""When a node in `fence` mode asks the fence device, and which reports it believes."""

from dataclasses import replace

from tests.unit.watchdog.core.rig import Rig
from tests.unit.watchdog.core.support import record, settings
from tests.unit.watchdog.core.two_node.pair import Pair
from watchdog.child.packets import Off
from watchdog.core.events import PeerFenceReported


def test_a_node_does_not_ask_the_fence_device_until_its_own_workloads_have_stopped() -> None:
    given = settings(names="ab", two_node="fence")
    rig = Rig(given, replace(record(), two_node="fence"), off_clean=False)
    rig.cut.add("b")
    rig.advance(7000)
    assert "until it has stopped its own workloads" in rig.node.status()["takeover_waiting"]
    assert not rig.node.cluster_view().peer_fence.action
    rig.step(Off(0))
    assert rig.node.cluster_view().peer_fence.action == "status"


def test_a_late_report_about_a_confirmed_power_off_does_not_make_the_node_ineligible() -> None:
    pair = Pair("fence")
    pair.do("crash a; tick 9s; expect-one-coordinator b")
    no = pair.node("b").cluster_view().peer_fence.no
    pair.do("start a; tick 3s; switchover a; tick 1s; expect-one-coordinator a")
    pair.post("b", PeerFenceReported(no, "", busy_until_ms=2**40))
    assert pair.node("b").status()["unfit"] == ""
    pair.post("b", PeerFenceReported(no + 1, "", busy_until_ms=2**40))
    assert "may still take effect" in pair.node("b").status()["unfit"]
