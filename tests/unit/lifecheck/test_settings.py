"""`check set`: which settings can be changed in a running check, and how others are refused."""

import pytest

from lifecheck.settings import SettingError, apply, read
from tests.unit.lifecheck.checks import probe


def test_a_setting_without_a_probe_number_applies_to_every_probe() -> None:
    """Without a number in front, the setting changes all probes of the check."""
    changed = apply([probe(), probe("http")], {"every": "10s", "timeout": "1.5s", "fails": "2"})
    assert {(p.every_ms, p.timeout_ms, p.fails) for p in changed} == {(10_000, 1500, 2)}


def test_a_setting_with_a_probe_number_applies_only_to_that_probe() -> None:
    """Slow and fast probes of one check need different times."""
    changed = apply([probe(), probe("http")], {"2.every": "1m", "1.rises": "1", "2.window": "5m"})
    assert [p.every_ms for p in changed] == [5000, 60_000]
    assert [p.rises for p in changed] == [1, 2]
    assert [p.window_ms for p in changed] == [0, 300_000]


@pytest.mark.parametrize(
    ("settings", "words"),
    [
        ({}, "nothing to set"),
        ({"evry": "1s"}, "unknown setting"),
        ({"every": "5"}, "needs a duration"),
        ({"every": "1ms"}, "from 50ms"),
        ({"every": "25h"}, "to 24h"),
        ({"fails": "0"}, "1 to 100"),
        ({"fails": "\u00b2"}, "1 to 100"),
        ({"rises": "9" * 5000}, "1 to 100"),
        ({"fails": "000000050" + "9" * 60}, "1 to 100"),
        ({"3.every": "1s"}, "has 2 probe"),
        ({"0.every": "1s"}, "unknown setting"),
        ({"timeout": "6s"}, "must not be longer than every"),
        ({"every": "1s", "2.timeout": "2s"}, "for example every=1000ms timeout=1000ms"),
    ],
)
def test_an_invalid_setting_is_refused_with_a_hint(settings: dict[str, str], words: str) -> None:
    """The user may be in a hurry, so the message must be enough."""
    with pytest.raises(SettingError, match=words):
        apply([probe(), probe()], settings)


def test_settings_may_expire_and_may_apply_to_the_whole_check() -> None:
    """For a restart of the service: for ten minutes no failure has an effect."""
    assert read([probe()], {"on_fail": "report", "for": "10m"}) == ([probe()], True, 600_000)
    assert read([probe()], {"fails": "9"}) == ([probe(fails=9)], False, None)


@pytest.mark.parametrize(
    ("settings", "words"),
    [
        ({}, "nothing to set"),
        ({"for": "soon"}, "needs a duration"),
        ({"for": "10ms"}, "from 1000ms"),
        ({"on_fail": "veto"}, "only on_fail=report"),
        ({"2.for": "10m"}, "unknown setting"),
    ],
)
def test_an_invalid_change_is_refused_with_the_reason(settings: dict[str, str], words: str) -> None:
    """Settings of the check are validated like those of probes."""
    with pytest.raises(SettingError, match=words):
        read([probe(), probe()], settings)
