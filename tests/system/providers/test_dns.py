"""The provider `dns`, with the real dnspython, against real Knot and BIND servers."""

import select
import socket
from contextlib import contextmanager
from dataclasses import replace

import pytest

from harness.clouds import connect
from harness.name_servers import EPOCH_NAME, NAME, ZONE, name_server
from tests.system.operator_actions import quorumdog
from tests.system.providers.calls import (
    PEER,
    Provider,
    answer_of,
    client_side_lost,
    example_cluster,
    expect_misconfigured,
    packaged_python,
    wait_for_arrival,
)
from watchdog.cli.demo.lab import CLIENT_ADDRESS
from watchdog.cli.demo.observer import inside
from watchdog.providers.protocol import State, warning_in

ON_BOTH = pytest.mark.parametrize("server", ["knot", "bind"], indirect=True)
OPCODE_UPDATE = 5


@pytest.fixture
def server(hosts, request):
    with name_server(hosts, getattr(request, "param", "knot")) as started:
        yield started


@pytest.fixture
def provider(hosts, server):
    return Provider(hosts, "dns", NAME, {"server": CLIENT_ADDRESS}, server.key)


def receive(connection):
    length = connection.recv(2, socket.MSG_WAITALL)
    return length + connection.recv(int.from_bytes(length), socket.MSG_WAITALL)


@contextmanager
def rejected_late_claim(provider, node, epoch):
    """Relay the queries of a claim, but deliver its update only after the block."""
    hosts = provider.hosts
    with inside(hosts.lab.network, lambda: socket.create_server((CLIENT_ADDRESS, 0))) as relay:
        process = provider.with_params(port=str(relay.getsockname()[1])).start("claim", node, epoch)
        while relay in select.select([relay, process.stdout], [], [], 60)[0]:
            with relay.accept()[0] as client:
                message = receive(client)
                if message[4] >> 3 == OPCODE_UPDATE:
                    yield
                with connect(hosts, 53) as upstream:
                    upstream.sendall(message)
                    client.sendall(receive(upstream))
    assert "another update came first" in answer_of(process).detail


@ON_BOTH
def test_a_late_update_is_rejected(hosts, server, provider):
    with rejected_late_claim(provider, "beta", 1):  # no epoch is stored yet
        assert provider.claim("alpha", 2).state is State.HERE
    with rejected_late_claim(provider, "beta", 3):  # the name already points to the successor
        assert provider.report("alpha", 4).state is State.PENDING
        assert provider.claim("alpha", 4).state is State.HERE
    assert server.lookup() == [f"10 {hosts.address('alpha')}"]
    assert server.lookup(EPOCH_NAME, "TXT") == ['10 "cluster=web epoch=4 node=alpha"']


@ON_BOTH
def test_a_former_key_in_a_comment_is_ignored(server, provider):
    secret = f"# hmac-sha256:quorumdog:d3Jvbmc=\n{server.key}"
    assert replace(provider, secret=secret).test_access().state is State.ELSEWHERE


def test_a_lower_epoch_or_another_cluster_is_refused(hosts, server, provider):
    provider.claim("alpha", 10)
    remedy = f"delete the TXT record {EPOCH_NAME}"
    expect_misconfigured(provider.claim("beta", 9), "epoch 10", remedy)
    expect_misconfigured(replace(provider, cluster="db").claim("beta", 11), "cluster web", remedy)
    assert server.lookup() == [f"10 {hosts.address('alpha')}"]


def test_both_families_are_set_with_the_library_of_the_distribution(server, provider, tmp_path):
    server.update(f"add {NAME}. 300 A 192.0.2.8", f"add {NAME}. 300 A 192.0.2.9")
    provider = replace(provider, python=packaged_python(tmp_path))
    provider = provider.with_params(target="192.0.2.9, 2001:DB8:0::9", ttl="3")
    assert provider.test_access().state is State.ELSEWHERE
    provider.claim()
    assert server.lookup() + server.lookup(kind="AAAA") == ["3 192.0.2.9", "3 2001:db8::9"]
    assert provider.report().state is State.HERE


@ON_BOTH
def test_an_access_test_names_each_mistake_and_changes_nothing(server, provider):
    provider.claim("beta")
    before = server.lookup("example.com", "SOA")
    assert provider.test_access().state is State.ELSEWHERE
    for change, problem, remedy in [
        ({"secret": "hmac-sha256:quorumdog:d3Jvbmc="}, "rejects the TSIG key", "secret"),
        ({"secret": server.secret}, "no valid TSIG key", "tsig-keygen"),
        ({"address": "mail.example.com"}, "refuses the update", "_quorumdog"),
        ({"address": "www.example.org"}, "not authoritative|no zone", "`address`"),
        ({"address": "alias.example.com"}, "is a CNAME", "replace"),
    ]:
        expect_misconfigured(replace(provider, **change).test_access(), problem, remedy)
    assert provider.with_params(port="9").test_access().state is State.UNKNOWN
    assert server.lookup("example.com", "SOA") == before


def test_a_record_of_the_other_family_is_kept_and_reported(server, provider):
    server.update(f"add {NAME}. 10 A 192.0.2.8")
    provider = provider.with_params(target="2001:db8::9")
    provider.claim()
    answer = provider.report()
    assert answer.state is State.HERE
    assert "A record 192.0.2.8" in warning_in(answer.remedy).text


@pytest.mark.parametrize("software", ["knot", "bind"])
def test_only_a_real_cname_at_the_name_of_the_epoch_prevents_a_claim(hosts, software):
    zone = ZONE.partition("* TXT")[0] + "* CNAME @\n@ TXT other\n_quorumdog.ns CNAME @\n"
    with name_server(hosts, software, zone, "example.com") as server:
        apex = Provider(hosts, "dns", "example.com", {"server": CLIENT_ADDRESS}, server.key)
        assert apex.test_access().state is State.ELSEWHERE
        assert apex.claim().state is apex.report().state is State.HERE
        answer = replace(apex, address="ns.example.com").test_access()
        expect_misconfigured(answer, "_quorumdog.ns.example.com is a CNAME", "delete")


def test_the_example_replaces_an_earlier_cluster_and_fails_over(hosts, server, provider):
    replace(provider, cluster="demo").claim("gamma", 10**15)
    with example_cluster(hosts, "dns.conf", provider.params, server.key) as cluster:
        first = cluster.wait_coordinator(seconds=60)
        remedy = f"delete the TXT record {EPOCH_NAME}"
        cluster.wait("the remedy", lambda: remedy in str(cluster.status(first)["failover"]), 30)
        server.update(f"delete {EPOCH_NAME}. TXT")
        first = cluster.wait_healthy(60)
        assert server.lookup() == [f"10 {hosts.address(first)}"]
        server.update(f"add {NAME}. 10 AAAA 2001:db8::a")
        with client_side_lost(cluster, first):
            assert server.lookup() == [f"10 {hosts.address(PEER[first])}"]
        first = cluster.wait_healthy(60)
        cluster.wait("the warning", lambda: "AAAA" in str(cluster.status(first)["failover"]), 30)
        check = quorumdog(cluster, PEER[first], "check")
        assert (check.returncode, "AAAA" in check.stdout + check.stderr) == (0, True)
        cluster.kill(first, "guardian")
        wait_for_arrival(cluster, PEER[first])
        assert server.lookup() == [f"10 {hosts.address(PEER[first])}"]
