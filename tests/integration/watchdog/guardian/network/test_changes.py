"""What the kernel reports about the VIPs and their interfaces."""

import time
from collections.abc import Callable, Iterator

import pytest

from tests.integration.namespaces import ip, private_cable
from watchdog.guardian.network.vip import AddressMonitor
from watchdog.plan.model import VipPlan

pytestmark = pytest.mark.needs("network_namespaces")

VIP = VipPlan("v4", "10.77.0.100", 24, 4, "v0")
PATIENCE_S = 5.0


@pytest.fixture(autouse=True)
def _network() -> Iterator[None]:
    with private_cable():
        yield


def test_a_change_of_the_interface_is_reported_when_it_can_be_used() -> None:
    """A new hardware address, a carrier that is back, and a new interface with the same name."""
    reported: list[object] = []
    changes = AddressMonitor(
        (VIP,), lambda: reported.append("removed"), lambda *how: reported.append(how)
    )

    def after(act: Callable[[], None]) -> list[object]:
        reported.clear()
        act()
        changes.take()
        return list(reported)

    def until_reported(act: Callable[[], None]) -> list[object]:
        after(act)
        end = time.monotonic() + PATIENCE_S
        while not reported and time.monotonic() < end:
            time.sleep(0.02)
            changes.take()
        return list(reported)

    try:
        assert after(lambda: ip("address add 10.77.0.100/24 dev v0")) == []
        assert after(lambda: ip("address add 10.77.0.101/24 dev v0")) == []
        assert after(lambda: ip("address del 10.77.0.101/24 dev v0")) == []
        assert after(lambda: ip("address del 10.77.0.100/24 dev v0")) == ["removed"]
        new = "v0 has the hardware address 02:00:00:00:00:01 now"
        assert after(lambda: ip("link set v0 address 02:00:00:00:00:01")) == [(new, False)]
        assert after(lambda: ip("link set v1 down")) == []
        while "state UP" in ip("link show v0"):  # the kernel reports a carrier late
            time.sleep(0.02)
        assert until_reported(lambda: ip("link set v1 up")) == [("v0 is up again", False)]
        ip("link set v0 down")
        assert until_reported(lambda: ip("link set v0 up")) == [("v0 is up again", True)]
        assert after(lambda: ip("link del v0")) == []
        ip("link add v0 type veth peer name v1")
        ip("link set v1 up")
        assert until_reported(lambda: ip("link set v0 up")) == [("v0 is a new interface", False)]
    finally:
        changes.close()
