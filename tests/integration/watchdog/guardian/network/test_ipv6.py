"""Why an interface has no IPv6, with real interfaces."""

from pathlib import Path

import pytest

from tests.integration.namespaces import ip, private_cable
from watchdog.guardian.network import link


@pytest.mark.needs("network_namespaces", "ipv6", "sysctls")
def test_the_reason_why_an_interface_has_no_ipv6_is_reported() -> None:
    """IPv6 is switched off, or the MTU is too small for it."""
    with private_cable():
        assert link.why_ipv6_is_off("v0") == ""
        setting = Path("/proc/sys/net/ipv6/conf/v0/disable_ipv6")
        setting.write_text("1", encoding="ascii")
        assert "net.ipv6.conf.v0.disable_ipv6" in link.why_ipv6_is_off("v0")
        ip("link set v0 mtu 1200")
        assert link.why_ipv6_is_off("v0") == "its MTU is 1200, and IPv6 needs 1280"


def test_a_kernel_without_ipv6_is_reported() -> None:
    """A deleted interface looks the same here, but is another error."""
    assert link.why_ipv6_is_off("no-such-link") == "the kernel of this machine runs without IPv6"
