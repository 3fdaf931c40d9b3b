"""The gate's tables beside other rules, after changes by other programs, and on new interfaces."""

import re
import time
from collections.abc import Iterator

import pytest

from tests.support import REPOSITORY
from tests.system.guardian.bench import in_namespace, ip, wait_for
from tests.system.network.gated import (
    KINDS,
    PACKED6,
    VIP,
    VIP6,
    FrameRecorder,
    GateTestbed,
    TrafficGenerator,
    staged,
)
from watchdog.guardian.network import gate
from watchdog.guardian.rules import actions as act
from watchdog.plan.model import VipPlan

FOREIGN = """
table ip translated {
  chain pre {
    type nat hook prerouting priority dstnat; policy accept;
    udp dport 10000 dnat to 10.78.0.2:9999
  }
}
"""


@pytest.fixture
def stage() -> Iterator[GateTestbed]:
    """Two machines. One of them has the VIPs."""
    with staged() as made:
        yield made


@pytest.fixture
def recorder(stage: GateTestbed) -> Iterator[FrameRecorder]:
    """Records the frames of the VIPs outside."""
    made = FrameRecorder(stage.outside, "v1")
    yield made
    made.close()


def test_rules_of_other_programs_do_not_change(stage: GateTestbed) -> None:
    """Only our own tables change. The handles prove it."""
    stage.nft("-f", "-", text=FOREIGN)
    before = stage.nft("-a", "list", "ruleset")
    driver = stage.gate()
    for _ in range(3):
        assert driver.renew(1000).ok
    driver.gate.check()
    driver.close()
    shown = stage.nft("-a", "list", "ruleset")
    assert stage.table in shown
    assert before in shown
    driver.gate.destroy()
    assert stage.nft("-a", "list", "ruleset") == before


def test_nft_lists_the_tables_and_loads_what_it_listed(stage: GateTestbed) -> None:
    """An operator can read them, and restore a saved ruleset that contains them."""
    stage.gate()
    listed = stage.nft("list", "ruleset")
    assert "invalid" not in listed
    stage.nft("flush", "ruleset")
    stage.nft("-f", "-", text=listed)
    assert stage.nft("list", "ruleset") == listed


def test_the_documentation_shows_the_actual_tables(stage: GateTestbed) -> None:
    """docs/internals/election.md has the same text."""
    page = (REPOSITORY / "docs/internals/election.md").read_text(encoding="utf-8")
    shown = page[page.index("table inet quorumdog_") :].partition("```")[0]
    for word, here in IN_THE_PAGE.items():
        shown = shown.replace(word, here)
    stage.gate()
    listed = stage.nft("list", "ruleset").replace(stage.table, "quorumdog_0123456789ab")
    assert listed == shown


IN_THE_PAGE = {
    "192.0.2.100": VIP,
    "2001:db8::100": VIP6,
    "20010db8000000000000000000000100": PACKED6.hex(),
    "eth0": "v0",
}
CHANGES = (
    "flush ruleset",
    "delete table inet {table}",
    "delete table arp {table}",
    "delete table netdev {table}",
    "flush chain inet {table} prerouting",
    "flush chain netdev {table} egress",
    "delete chain arp {table} output",
    "delete set inet {table} tickets",
    "insert rule inet {table} output accept",
    "add chain inet {table} more",
    "add table inet {table} {{ flags dormant; }}",
    "delete chain inet {table} output",
)


def test_changed_tables_are_created_again_closed(
    stage: GateTestbed, recorder: FrameRecorder
) -> None:
    """The next round arms the gate again."""
    driver = stage.gate()
    whole = stage.nft("list", "ruleset")
    for change in CHANGES:
        assert driver.renew(30_000).ok
        stage.nft(*change.format(table=stage.table).split())
        driver.gate.check()
        checked = driver.hear(act.GateChecked)
        assert checked.ok, (change, checked)
        assert "recreated" in checked.why
        assert stage.nft("list", "ruleset") == whole, change
    recorder.heard()
    with TrafficGenerator(stage):
        time.sleep(0.2)
        assert recorder.heard() == []
        assert driver.renew(30_000).ok
        wait_for("heard again", lambda: {frame.kind for frame in recorder.heard()} == KINDS)
    driver.gate.check()
    driver.close()
    assert driver.others == [], "an ordinary look says nothing"


def test_a_ruleset_flush_is_noticed_by_the_next_gate_operation(stage: GateTestbed) -> None:
    """Not only by the check once a second."""
    driver = stage.gate()
    stage.nft("flush", "ruleset")
    assert driver.open().ok
    assert driver.hear(act.GateChecked).ok
    stage.nft("flush", "ruleset")
    refused = driver.arm(1000)
    assert not refused.ok
    assert driver.hear(act.GateChecked).ok
    assert driver.renew(1000).ok
    stage.nft("flush", "ruleset")
    driver.gate.close_lease()
    assert driver.hear(act.GateChecked).ok
    assert stage.table in stage.nft("list", "ruleset")


def test_an_interface_that_goes_and_comes_is_guarded_again(stage: GateTestbed) -> None:
    """The kernel deletes the chains of an interface with it.

    A new one has the same name, but another number.
    """
    driver = stage.gate()
    ip("-n", stage.inside, "link", "del", "v0")
    driver.gate.check()
    assert "v0 has gone" in driver.hear(act.GateChecked).why
    driver.gate.check()
    driver.close()
    assert driver.others == [], "an interface that is absent is told once"
    stage.wire()
    driver.gate.check()
    assert "v0 has come" in driver.hear(act.GateChecked).why
    recorder = FrameRecorder(stage.outside, "v1")
    with TrafficGenerator(stage):
        time.sleep(0.3)
        assert recorder.heard() == []
        assert driver.renew(30_000).ok
        wait_for("heard again", lambda: {frame.kind for frame in recorder.heard()} == KINDS)
    recorder.close()
    assert "v0" in stage.nft("list", "table", "netdev", stage.table)
    assert driver.others == []


def test_an_interface_that_returns_between_two_checks_is_guarded_again(stage: GateTestbed) -> None:
    """Whatever the kernel did with its chains, the tables are created again, closed."""
    driver = stage.gate()
    assert driver.renew(30_000).ok
    ip("-n", stage.inside, "link", "del", "v0")
    stage.wire()
    driver.gate.check()
    checked = driver.hear(act.GateChecked)
    assert checked.ok
    assert "v0 has gone and come back" in checked.why
    assert "expires" not in stage.nft("list", "ruleset")
    assert "v0" in stage.nft("list", "table", "netdev", stage.table)
    driver.gate.check()
    assert driver.renew(30_000).ok
    assert driver.others == []


def test_an_interface_that_is_not_there_yet_is_guarded_once_it_is(stage: GateTestbed) -> None:
    """The other VIPs need not wait for it."""
    driver = stage.gate((VipPlan("a", VIP, 24, 4, "v0"), VipPlan("b", VIP6, 64, 6, "late0")))
    assert driver.renew(1000).ok
    assert "late0" not in stage.nft("list", "ruleset")
    ip("-n", stage.inside, "link", "add", "late0", "type", "veth", "peer", "name", "late1")
    driver.gate.check()
    checked = driver.hear(act.GateChecked)
    assert checked.ok
    assert "late0 has come" in checked.why
    assert "late0" in stage.nft("list", "ruleset")
    assert driver.renew(1000).ok


def test_many_vips_share_one_lease(stage: GateTestbed) -> None:
    """Neither a renewal nor the rules grow with their number, and `nft` can restore the sets."""
    many = [VipPlan(f"v{n}", f"10.77.1.{n}", 24, 4, "v0") for n in range(1, 65)]
    many += [VipPlan(f"w{n}", f"fd77::1:{n}", 64, 6, "v0") for n in range(1, 65)]
    driver = stage.gate(tuple(many))
    assert driver.renew(1000).ok
    driver.gate.check()
    driver.close()
    assert driver.others == []
    stage.nft("flush", "set", "inet", stage.table, "tickets")
    listed = stage.nft("list", "ruleset")
    assert listed.count(" != @lease drop") == (2 + 1 + 3) + (3 + 3)
    assert (listed.count("10.77.1.64 }"), listed.count("fd77::1:64 }")) == (6, 4)
    stage.nft("flush", "ruleset")
    stage.nft("-f", "-", text=listed)
    assert _in_decimal(stage.nft("list", "ruleset")) == _in_decimal(listed)


def _in_decimal(ruleset: str) -> str:
    """`nft` prints raw numbers in hexadecimal only if it has created their set itself."""
    return re.sub(r"0x[0-9a-f]+", lambda found: str(int(found[0], 16)), ruleset)


def test_two_clusters_on_one_machine_have_gates_of_their_own(stage: GateTestbed) -> None:
    """Neither can close or delete the other's."""
    one = stage.gate(tag=f"{stage.tag}a")
    other = stage.gate(tag=f"{stage.tag}b")
    assert one.renew(30_000).ok
    assert other.renew(30_000).ok
    with in_namespace(stage.inside):
        assert gate.clear(f"{stage.tag}c") == ""
        one.gate.destroy()
        assert gate.clear(f"{stage.tag}a") == ""
    assert stage.nft("list", "tables").count("\n") == 3
    other.gate.check()
    assert other.renew(30_000).ok
    assert other.others == []


def test_the_next_guardian_deletes_the_tables_of_a_killed_one(stage: GateTestbed) -> None:
    """Or creates it again, closed, whatever lease was running."""
    driver = stage.gate()
    assert driver.renew(30_000).ok
    with in_namespace(stage.inside):
        assert gate.clear(stage.tag) == ""
    assert stage.nft("list", "tables") == ""
    assert driver.renew(30_000).ok
    stage.gate()
    assert "expires" not in stage.nft("list", "ruleset")


def test_the_gate_self_test_leaves_no_table_and_disturbs_no_other_gate(stage: GateTestbed) -> None:
    """Also beside a gate with the same name that is open."""
    driver = stage.gate()
    assert driver.renew(30_000).ok
    before = stage.nft("list", "tables")
    with in_namespace(stage.inside):
        assert (
            gate.trial((VipPlan("a", VIP, 24, 4, "v0"), VipPlan("b", VIP6, 64, 6, "none0")), "x")
            == ""
        )
        assert gate.trial((VipPlan("a", VIP, 24, 4, "v0"),), stage.tag) == ""
    assert stage.nft("list", "tables") == before
    assert "expires" in stage.nft("list", "table", "inet", stage.table)
