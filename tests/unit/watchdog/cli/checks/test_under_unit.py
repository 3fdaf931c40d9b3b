"""The systemd unit whose restrictions apply to a hook."""

import pytest

from watchdog.cli.checks import under_unit


@pytest.mark.parametrize(
    ("file", "unit"),
    [
        ("/etc/quorumdog/quorumdog.conf", "quorumdog.service"),
        ("/etc/quorumdog/../quorumdog/quorumdog.conf", "quorumdog.service"),
        ("/etc/quorumdog/shop/quorumdog.conf", "quorumdog@shop.service"),
        ("/srv/quorumdog.conf", ""),
        ("/etc/quorumdog/shop/other.conf", ""),
    ],
)
def test_the_unit_is_derived_from_the_configuration_path(file: str, unit: str) -> None:
    """A file in another place has no unit, so its hooks are tested without restrictions."""
    assert under_unit.unit_of(file) == unit


def test_missing_restrictions_are_explained() -> None:
    """A hook that works without them may fail later."""
    assert under_unit.installed("/srv/quorumdog.conf") == "no unit uses this configuration file"


def test_properties_are_passed_on_as_systemd_shows_them() -> None:
    """An empty set of capabilities is a restriction, but an empty user is not."""
    said = {
        "User": "",
        "CapabilityBoundingSet": "",
        "ProtectSystem": "strict",
        "ReadWritePaths": "/var/lib/quorumdog",
        "RuntimeDirectory": "quorumdog-shop",
        "StateDirectory": "quorumdog-shop:other",
        "LoadState": "loaded",
    }
    assert list(under_unit._properties(said)) == [
        "CapabilityBoundingSet=",
        "ProtectSystem=strict",
        "ReadWritePaths=/var/lib/quorumdog",
        "ReadWritePaths=-/run/quorumdog-shop",
        "ReadWritePaths=-/var/lib/quorumdog-shop",
    ]
