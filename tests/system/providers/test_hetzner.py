"""The provider `hetzner`, with the real hcloud library, against a mock of the API."""

import math
import threading
from dataclasses import replace

import pytest

from harness.clouds import (
    FLOATING_IP,
    FLOATING_NETWORK,
    READ_ONLY_TOKEN,
    TOKEN,
    Reply,
    hetzner_cloud,
    hetzner_error,
)
from harness.processes import put_script
from tests.system.operator_actions import quorumdog
from tests.system.providers.calls import (
    PEER,
    Provider,
    client_side_lost,
    example_cluster,
    expect_misconfigured,
    packaged_python,
    wait_for_arrival,
)
from watchdog.cli.demo.lab import CLIENT_ADDRESS, run
from watchdog.providers.protocol import State

DROP_POST = """table ip partition { chain input {
    type filter hook input priority 0; meta l4proto tcp @th,256,32 0x504f5354 counter drop
}; }"""
"""Matches "POST" after a TCP header with timestamps."""


@pytest.fixture
def cloud(hosts):
    with hetzner_cloud(hosts) as mock:
        yield mock


@pytest.fixture
def provider(hosts, cloud):
    return Provider(hosts, "hetzner", FLOATING_IP, cloud.params, f"{TOKEN}\n")


@pytest.mark.parametrize("shows_target_early", [False, True])
def test_an_address_is_pending_and_locked_until_its_action_ends(
    cloud, provider, shows_target_early
):
    cloud.move_s, cloud.shows_target_early = math.inf, shows_target_early
    assert provider.claim().state is State.PENDING
    assert provider.report().state is State.PENDING
    assert provider.claim("beta").state is State.PENDING
    cloud.move_s = 0
    assert provider.claim().state is State.HERE
    report = provider.report("beta")
    assert report.state is State.ELSEWHERE
    assert report.detail.endswith("server 101")
    assert cloud.claims() == ["alpha", "beta"]


def test_an_ipv6_address_is_found_by_its_network_on_a_later_page(cloud, provider):
    for number in range(120):
        cloud.add(f"2001:db8:20:{number}::/64")
    replace(provider, address="2001:db8:20:119::5").claim()
    assert cloud.holder("2001:db8:20:119::/64") == "alpha"


def test_a_failed_action_is_reported(cloud, provider):
    cloud.fails_actions = True
    provider.claim()
    assert "no server, and action 1 failed" in provider.report().detail


def test_an_address_is_unassigned_first_if_the_api_demands_it(cloud, provider):
    cloud.needs_unassign, cloud.floating_ips[0]["server"] = True, cloud.servers["beta"]
    assert provider.claim().state is State.PENDING
    provider.claim()
    assert cloud.holder() == "alpha"


@pytest.mark.parametrize(
    ("reply", "state", "pause_s"),
    [
        (hetzner_error(429, "rate_limit_exceeded", ("RateLimit-Reset", "9" * 10)), "unknown", 5),
        (hetzner_error(503, "unavailable", ("Retry-After", "17")), "unknown", 17),
        (hetzner_error(409, "conflict"), "pending", 0),
        (Reply(502, "<html>"), "unknown", 0),
        (Reply(200, "<html>"), "unknown", 0),
        (Reply(200, "{}"), "unknown", 0),
    ],
)
def test_a_failed_claim_is_not_repeated(cloud, provider, reply, state, pause_s):
    cloud.intercept = lambda request: reply if request.method == "POST" else None
    answer = provider.claim()
    assert (answer.state, answer.retry_after_s) == (state, pause_s)
    assert cloud.claims() == ["alpha"]


def test_an_api_that_hangs_or_is_unreachable_gives_unknown(cloud, provider):
    done = threading.Event()
    cloud.intercept = lambda _: done.wait(60) and Reply(504)
    assert replace(provider, deadline_ms=1000).report()[:2] == ("unknown", "no reply within 0.9 s")
    done.set()
    for key in cloud.params:
        answer = provider.with_params(**{key: f"http://{CLIENT_ADDRESS}:9"}).report()
        assert answer.state is State.UNKNOWN
        assert answer.detail.endswith(":9: Connection refused")


def test_the_kernel_does_not_retransmit_the_claim_of_a_killed_process(hosts, cloud, provider):
    run(hosts.as_client("nft", "-f", "-"), DROP_POST)
    rules = hosts.as_client("nft", "list", "table", "partition")
    try:
        with provider.start("claim") as process:
            hosts.wait("the dropped claim", lambda: "packets 0 " not in run(rules), 30)
            process.kill()
        assert not run(hosts.lab.command("alpha", ["ss", "-Htn", "dst", CLIENT_ADDRESS]))
    finally:
        run(hosts.as_client("nft", "delete", "table", "partition"))
    assert not cloud.claims()


def test_an_access_test_names_each_mistake_and_changes_nothing(cloud, provider):
    before = repr(cloud.floating_ips)
    assert provider.test_access().state is State.ELSEWHERE
    for change, problem, remedy in [
        ({"secret": "wrong"}, "rejects the API token", "Read & Write"),
        ({"secret": READ_ONLY_TOKEN}, "token_readonly", "Read & Write"),
        ({"secret": f"TOKEN='{TOKEN}'"}, "only the token", "Read & Write"),
        ({"address": "203.0.113.99"}, "no floating IP 203.0.113.99", "`address`"),
    ]:
        expect_misconfigured(replace(provider, **change).test_access(), problem, remedy)
    cloud.project.remove(cloud.servers["beta"])
    expect_misconfigured(provider.test_access("beta"), "not in the project", "transfer")
    assert (repr(cloud.floating_ips), cloud.claims()) == (before, [])
    cloud.floating_ips[0]["blocked"] = True
    expect_misconfigured(provider.test_access(), "blocked", "support")


def test_a_server_needs_a_primary_ip_of_the_family_and_the_same_network_zone(cloud, provider):
    cloud.server_details["public_net"]["ipv6"] = None
    assert provider.test_access().state is State.ELSEWHERE
    answer = replace(provider, address="2001:db8:10::1").test_access()
    expect_misconfigured(answer, "no Primary IPv6", "assign")
    distant = {"location": {"network_zone": "us-east"}}
    for details in (distant, {"datacenter": distant}):
        cloud.server_details = details
        expect_misconfigured(provider.test_access(), "zone us-east", "eu-central")


def test_a_package_uses_the_library_of_the_distribution_or_names_it(cloud, provider, tmp_path):
    packaged = replace(provider, python=packaged_python(tmp_path))
    cloud.intercept = lambda _: hetzner_error(429, "rate_limit_exceeded")
    assert (packaged.claim().state, len(cloud.requests)) == (State.UNKNOWN, 1)
    cloud.intercept = lambda _: None
    packaged.claim()
    assert packaged.test_access().state is State.HERE
    hide = 'mount -t tmpfs none /usr/lib/python3/dist-packages && exec "$0" "$@"'
    put_script(tmp_path / "bare", f"exec unshare -m sh -c '{hide}' {packaged.python} \"$@\"")
    answer = replace(provider, python=str(tmp_path / "bare")).test_access()
    expect_misconfigured(answer, "hcloud is not installed", "`apt install python3-hcloud`")
    (next(tmp_path.glob("lib/*/site-packages")) / "hcloud").mkdir()
    expect_misconfigured(packaged.test_access(), "missing or unreadable", "umask 022")


def test_the_example_recovers_from_a_slow_move_to_a_node_that_has_failed(hosts, cloud):
    def holders():
        return {cloud.holder(FLOATING_IP), cloud.holder(FLOATING_NETWORK)}

    with example_cluster(hosts, "quorumdog.conf", cloud.params, TOKEN) as cluster:
        first = cluster.wait_healthy(60)
        assert holders() == {first}
        cloud.move_s = math.inf
        assert quorumdog(cluster, first, "switchover", PEER[first]).returncode == 0
        cluster.wait("both claims", lambda: cloud.claims().count(PEER[first]) >= 2, 30)
        cluster.cut(PEER[first])
        try:
            assert cluster.wait_coordinator(other_than=PEER[first]) == first
            cloud.move_s = 0
            assert holders() == {PEER[first]}
            cluster.wait("the correction", lambda: holders() == {first}, 60)
            wait_for_arrival(cluster, first)
        finally:
            cluster.heal(PEER[first])
        assert cluster.wait_healthy(60) == first
        assert FLOATING_IP in hosts.lab.addresses(first)
        assert FLOATING_IP not in hosts.lab.addresses(PEER[first])
        with client_side_lost(cluster, first):
            assert holders() == {PEER[first]}
        (hosts.folder / "credentials").write_text(READ_ONLY_TOKEN)
        check = quorumdog(cluster, first, "check")
        assert check.returncode != 0
        assert "Read & Write" in check.stdout + check.stderr
