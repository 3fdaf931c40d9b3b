"""The plan: all settings of a node, which guardian and node process do not validate again."""

import json
from pathlib import Path

import pytest

from tests.unit.watchdog.config.samples import GOOD, loaded
from watchdog.config.plan import resolve, table_digests
from watchdog.config.timing import timing_for
from watchdog.plan.model import parse_plan

FULL = f"""{GOOD}
[vip.six]
address = "fd00::100/64"
interface = "eth1"
[hooks]
escalation = "/etc/hooks/up"
de_escalation = ["/etc/hooks/down", "now"]
order = "hook-first"
user = "postgres"
[ipc]
group = "adm"
admin_uids = [1000]
"""


def test_plan_is_json_that_the_node_can_parse(tmp_path: Path) -> None:
    """All values can be written as JSON, and `parse_plan` reads them."""
    plan = resolve(loaded(tmp_path, FULL), "gamma", record="/tmp/r")
    parsed = parse_plan(json.dumps(plan))
    assert parsed.node.name == "gamma"
    assert [member.name for member in parsed.node.members if member.is_witness] == ["gamma"]
    assert parsed.timing == timing_for("default", hook=True)
    assert [member.name for member in parsed.node.peers] == ["alpha", "beta"]
    assert parsed.node.record == "/tmp/r"
    assert parsed.node.ipc.group == "adm"


def test_plan_has_the_guardians_part(tmp_path: Path) -> None:
    """With address families, prefixes, argument lists and time limits."""
    plan = resolve(loaded(tmp_path, FULL), "alpha")
    assert plan["vips"] == [
        {"name": "db", "address": "10.0.0.100", "prefix": 24, "family": 4, "interface": "eth0"},
        {"name": "six", "address": "fd00::100", "prefix": 64, "family": 6, "interface": "eth1"},
    ]
    assert plan["hooks"] == {
        "escalation": ["/etc/hooks/up"],
        "de_escalation": ["/etc/hooks/down", "now"],
        "state_change": None,
        "escalation_timeout_ms": 10_000,
        "de_escalation_timeout_ms": 500,
        "order": "hook-first",
        "user": "postgres",
    }
    assert plan["timing_ms"]["retry"] == [50, 150]
    assert plan["timing_ms"]["hard"] == 1600


def test_an_interface_may_have_another_name_on_each_node(tmp_path: Path) -> None:
    """The file and its digest are the same on all nodes; a witness needs no interface."""
    file = loaded(tmp_path, GOOD.replace('"eth0"', '{ alpha = "eth0", beta = "ens3" }'))
    names = [resolve(file, node)["vips"][0]["interface"] for node in ("alpha", "beta", "gamma")]
    assert names == ["eth0", "ens3", ""]


def test_plan_has_the_settings_that_can_reset_the_machine(tmp_path: Path) -> None:
    """The settings that may reset the machine. A witness never holds a VIP, so it has none."""
    assert "ticket" in resolve(loaded(tmp_path), "alpha")["timing_ms"]
    plain = resolve(loaded(tmp_path), "alpha")
    assert (plain["gate"], plain["self_fence"]) == ("auto", "off")
    assert plain["watchdog"] == {"device": "", "timeout_ms": 2000}
    lines = 'timing = "watchdog"\ngate = "nft"\nself_fence = "watchdog"\n'
    lines += 'watchdog_device = "/dev/watchdog1"\nwatchdog_timeout = "5s"\n[nodes]'
    file = loaded(tmp_path, GOOD.replace("[nodes]", lines))
    plan, witness = resolve(file, "alpha"), resolve(file, "gamma")
    assert (plan["gate"], plan["self_fence"]) == ("nft", "watchdog")
    assert plan["watchdog"] == {"device": "/dev/watchdog1", "timeout_ms": 5000}
    assert plan["timing_ms"] == witness["timing_ms"]
    assert plan["timing_ms"]["hard"] == 5400
    assert (witness["watchdog"]["device"], witness["self_fence"]) == ("", "off")


def test_plan_without_a_hook_reserves_no_time_for_one(tmp_path: Path) -> None:
    plan = resolve(loaded(tmp_path), "alpha")
    assert plan["timing_ms"]["deesc"] == 0
    assert plan["timing_ms"]["hard"] == 1200


def test_membership_is_the_same_on_every_node(tmp_path: Path) -> None:
    """Only the name of the node and its addresses differ."""
    file = loaded(tmp_path, FULL)
    one, other = (resolve(file, name) for name in ("alpha", "beta"))
    differing = {key for key in one if one[key] != other[key]}
    assert differing == {"node", "node_process"}
    mine, theirs = one["node_process"], other["node_process"]
    assert {key for key in mine if mine[key] != theirs[key]} == {"listen", "address"}


@pytest.mark.parametrize(
    ("wanted", "own", "listen"),
    [
        ("::", "10.0.0.11", "0.0.0.0"),
        ("0.0.0.0", "fd00::11", "::"),
        ("::", "fd00::11", "::"),
        ("10.0.0.99", "10.0.0.11", "10.0.0.99"),
    ],
)
def test_listening_at_all_addresses_uses_the_family_of_the_peers(
    wanted: str, own: str, listen: str, tmp_path: Path
) -> None:
    """An IPv6 socket reports 10.0.0.12 as `::ffff:10.0.0.12`, which matches no member."""
    text = GOOD.replace("[nodes]", f'listen = "{wanted}"\n[nodes]').replace("10.0.0.11", own)
    assert resolve(loaded(tmp_path, text), "alpha")["node_process"]["listen"] == listen


def test_credential_is_resolved_to_its_file(tmp_path: Path) -> None:
    """The guardian needs a path."""
    file = loaded(tmp_path, GOOD.replace("[nodes]", 'authkey_file = "credential:key"\n[nodes]'))
    plan = resolve(file, "alpha", env={"CREDENTIALS_DIRECTORY": "/run/credentials/q"})
    assert plan["authkey_file"] == "/run/credentials/q/key"


def changed(folder: Path, old: str, new: str) -> set[str]:
    """Return the groups whose digests change when `old` is replaced by `new`."""
    before = table_digests(loaded(folder, FULL).config)
    after = table_digests(loaded(folder, FULL.replace(old, new)).config)
    return {group for group in before if before[group] != after[group]}


def test_a_difference_between_files_changes_the_digest_of_its_table(tmp_path: Path) -> None:
    """So `status` can tell which part of the file differs."""
    assert changed(tmp_path, "priority = 3", "priority = 4") == {"nodes"}
    assert changed(tmp_path, "10.0.0.100/24", "10.0.0.101/24") == {"vip"}
    assert changed(tmp_path, "/etc/hooks/up", "/etc/hooks/go") == {"hooks"}
    assert changed(tmp_path, "[ipc]", '[timing]\nsoft = "1s"\n[ipc]') == {"timing"}
    assert changed(tmp_path, '"adm"', '"wheel"') == {"ipc"}
    assert changed(tmp_path, "[nodes]", 'on_conflict = "takeover"\n[nodes]') == {"cluster"}


def test_options_that_may_differ_between_machines_are_in_no_digest(tmp_path: Path) -> None:
    """Directories and the log format may differ between machines."""
    for line in ('data_dir = "/x"', 'run_dir = "/y"', 'log_format = "json"', 'listen = "::"'):
        assert changed(tmp_path, "[nodes]", f"{line}\n[nodes]") == set()


def test_digest_has_sixteen_hexadecimal_digits(tmp_path: Path) -> None:
    """Eight bytes are enough to notice accidental differences."""
    digests = table_digests(loaded(tmp_path).config)
    assert all(len(bytes.fromhex(digest)) == 8 for digest in digests.values())


def test_plan_has_the_watchdog_timeout_that_the_profile_derives(tmp_path: Path) -> None:
    lines = 'timing = "relaxed"\nwatchdog_device = "/dev/watchdog1"\n[nodes]'
    plan = resolve(loaded(tmp_path, GOOD.replace("[nodes]", lines)), "alpha")
    assert plan["watchdog"]["timeout_ms"] == 8000
