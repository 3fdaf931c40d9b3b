"""How many VIPs a configuration file, a timing and a running daemon allow."""

import json
from pathlib import Path

import pytest

from tests.unit.watchdog.config.samples import GOOD, errors
from tests.unit.watchdog.config.test_reloading import started
from watchdog.config.reloading import obstacles
from watchdog.plan.model import VIP_LIST_SIZE_MAX, VIPS_MAX, VipPlan


def with_vips(count: int, timing: str = "default", interfaces: int = 1) -> str:
    head = GOOD.partition("[vip")[0].replace("[nodes]", f'timing = "{timing}"\n[nodes]')
    return head + "".join(
        f'[vip.v{n}]\naddress = "fd00::1:{n:x}/64"\ninterface = "eth{n % interfaces}"\n'
        for n in range(count)
    )


@pytest.mark.parametrize(
    ("timing", "most", "words"),
    [
        ("default", 256, "has 257 entries; there may be at most 256"),
        ("fast", 150, "there are 151 VIPs, but this timing allows 150"),
        ("extreme", 30, 'write drop = "11ms" in [timing]'),
    ],
)
def test_the_timing_limits_the_vips(tmp_path: Path, timing: str, most: int, words: str) -> None:
    assert errors(tmp_path, with_vips(most, timing)) == []
    (error,) = errors(tmp_path, with_vips(most + 1, timing))
    assert words in error


def test_a_longer_drop_allows_more_and_16_are_allowed_with_any(tmp_path: Path) -> None:
    assert errors(tmp_path, with_vips(256, "fast") + '[timing]\ndrop = "86ms"') == []
    assert errors(tmp_path, with_vips(16) + '[timing]\ndrop = "1ms"') == []


def test_vips_may_be_on_64_interfaces(tmp_path: Path) -> None:
    assert errors(tmp_path, with_vips(65, interfaces=64)) == []
    (error,) = errors(tmp_path, with_vips(65, interfaces=65))
    assert "on 65 interfaces" in error


def test_a_reload_cannot_rely_on_a_drop_that_needs_a_restart(tmp_path: Path) -> None:
    running = started(tmp_path, with_vips(1, "fast"))
    assert not list(obstacles(running, started(tmp_path, with_vips(150, "fast"))))
    (problem,) = obstacles(running, started(tmp_path, with_vips(151, "default")))
    assert problem.what == "there are 151 VIPs, but the running daemon supports 150"


def test_a_reload_gives_the_guardian_of_an_earlier_version_at_most_16(tmp_path: Path) -> None:
    """Its memory for the sentinel's list is too small for many."""
    running = started(tmp_path)
    del running["vips_max"]
    assert not list(obstacles(running, started(tmp_path, with_vips(16))))
    (problem,) = obstacles(running, started(tmp_path, with_vips(17)))
    assert "earlier version" in problem.why


def test_the_longest_list_of_a_reload_fits_into_its_file_and_the_shared_memory() -> None:
    longest = VipPlan("n" * 63, "ffff:" * 7 + "ffff", 128, 6, "\U0001f415" * 15)
    assert len(json.dumps([longest] * 2 * VIPS_MAX)) + 100 < VIP_LIST_SIZE_MAX
