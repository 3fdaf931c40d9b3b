"""When the state of a VIP's interface counts."""

from tests.unit.watchdog.core.support import START
from watchdog.core.events import VipLinksChanged
from watchdog.core.health.vip_links import BACK_NS, USABLE, VipLinks
from watchdog.timing.instant import MS, Instant

DOWN = VipLinksChanged(1, is_missing=False, why="eth1 has no carrier (VIP vip1)")
BOTH = VipLinksChanged(2, is_missing=False, why="both are down")
GONE = VipLinksChanged(1, is_missing=True, why="eth1 does not exist (VIP vip1)")


def at(ms: float) -> Instant:
    """The instant so long after the start."""
    passed = round(ms * MS)
    return Instant(START.boot_ns + passed, START.raw_ns + passed)


def test_interfaces_are_usable_until_the_kernel_says_otherwise() -> None:
    """A node that cannot ask the kernel must be able to lead."""
    links = VipLinks()
    assert (links.down, links.is_missing, links.why, links.is_down_now) == (0, False, "", False)
    assert (links.lasted_ns(at(5000)), links.next_ns()) == (0, None)


def test_a_loss_counts_immediately_and_a_return_after_a_second() -> None:
    """To rank behind the others costs nothing. To attract the VIP interrupts the service."""
    links = VipLinks()
    links.changed(DOWN, at(0))
    assert (links.down, links.why, links.is_down_now) == (1, DOWN.why, True)
    links.changed(USABLE, at(500))
    assert (links.down, links.is_down_now) == (1, False)
    assert links.next_ns() == at(500).boot_ns + BACK_NS
    links.tick(at(1499))
    assert (links.down, links.lasted_ns(at(1499))) == (1, 1499 * MS)
    links.tick(at(1500))
    assert (links.down, links.why, links.lasted_ns(at(1500)), links.next_ns()) == (0, "", 0, None)


def test_a_link_that_flaps_stays_down() -> None:
    """Each return starts the second again."""
    links = VipLinks()
    for second in range(5):
        links.changed(DOWN, at(1000 * second))
        links.changed(USABLE, at(1000 * second + 300))
        links.tick(at(1000 * second + 999))
        assert links.down == 1
    assert links.lasted_ns(at(4999)) == 4999 * MS


def test_worse_counts_immediately_and_better_later() -> None:
    """A second dead interface, one that is removed, and one of two that comes back."""
    links = VipLinks()
    for worse in (DOWN, BOTH, GONE):
        links.changed(worse, at(0))
        assert (links.down, links.is_missing) == (worse.down, worse.is_missing)
    links.changed(DOWN, at(100))
    assert links.is_missing
    links.tick(at(1100))
    assert not links.is_missing
    assert links.lasted_ns(at(1100)) == 1100 * MS
