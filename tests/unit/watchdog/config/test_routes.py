"""`routes` and `label` of a VIP: their syntax, their limits, and other versions."""

import json

import pytest

from tests.unit.watchdog.config.samples import errors
from tests.unit.watchdog.config.test_reloading import started
from tests.unit.watchdog.config.test_vips import with_vips
from watchdog.config import routes
from watchdog.config.reloading import obstacles
from watchdog.config.routes import parse_route
from watchdog.guardian import ledger
from watchdog.plan.model import ROUTES_MAX, VIPS_MAX, NextHop, VipPlan, parse_plan

VIP = with_vips(0) + '[vip.web]\naddress = "10.0.0.100/24"\ninterface = "eth0"\n'


@pytest.mark.parametrize(
    ("written", "meaning"),
    [
        ("src 10.0.0.9 to 0/0 gw 10.0.0.1 tab 7", "default via 10.0.0.1 src 10.0.0.9 table 7"),
        ("10.1.0.1 no_track", "10.1.0.1/32 dev eth0 scope link table main metric 0"),
        ("default via inet6 fe80::1", "::/0 via fe80::1 dev eth0 metric 1"),
        ("blackhole default6", "::/0 blackhole dev lo"),
        ("any via 10.0.0.1 or 10.0.0.2", "any nexthop via 10.0.0.1 nexthop via 10.0.0.2 weight 1"),
    ],
)
def test_keepalived_and_iproute2_spell_the_same_route(written, meaning):
    assert parse_route(written, "eth0") == parse_route(meaning, "eth9")


@pytest.mark.parametrize(
    ("route", "words"),
    [
        ("", "no destination"),
        ("10.1.0.1/24", "its network is 10.1.0.0/24"),
        ("10.1.0.0/33", "10.1.0.0/33"),
        ("10.1.0.0/24 10.0.0.1", "more than one destination"),
        ("default via", "`via` needs a value"),
        ("10.1.0.0/24 via fd00::1", "not a unicast IPv4 address"),
        ("default metric 4294967296", "needs a number"),
        ("default dev eth0:1", "not an interface name"),
        ("default realm 5", "`realm` is not supported"),
        ("default proto static", "remove `proto`"),
        ("blackhole default via 10.0.0.1", "has no gateway"),
        ("default via 10.0.0.1 scope link", "cannot have the scope"),
        ('::/0 via fd00::1", "::/0 via fd00::2', "same table and metric"),
    ],
)
def test_an_invalid_route_is_refused_with_the_reason(tmp_path, route, words):
    (error,) = errors(tmp_path, f'{VIP}routes = ["{route}"]')
    assert words in error


def test_a_label_needs_ipv4_and_must_fit(tmp_path):
    assert "only for IPv4" in errors(tmp_path, with_vips(1) + 'label = ":1"')[0]
    assert "eth0:12345678901 is too long" in errors(tmp_path, VIP + 'label = ":12345678901"')[0]


def test_routes_count_towards_the_time_for_removing_the_vips(tmp_path):
    many = [f"10.1.{n}.0/24" for n in range(30)]
    assert errors(tmp_path, f"{with_vips(1, 'extreme')}routes = {many[1:]}") == []
    assert "31 VIPs and routes" in errors(tmp_path, f"{with_vips(1, 'extreme')}routes = {many}")[0]


def test_a_table_name_is_resolved_if_this_machine_knows_it(tmp_path, monkeypatch):
    (tmp_path / "rt_tables").write_text("#1 isp\n2 isp2\n0x10\tisp # first\n")
    monkeypatch.setattr(routes, "TABLE_DIRECTORIES", (tmp_path,))
    assert parse_route("default table isp", "eth0").table == 16
    assert parse_route("default table other", "eth0").table == "other"


def test_routes_and_label_reach_the_plan_but_not_that_of_an_older_daemon(tmp_path):
    running = started(tmp_path, VIP)
    wanted = started(tmp_path, VIP + 'label = ":1"\nroutes = ["default via 10.0.0.1"]')
    plan = parse_plan(json.dumps(wanted))
    assert (plan.vips[0].label, plan.routes[0].hops) == ("eth0:1", (NextHop("10.0.0.1", ""),))
    assert running["node_process"]["config_digests"] != wanted["node_process"]["config_digests"]
    assert list(obstacles(running, wanted)) == []
    del running["routes"]
    assert "does not support `routes`" in next(obstacles(running, wanted)).what


def test_released_versions_can_read_the_longest_stored_list(tmp_path):
    address, name, most = ":".join(["fd12"] * 8), "e" * 15, 2**32 - 1
    numbers = " ".join(f"{k} {most}" for k in ("metric", "mtu", "advmss", "initcwnd", "initrwnd"))
    route = parse_route(f"{address} via {address} src {address} dev {name} {numbers}", "")
    vip = VipPlan("n" * 63, address, 128, 6, name, name)
    assert ledger.write_vips(str(tmp_path), (vip,) * 2 * VIPS_MAX, (route,) * 2 * ROUTES_MAX) == ""
    stored = json.loads((tmp_path / ledger.VIPS_FILE).read_bytes()[: 256 * 1024])
    assert stored["vips"][0] == ["n" * 63, address, 128, 6, name]
