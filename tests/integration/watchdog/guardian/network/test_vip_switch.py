"""VipSet.switch: a failure leaves no address that the guardian does not track."""

from collections.abc import Iterator
from contextlib import closing

import pytest

from tests.integration.namespaces import private_network
from tests.system.guardian.bench import ip
from watchdog.guardian.network.vip import VipSet
from watchdog.plan.model import VipPlan

pytestmark = pytest.mark.needs("network_namespaces")
OLD, NEW = VipPlan("old", "10.8.0.1", 32, 4, "lo"), VipPlan("new", "10.8.0.2", 32, 4, "lo")


@pytest.fixture
def vips() -> Iterator[VipSet]:
    """One VIP that is up."""
    with private_network(), closing(VipSet.unwatched((OLD,))) as made:
        assert made.add(600).ok
        yield made


def test_if_one_vip_cannot_be_added_nothing_changes(vips: VipSet) -> None:
    """An interface may disappear after it was checked."""
    switched = vips.switch((NEW, VipPlan("lost", "10.8.0.3", 32, 4, "gone0")), 600)
    assert "no such interface" in switched.why
    assert (switched.is_stuck, vips.usable, vips.present()) == (False, (OLD,), 1)
    assert NEW.address not in ip("addr")


def test_an_address_that_cannot_be_removed_stays_known(vips: VipSet) -> None:
    """Otherwise teardown would be confirmed while the address is still present."""

    def refuse(_: object) -> None:
        raise OSError(16, "busy")

    vips._kernel.remove = refuse
    assert vips.switch((NEW,), 600).is_stuck
    del vips._kernel.remove
    assert vips.remove() == ""
    assert "10.8.0." not in ip("addr")


def test_a_link_local_vip_goes_only_from_its_own_interface(vips: VipSet) -> None:
    """The same address stays a VIP on another link."""
    ip("link", "add", "w0", "type", "veth", "peer", "name", "w1")
    both = tuple(VipPlan(name, "169.254.7.7", 16, 4, name) for name in ("w0", "w1"))
    assert vips.switch(both, 600).why == vips.switch(both[1:], 600).why == ""
    assert [vip.address in ip("addr", "show", vip.name) for vip in both] == [False, True]
