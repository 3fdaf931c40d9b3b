"""The option `second_address`: validation, the plan, and reloads."""

import json
from pathlib import Path

import pytest

from tests.unit.watchdog.config.samples import GOOD, errors, loaded
from tests.unit.watchdog.config.test_reloading import after, started
from watchdog.config.links import ports_notice
from watchdog.config.local.addresses import InterfaceAddress, find_node
from watchdog.config.local.second_address import second_address_problems
from watchdog.plan.model import parse_plan

PING = '\n[check.gateway]\nping = "10.0.0.1"\n'


def text(alpha: str = "10.1.0.11", beta: str = "10.1.0.12") -> str:
    result = GOOD
    for first, second in (("10.0.0.11", alpha), ("10.0.0.12", beta)):
        if second:
            result = result.replace(f'"{first}"', f'"{first}", second_address = "{second}"', 1)
    return result


@pytest.mark.parametrize(
    ("beta", "words"),
    [
        ("10.0.0.12", "10.0.0.12 is already the address of [nodes.beta]"),
        ("10.1.0.11", "10.1.0.11 is already the address of [nodes.alpha]"),
        ("10.0.0.100", "10.0.0.100 is already the address of [nodes.beta]"),
        ("127.0.0.2", "loopback address 127.0.0.2 as its second address"),
        ("fe80::1", "is a link-local address"),
        ("10.1.0.12/24", "nodes.beta.second_address"),
    ],
)
def test_an_unusable_address_is_an_error(tmp_path: Path, beta: str, words: str) -> None:
    (error,) = errors(tmp_path, text(beta=beta))
    assert words in str(error)


@pytest.mark.parametrize(
    ("file", "expected"),
    [
        (text() + PING, []),
        (text(), ["there is a second link, but no ping check"]),
        (text(beta=""), ["`alpha` is the only node with a second IPv4 address"]),
        (text(beta="fd00::2"), ["`alpha` is the only node", "only node with a second IPv6"]),
    ],
)
def test_warnings(tmp_path: Path, file: str, expected: list[str]) -> None:
    found = [str(one) for one in loaded(tmp_path, file).warnings if "second " in str(one)]
    assert len(found) == len(expected)
    assert all(words in one for words, one in zip(expected, found, strict=True))


@pytest.mark.parametrize(
    ("interface", "address", "prefix", "words"),
    [
        (3, "10.1.0.11", 24, ""),
        (3, "10.1.0.99", 24, "which this machine does not have now"),
        (2, "10.1.0.11", 24, "are on the same interface"),
        (3, "10.1.0.11", 8, "are in the same subnet"),
    ],
)
def test_the_address_is_compared_with_the_interfaces(
    tmp_path: Path, interface: int, address: str, prefix: int, words: str
) -> None:
    held = [
        InterfaceAddress(2, "10.0.0.11", 24, True, "10.0.0.11"),
        InterfaceAddress(interface, address, prefix, True, address),
    ]
    node = loaded(tmp_path, text()).config.nodes["alpha"]
    found = [words in one.what for one in second_address_problems("alpha", node, held)]
    assert found == ([True] if words else [])


def test_check_lists_the_port_to_open(tmp_path: Path) -> None:
    notice = ports_notice(loaded(tmp_path, text()).config, "alpha")
    assert "open port 9000 (TCP and UDP) of 10.1.0.11 for 10.1.0.12" in notice.what
    assert ports_notice(loaded(tmp_path, text(beta="")).config, "alpha") is None


@pytest.mark.parametrize("wanted", [None, "beta"])
def test_a_node_finds_itself_by_its_second_address(tmp_path: Path, wanted: str | None) -> None:
    nodes = loaded(tmp_path, text()).config.nodes
    assert find_node(nodes, wanted, frozenset({"10.1.0.12"})) == ("beta", None)


def test_the_option_changes_no_digest(tmp_path: Path) -> None:
    plain, linked = (started(tmp_path, file)["node_process"] for file in (GOOD, text()))
    for key in ("digest", "config_digests"):
        assert plain[key] == linked[key]


def test_a_reload_adds_and_removes_the_link(tmp_path: Path) -> None:
    added = after(tmp_path, text())
    assert "nodes.beta.second_address: not set -> 10.1.0.12" in added.changes
    assert parse_plan(json.dumps(added.plan)).node.second_links == {"beta": "10.1.0.12"}
    removed = after(tmp_path, GOOD, added.plan)
    assert parse_plan(json.dumps(removed.plan)).node.second_links == {}
    assert added.restart == removed.restart == []


def test_a_daemon_of_an_earlier_version_needs_a_restart_for_it(tmp_path: Path) -> None:
    running = started(tmp_path)
    options = running["source"]["options"]
    running["source"]["options"] = {k: v for k, v in options.items() if "second_address" not in k}
    for _ in range(2):
        result = after(tmp_path, text(), running)
        assert "nodes.beta.second_address: not set -> 10.1.0.12" in result.restart
        assert parse_plan(json.dumps(result.plan)).node.second_links == {}
        running = result.plan
