"""How many VIPs a configuration file, a timing and a running daemon allow.

`[external.NAME]`: its errors, and what it adds to the plan.
"""

import json
from pathlib import Path

import pytest

from tests.unit.watchdog.config.samples import GOOD, errors, loaded, validated
from tests.unit.watchdog.config.test_reloading import started
from watchdog.config.plan import resolve
from watchdog.config.reloading import obstacles
from watchdog.plan.model import VIP_LIST_SIZE_MAX, VIPS_MAX, VipPlan, parse_plan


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


def test_a_longer_drop_time_allows_more_vips_and_16_are_always_allowed(tmp_path: Path) -> None:
    assert errors(tmp_path, with_vips(256, "fast") + '[timing]\ndrop = "86ms"') == []
    assert errors(tmp_path, with_vips(16) + '[timing]\ndrop = "1ms"') == []


def test_vips_may_be_on_64_interfaces(tmp_path: Path) -> None:
    assert errors(tmp_path, with_vips(65, interfaces=64)) == []
    (error,) = errors(tmp_path, with_vips(65, interfaces=65))
    assert "on 65 interfaces" in error


def test_a_reload_limits_the_vips_by_the_running_timing(tmp_path: Path) -> None:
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


BASE = """
[cluster]
name = "test"
[nodes]
a = { address = "10.0.0.1" }
b = { address = "10.0.0.2" }
w = { address = "10.0.0.3", role = "witness" }
[external.web]
provider = "/usr/local/bin/provider"
"""
ADDRESS = 'address = "203.0.113.10"\n'


@pytest.mark.parametrize(
    "local", ['interface = "eth0"', '[vip.x]\naddress = "203.0.113.10/32"\ninterface = "eth0"']
)
def test_a_local_address_is_a_vip_without_announcements(tmp_path: Path, local: str) -> None:
    config = loaded(tmp_path, f"{BASE}{ADDRESS}params.id = {{ a = 1, b = 2 }}\n{local}")
    member, witness = (parse_plan(json.dumps(resolve(config, name))) for name in "bw")
    assert [(vip.address, vip.prefix) for vip in member.held_vips] == [("203.0.113.10", 32)]
    assert [(x.interface, x.params) for x in member.held_externals] == [("eth0", {"id": "2"})]
    assert (member.announced_vips, witness.held_externals, config.warnings) == ((), (), ())


@pytest.mark.parametrize(
    ("table", "words"),
    [
        ('address = "203.0.113.10/32"', 'write "203.0.113.10"'),
        ('address = "203.0.113.300"', "neither a unicast address nor a DNS name"),
        ('address = "db.example.com"\ninterface = "eth0"', "remove `interface`"),
        ('address = "10.0.0.1"\ninterface = "eth0"', "already the address of [nodes.a]"),
        (ADDRESS + 'interface = { a = "eth0" }', "[external.web] has no interface for `b`"),
        (ADDRESS + "params.id = { a = 1 }", "has no value for b"),
        (ADDRESS + "params.id = { a = 1, bb = 2 }", "unknown node: 'bb'"),
        (ADDRESS + 'params.api_token = "x"', "`credentials`"),
        (ADDRESS + 'credentials = "the-token"', "not shown"),
        (ADDRESS + 'every = "10ms"', "too short"),
    ],
)
def test_a_mistake_in_an_external_table_is_reported(tmp_path: Path, table: str, words: str) -> None:
    (error,) = validated(tmp_path, BASE + table).errors
    assert words in str(error)


@pytest.mark.parametrize("mode", ["gateway", "fence"])
def test_two_node_modes_that_need_arp_refuse_an_external_address(tmp_path: Path, mode: str) -> None:
    text = BASE.replace("[nodes]", f'two_node = "{mode}"\n[nodes]') + ADDRESS + 'interface = "eth0"'
    assert any("external" in one.what for one in validated(tmp_path, text).errors)


@pytest.mark.parametrize(
    "protection", ["", "stateless = true", '[hooks]\nde_escalation = "/bin/true"']
)
def test_an_unprotected_former_holder_causes_a_warning(tmp_path: Path, protection: str) -> None:
    warnings = loaded(tmp_path, BASE + ADDRESS + protection).warnings
    assert any("nothing stops" in one.what for one in warnings) == (not protection)


def test_an_older_guardian_cannot_get_an_external_address_by_a_reload(tmp_path: Path) -> None:
    wanted = resolve(loaded(tmp_path, BASE + ADDRESS), "a")
    running = {key: value for key, value in wanted.items() if key != "externals"}
    assert [one.path for one in obstacles(running, wanted)] == [("external",)]
