"""Rules between options: errors and warnings.

The option `second_address`: validation, the plan, and reloads.
"""

import json
from pathlib import Path

import pytest

from tests.unit.watchdog.config.samples import GOOD, errors, loaded
from tests.unit.watchdog.config.test_reloading import after, started
from watchdog.config.local.addresses import InterfaceAddress, find_node
from watchdog.config.local.network import second_address_problems
from watchdog.config.rules import ports_notice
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
def test_an_unusable_second_address_is_an_error(tmp_path: Path, beta: str, words: str) -> None:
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
def test_a_doubtful_second_link_causes_a_warning(
    tmp_path: Path, file: str, expected: list[str]
) -> None:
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


def test_a_second_address_changes_no_digest(tmp_path: Path) -> None:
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


def test_an_older_daemon_needs_a_restart_for_a_second_address(tmp_path: Path) -> None:
    running = started(tmp_path)
    options = running["source"]["options"]
    running["source"]["options"] = {k: v for k, v in options.items() if "second_address" not in k}
    for _ in range(2):
        result = after(tmp_path, text(), running)
        assert "nodes.beta.second_address: not set -> 10.1.0.12" in result.restart
        assert parse_plan(json.dumps(result.plan)).node.second_links == {}
        running = result.plan


HOOK = '[hooks]\nde_escalation = "/x"\nde_escalation_timeout = "{}"\n[vip.db]'
EXTREME = 'timing = "extreme"\nscheduling = "nice"\n[nodes]'
DEVICE = 'watchdog_device = "/dev/watchdog"\n'
WATCHED = f'timing = "watchdog"\n{DEVICE}[timing]\nhard = "2399ms"\nticket = "1s"\n[nodes]'
NORMAL = 'scheduling = "normal"\n[timing]\nticket = "485ms"\n[nodes]'
FAST = 'timing = "fast"\nscheduling = "normal"\n[nodes]'
BETWEEN = [
    ("10.0.0.12", "10.0.0.11", "10.0.0.11 is already the address of [nodes.alpha]", 5),
    ("10.0.0.100/24", "10.0.0.12/24", "10.0.0.12 is already the address of [nodes.beta]", 8),
    ("10.0.0.12", "127.0.0.1", "`beta` has the loopback address 127.0.0.1", 5),
    ("[nodes]", 'tie_breaker = "alhpa"\n[nodes]', "did you mean `alpha`?", 3),
    ("[nodes]", 'run_dir = "/var/lib/quorumdog/"\n[nodes]', "are both /var/lib/quorumdog/", 3),
    ("[nodes]", f'run_dir = "/{"x" * 100}"\n[nodes]', "is too long: the socket would be", 3),
    ("[nodes]", EXTREME, "I1: 3*beacon + rtt_max + late(scheduling nice)", 3),
    ("[nodes]", EXTREME, '`extreme` needs scheduling = "rt"; or write timing = "fast"', 3),
    ("[nodes]", DEVICE + "[nodes]", "timing `default` leaves no time for a hardware", 3),
    ("[nodes]", f'timing = "fast"\n{DEVICE}[nodes]', "timing `fast` leaves no time", 4),
    ("[nodes]", f'timing = "wan"\n{DEVICE}watchdog_timeout = "9s"\n[nodes]', 'at least "10s"', 5),
    ("[nodes]", 'self_fence = "watchdog"\n[nodes]', "needs a hardware watchdog", 3),
    ("[nodes]", WATCHED, "I5: beacon + watchdog timeout + margin = 200 + 2000 + 200 = 2400 ms", 6),
    ("[nodes]", NORMAL, "I6: rtt_max + 2*late(scheduling normal) = 4 + 482 = 486 ms", 5),
    ("[vip.db]", '[timing]\nrepeat = "90ms"\n[vip.db]', "I1: beacon + 8*repeat + rtt_max", 8),
    ("[nodes]", FAST, "= 545 ms, must be <= soft = 420 ms", 3),
    ("[nodes]", FAST, 'scheduling = "rt" or "nice"', 3),
    ("[vip.db]", '[timing]\nsoft = "500ms"\n[vip.db]', "I1: 4*beacon + rtt_max + late", 8),
    ("[vip.db]", '[timing]\nhard = "1s"\n[vip.db]', "I2: soft + max(deesc + drop, ticket)", 8),
    ("[vip.db]", '[timing]\npromise = "1.2s"\n[vip.db]', "I3: promise = 1200 ms, must be >=", 8),
    ("[vip.db]", '[timing]\nreach = "1.2s"\n[vip.db]', "I8: reach + beacon = 1200 + 200", 8),
    ("[vip.db]", '[timing]\n\nwindow = "100ms"\n[vip.db]', "I9: 2*slot = 200 ms", 9),
    ("[vip.db]", '[timing]\nmin_left = "100ms"\n[vip.db]', "I10: beacon + rtt_max = 200 + 4", 8),
    ("[vip.db]", '[timing]\nretry = ["2s", "1s"]\n[vip.db]', "retry = 2000-1000 ms", 8),
    ("[vip.db]", '[timing]\nbeacon = "0ms"\n[vip.db]', "beacon = 0 ms, must be between", 8),
    ("[vip.db]", HOOK.format("0s"), "kills the hook before it can run", 9),
    ("[vip.db]", HOOK.format("1h"), "must be between", 9),
    ("[vip.db]", '[hooks]\n\nescalation_timeout = "0s"\n[vip.db]', "must be between 1", 9),
    ('"eth0"', '{ alpha = "eth0" }', "[vip.db] has no interface for `beta`", 9),
    (
        '"eth0"',
        '{ alpha = "a", beta = "b", c = "c" }',
        "[vip.db] refers to an unknown node: 'c'",
        9,
    ),
]


@pytest.mark.parametrize(("old", "new", "sentence", "line"), BETWEEN, ids=str)
def test_contradiction_is_refused_at_its_line(
    old: str, new: str, sentence: str, line: int, tmp_path: Path
) -> None:
    """Each value is valid alone, but not together with the others."""
    found = errors(tmp_path, GOOD.replace(old, new))
    fault = next(text for text in found if sentence in text)
    assert int(fault.partition(":")[0]) == line, fault


def test_witnesses_alone_are_refused(tmp_path: Path) -> None:
    """No node could ever hold the VIP."""
    text = GOOD.replace("priority = 3", 'role = "witness"').replace(
        '"10.0.0.12"', '"10.0.0.12", role = "witness"'
    )
    assert "every node is a witness" in errors(tmp_path, text)[0]


def warnings(folder: Path, text: str) -> str:
    """Return all warnings as one text."""
    return "\n".join(str(warning) for warning in loaded(folder, text).warnings)


def test_three_nodes_with_a_vip_give_no_warning(tmp_path: Path) -> None:
    """Users ignore warnings that appear every time."""
    assert warnings(tmp_path, GOOD) == ""


def nodes(count: int, more: str = "", cluster: str = "") -> str:
    """Return a cluster of `count` plain nodes."""
    rows = "\n".join(f'n{n} = {{ address = "10.0.0.{n + 1}" }}' for n in range(count))
    vip = '[vip.v]\naddress = "10.0.0.99/24"\ninterface = "eth0"'
    return f'[cluster]\nname = "c"\n{cluster}\n[nodes]\n{rows}\n{more}\n{vip}\n'


WITNESSES = """\
w = { address = "10.0.0.9", role = "witness" }
x = { address = "10.0.0.8", role = "witness" }"""
DISAPPOINTING = [
    (nodes(1), ["there is only one node", "nothing can take over"]),
    (nodes(2), ["when either one dies, no node holds the VIP", "2 of 2", "set two_node"]),
    (nodes(2, cluster='tie_breaker = "n1"'), ["no failover from n1", "3 of 5, and n1 alone"]),
    (nodes(4), ["is even (4) and there is no tie_breaker", "3 of 4"]),
    (
        nodes(2, 'w = { address = "10.0.0.9", weight = 3 }'),
        ["`w` alone is a quorum (3 of 5)", "the others can never elect a coordinator"],
    ),
    (nodes(1, WITNESSES), ["only one node is not a witness"]),
    (nodes(3).partition("[vip")[0], ["neither a [vip.NAME] nor an escalation hook"]),
    (nodes(3) + '[hooks]\nde_escalation_timeout = "1s"\n', ["has no effect without"]),
    (nodes(3, cluster='timing = "watchdog"'), ["and there is none", "2.6 s instead of 1.4 s"]),
    (nodes(3, cluster='watchdog_timeout = "5s"'), ["has no effect without `watchdog_device`"]),
    (
        nodes(2, 'w = { address = "fd00::9" }'),
        ["these two cannot communicate", "the IPv4 address of `w`"],
    ),
    (nodes(3, cluster='listen = "fd00::1"'), ["the nodes have IPv4 addresses"]),
]


@pytest.mark.parametrize(("text", "sentences"), DISAPPOINTING)
def test_cluster_that_is_probably_misconfigured_is_warned_about(
    text: str, sentences: list[str], tmp_path: Path
) -> None:
    """The cluster is safe, so it may run, but the user should know before the first failure."""
    found = warnings(tmp_path, text)
    for sentence in sentences:
        assert sentence in found


@pytest.mark.parametrize(
    "text",
    [
        nodes(3),
        nodes(5),
        nodes(4, cluster='tie_breaker = "n0"'),
        nodes(3, cluster=f'timing = "watchdog"\nself_fence = "watchdog"\n{DEVICE}'),
        nodes(3, cluster='self_fence = "sysrq"\ngate = "nft"'),
        nodes(3, cluster='timing = "extreme"'),
        nodes(3, cluster='listen = "::"'),
    ],
    ids=["three", "five", "four with tie-breaker", "with a device", "sysrq", "extreme", "listen"],
)
def test_good_cluster_gives_no_warning(text: str, tmp_path: Path) -> None:
    assert warnings(tmp_path, text) == ""


def links(*interfaces: str, address: str = "fe80::1/64") -> str:
    """Return VIPs that all have the same address, one for each interface."""
    rows = [f"[vip.v{n}]\naddress = '{address}'\ninterface = {i}" for n, i in enumerate(interfaces)]
    return nodes(3).partition("[vip")[0] + "\n".join(rows)


def test_a_link_local_vip_may_be_on_several_networks(tmp_path: Path) -> None:
    """Routers use the same gateway address on all networks; other addresses must be unique."""
    assert errors(tmp_path, links('"eth0"', '"eth1"')) == []
    here = '{ n0 = "eth0", n1 = "eth0", n2 = "eth2" }'
    assert "is already the address of [vip.v0]" in errors(tmp_path, links(here, '"eth2"'))[0]
    assert errors(tmp_path, links(here, '"eth1"')) == []
    assert "already" in errors(tmp_path, links('"eth0"', '"eth1"', address="fd00::1/64"))[0]


@pytest.mark.parametrize("address", ["10.0.0.99/2", "fd00::99/6"])
def test_a_vip_with_a_mistake_in_its_prefix_length_is_warned_about(
    address: str, tmp_path: Path
) -> None:
    """The kernel would search a quarter of the Internet on that interface."""
    found = warnings(tmp_path, nodes(3).replace("10.0.0.99/24", address))
    assert "an implausibly short prefix length" in found


def test_names_that_a_state_record_cannot_hold_are_refused(tmp_path: Path) -> None:
    """Otherwise the node would fail when it stores its first record."""
    rows = [f'{"n" * 60}{n:02} = {{ address = "10.0.0.{n + 1}" }}' for n in range(31)]
    text = '[cluster]\nname = "c"\nauthkey_file = "/k"\n[nodes]\n' + "\n".join(rows)
    (found,) = [fault for fault in errors(tmp_path, text) if "too long in total" in fault]
    assert "use names of at most 49 characters" in found


def test_notify_scripts_need_no_vip(tmp_path: Path) -> None:
    text = nodes(3).partition("[vip")[0] + '[notify.VI_1]\nnotify_master = "true"\n'
    assert loaded(tmp_path, text).warnings == ()
