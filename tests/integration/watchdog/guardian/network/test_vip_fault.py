"""VIPs that cannot be added: reported before a failover, and the others are still held."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.integration.namespaces import ip, private_cable
from watchdog.guardian.network.vip import VipSet
from watchdog.guardian.rules.actions import VipsAdded
from watchdog.plan.model import VipPlan

V4 = VipPlan("v4", "10.77.0.100", 24, 4, "v0")
V6 = VipPlan("v6", "fd77::100", 64, 6, "v0")


WHERE = "VIP v6 fd77::100/64 on v0"
OFF = "IPv6 is switched off there (net.ipv6.conf.v0.disable_ipv6)"
LIFETIME_S = 30

pytestmark = pytest.mark.needs("network_namespaces", "raw_sockets")


@contextmanager
def vips(*wanted: VipPlan) -> Iterator[VipSet]:
    """Create the guardian's VipSet."""
    made = VipSet(wanted, lambda *_: None, lambda _: None, lambda *_: None)
    try:
        yield made
    finally:
        made._kernel.close()


def switch_ipv6(off: int) -> None:
    """Switch IPv6 of v0 off or on."""
    Path("/proc/sys/net/ipv6/conf/v0/disable_ipv6").write_text(str(off), encoding="ascii")


@pytest.mark.needs("ipv6", "sysctls")
def test_problems_that_would_stop_a_failover_are_found_in_advance() -> None:
    """A missing interface, or one without IPv6."""
    with private_cable(), vips(V4, V6) as both:
        assert both.problem() == ""
        switch_ipv6(off=1)
        assert both.problem() == f"{WHERE}: {OFF}"
        ip("link del v0")
        assert both.problem().startswith("VIP v4 10.77.0.100/24 on v0: there is no such interface")


@pytest.mark.needs("ipv6", "sysctls")
def test_a_vip_that_its_interface_cannot_have_is_left_out() -> None:
    """If all nodes refused to lead because of it, the other VIPs would be nowhere."""
    with private_cable(), vips(V4, V6) as both:
        switch_ipv6(off=1)
        assert both.add(LIFETIME_S) == VipsAdded(True, "", "", f"{WHERE}: {OFF}", False)
        assert both.refresh(LIFETIME_S) == VipsAdded(True, "", "", f"{WHERE}: {OFF}", False)
        assert both.present() == len(both.usable) == 1
        switch_ipv6(off=0)
        assert both.refresh(LIFETIME_S) == VipsAdded(True, "", "fd77::100 on v0", "", False)
        assert both.present() == len(both.usable) == 2


@pytest.mark.needs("ipv6", "sysctls")
def test_when_no_vip_can_be_added_the_true_reason_is_given() -> None:
    """The kernel only says "permission denied", even to root."""
    with private_cable(), vips(V6) as one:
        switch_ipv6(off=1)
        assert one.add(LIFETIME_S) == VipsAdded(False, f"{WHERE}: {OFF}", "", "", False)


def test_an_mtu_that_is_too_small_for_ipv6_is_the_reason_given() -> None:
    """The kernel only says "invalid argument"."""
    with private_cable(), vips(V6) as one:
        ip("link set v0 mtu 1200")
        why = f"{WHERE}: its MTU is 1200, and IPv6 needs 1280"
        assert one.problem() == why
        assert one.add(LIFETIME_S) == VipsAdded(False, why, "", "", False)
