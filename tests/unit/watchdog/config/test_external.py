"""`[external.NAME]`: its errors, and what it adds to the plan."""

import json
from pathlib import Path

import pytest

from tests.unit.watchdog.config.samples import loaded, validated
from watchdog.config.plan import resolve
from watchdog.config.reloading import obstacles
from watchdog.plan.model import parse_plan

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
def test_a_mistake_in_the_table_is_named(tmp_path: Path, table: str, words: str) -> None:
    (error,) = validated(tmp_path, BASE + table).errors
    assert words in str(error)


@pytest.mark.parametrize("mode", ["gateway", "fence"])
def test_a_pair_cannot_rely_on_arp_for_it(tmp_path: Path, mode: str) -> None:
    text = BASE.replace("[nodes]", f'two_node = "{mode}"\n[nodes]') + ADDRESS + 'interface = "eth0"'
    assert any("external" in one.what for one in validated(tmp_path, text).errors)


@pytest.mark.parametrize(
    "protection", ["", "stateless = true", '[hooks]\nde_escalation = "/bin/true"']
)
def test_an_unprotected_former_holder_causes_a_warning(tmp_path: Path, protection: str) -> None:
    warnings = loaded(tmp_path, BASE + ADDRESS + protection).warnings
    assert any("nothing stops" in one.what for one in warnings) == (not protection)


def test_a_reload_does_not_give_it_to_a_guardian_that_would_ignore_it(tmp_path: Path) -> None:
    wanted = resolve(loaded(tmp_path, BASE + ADDRESS), "a")
    running = {key: value for key, value in wanted.items() if key != "externals"}
    assert [one.path for one in obstacles(running, wanted)] == [("external",)]
