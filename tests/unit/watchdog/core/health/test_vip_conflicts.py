"""Which machines that answer for a VIP are certainly no member of the cluster."""

from typing import Final

import pytest

from tests.unit.watchdog.core.support import READY, fit_parts, hello, ready
from watchdog.core.components import NodeComponents
from watchdog.core.health.vip_conflicts import CLAIMS_MAX, KEPT_NS, VipConflicts
from watchdog.timing.instant import MS

VIP: Final = bytes(10) + b"\xff\xff" + bytes((10, 0, 0, 100))


def claim(number: int) -> bytes:
    """The claim of the VIP by the machine with this hardware address."""
    return bytes((2, 0, 0, 0, 0, number)) + VIP


PRINTER, CAMERA = claim(99), claim(98)
OWN: Final = (claim(1)[:6], claim(11)[:6])


def known(**said: tuple[bytes, ...]) -> tuple[NodeComponents, VipConflicts]:
    """Node a, after coordinator b has listed the printer, and c has said whether it disowns it."""
    parts = fit_parts()
    claimants = parts.vip_conflicts
    claimants.own_addresses_changed(OWN)
    claimants.hello_received("b", hello("b", leader="b", claimants=(PRINTER,)), READY)
    claimants.hello_received("c", hello("c", leader="b", foreign=(PRINTER,), **said), READY)
    return parts, claimants


def now_ns(ms: float = 0) -> int:
    """BOOTTIME so long after READY."""
    return ready(ms).boot_ns


def test_a_claim_by_a_known_non_member_may_be_overridden() -> None:
    """The last coordinator held the VIP although this machine answered."""
    _, claimants = known()
    assert claimants.may_override([PRINTER], now_ns())
    assert claimants.foreign == (PRINTER,)


@pytest.mark.parametrize(
    "claims", [[], [CAMERA], [PRINTER, CAMERA], [PRINTER, claim(1)], [PRINTER[:6] + bytes(16)]]
)
def test_any_other_answer_may_be_the_old_holder(claims: list[bytes]) -> None:
    """None known, a new one, one more, this machine itself, or another VIP."""
    _, claimants = known()
    assert not claimants.may_override(claims, now_ns())


def test_a_member_that_does_not_disown_an_address_may_have_it() -> None:
    """That member is silent, has an earlier version, or has the address on some interface."""
    _, claimants = known()
    claimants.hello_received("c", hello("c", leader="b"), READY)
    assert claimants.suspects([PRINTER], now_ns()) == ["02:00:00:00:00:63"]


def test_without_its_own_addresses_a_node_reports_and_accepts_no_claims() -> None:
    """On such a machine the kernel does not list them."""
    claimants = fit_parts().vip_conflicts
    claimants.hello_received("b", hello("b", leader="b", claimants=(PRINTER,)), READY)
    claimants.hello_received("c", hello("c", leader="b", foreign=(PRINTER,)), READY)
    assert claimants.foreign == ()
    assert not claimants.may_override([PRINTER], now_ns())
    assert claimants.record([PRINTER], now_ns())
    assert claimants.others == ()


def test_a_node_never_disowns_or_reports_its_own_address() -> None:
    """It may be on any interface, such as the port of a bond, and may be new."""
    _, claimants = known()
    claimants.own_addresses_changed((*OWN, PRINTER[:6]))
    assert claimants.foreign == ()
    assert not claimants.record([PRINTER, claim(11)], now_ns())
    assert claimants.others == ()


def test_the_list_of_a_coordinator_is_valid_until_it_changes_it_while_leading() -> None:
    """Either the machine has gone, or the coordinator has, which changes nothing."""
    _, claimants = known()
    claimants.hello_received("b", hello("b", leader=None), READY)
    assert claimants.may_override([PRINTER], now_ns())
    claimants.hello_received("b", hello("b", leader="b"), READY)
    assert not claimants.may_override([PRINTER], now_ns())


def test_the_list_of_a_coordinator_is_valid_for_ten_minutes() -> None:
    """An older list proves nothing."""
    _, claimants = known()
    assert claimants.may_override([PRINTER], now_ns(KEPT_NS / MS))
    assert not claimants.may_override([PRINTER], now_ns(KEPT_NS / MS + 1))


def test_a_coordinator_reports_which_machines_answer_beside_it() -> None:
    """If all others disown these machines, it may also override them itself after a loss."""
    _, claimants = known()
    assert claimants.record([CAMERA, claim(1), PRINTER], now_ns())
    assert claimants.others == (CAMERA, PRINTER)
    assert not claimants.may_override([CAMERA], now_ns())
    for peer in "bc":
        claimants.hello_received(peer, hello(peer, leader="a", foreign=(CAMERA,)), READY)
    assert claimants.may_override([CAMERA], now_ns())
    assert not claimants.record([], now_ns())
    assert claimants.others == ()
    assert not claimants.may_override([CAMERA], now_ns())


def test_the_list_of_claimants_is_cut_to_what_a_hello_can_hold() -> None:
    """Machines that are cut off the list are unknown to the other nodes."""
    _, claimants = known()
    claimants.record([claim(number) for number in range(100, 200)], now_ns())
    assert len(claimants.others) == CLAIMS_MAX
