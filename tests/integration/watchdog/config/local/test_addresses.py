"""The kernel reports which addresses this machine has."""

from watchdog.config.local.addresses import machine_addresses


def test_this_machine_has_its_loopback_address() -> None:
    assert "127.0.0.1" in machine_addresses()
