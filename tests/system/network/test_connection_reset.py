"""A client that waits on a TCP connection to a VIP gets an error after the VIP has moved."""

import re
import select
import socket
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Final

import pytest

from harness.cluster import SystemCluster, run_cluster
from harness.deadlines import until
from tests.system.operator_actions import switch_over
from watchdog.cli.demo.lab import INTERFACE, VIP, VIP6, run
from watchdog.cli.demo.observer import inside
from watchdog.guardian.network import tcp_reset
from watchdog.plan.model import VipPlan
from watchdog.shell.connection_reset import BATCH, REPEAT_S
from watchdog.system import tcp_sockets

PATIENCE_S: Final = 30
VIPS: Final = (VipPlan("four", VIP, 24, 4, INTERFACE), VipPlan("six", VIP6, 64, 6, INTERFACE))

Pair = tuple[socket.socket, socket.socket]
"""The client's end and the server's end."""


class SilentService(ExitStack):
    """An IPv4 listener and a dual-stack listener on the coordinator. They never send."""

    def __init__(self, cluster: SystemCluster) -> None:
        super().__init__()
        self.node = cluster.wait_healthy()
        self.namespace = cluster.lab.places[self.node].namespace
        self._outside = cluster.lab.network
        self._plain, self._dual = inside(self.namespace, self._listen)

    def _listen(self) -> Pair:
        dual = socket.create_server(("", 0), family=socket.AF_INET6, dualstack_ipv6=True)
        return self.enter_context(socket.create_server(("", 0))), self.enter_context(dual)

    def connect(self, address: str, namespace: str = "", *, is_dual: bool = True) -> Pair:
        """Connect from `namespace`, by default from outside the cluster."""
        listener = self._dual if is_dual else self._plain
        target = address, listener.getsockname()[1]
        client = inside(
            namespace or self._outside, lambda: socket.create_connection(target, PATIENCE_S)
        )
        server = listener.accept()[0]
        server.settimeout(PATIENCE_S)
        return self.enter_context(client), self.enter_context(server)

    def connect_each_kind(self, namespace: str = "") -> list[Pair]:
        """IPv4, IPv4 to the dual-stack listener, and IPv6."""
        kinds = (VIP, False), (VIP, True), (VIP6, True)
        return [self.connect(address, namespace, is_dual=is_dual) for address, is_dual in kinds]

    def records(self, *addresses: str) -> bytes:
        """The coordinator's connections on these addresses."""
        packed = {
            socket.inet_pton(socket.AF_INET6 if ":" in one else socket.AF_INET, one)
            for one in addresses
        }
        found = inside(self.namespace, lambda: list(tcp_sockets.open_connections(packed)))
        assert found
        return b"".join(connection.encode() for connection in found)


@pytest.fixture(scope="module")
def cluster() -> Iterator[SystemCluster]:
    """Three nodes with the kernel gate."""
    with run_cluster(3) as running:
        yield running


@pytest.fixture
def service(cluster: SystemCluster) -> Iterator[SilentService]:
    """The service on the present coordinator."""
    with SilentService(cluster) as made:
        yield made


def _expect_errors(pairs: list[Pair]) -> None:
    for end in (end for pair in pairs for end in pair):
        with pytest.raises(ConnectionError):
            end.recv(1)


def _expect_alive(pairs: list[Pair]) -> None:
    for client, server in pairs:
        client.send(b"?")
        server.send(server.recv(1))
        assert client.recv(1) == b"?"


def test_a_switchover_resets_both_ends_wherever_the_client_runs(cluster: SystemCluster) -> None:
    """Also on the former and on the new holder. A connection to the node's own address stays."""
    for _ in range(2):  # a node that held the VIPs before keeps its cached IPv6 routes
        with SilentService(cluster) as service:
            pairs = [pair for _ in range(BATCH) for pair in service.connect_each_kind()]
            for place in cluster.lab.places.values():
                pairs += service.connect_each_kind(place.namespace)
            direct = service.connect(cluster.lab.places[service.node].address)
            switch_over(cluster, service.node, "--wait")
            _expect_errors(pairs)
            _expect_alive([direct])


def test_a_daemon_that_stops_hands_its_connections_over_first(
    cluster: SystemCluster, service: SilentService
) -> None:
    """The clients need not wait for its next start."""
    pairs = service.connect_each_kind()
    assert cluster.stop(service.node) == 0
    try:
        _expect_errors(pairs)
    finally:
        cluster.start(service.node)


def test_the_connections_of_a_killed_daemon_are_reset_at_its_next_start(
    cluster: SystemCluster, service: SilentService
) -> None:
    """The kernel still has the sockets."""
    pairs = service.connect_each_kind()
    cluster.kill(service.node, "guardian")
    cluster.wait_coordinator(other_than=service.node)
    cluster.stop(service.node)
    cluster.start(service.node)
    _expect_errors(pairs)


def test_clients_are_reset_after_a_partition_even_if_the_old_sockets_are_gone(
    cluster: SystemCluster, service: SilentService
) -> None:
    """The sockets of a killed server time out during a long partition."""
    pairs = service.connect_each_kind()
    before = len(cluster.log(service.node))
    cluster.cut(service.node)
    try:
        cluster.wait_coordinator(other_than=service.node)
        until("the list", lambda: "connections_left" in cluster.log(service.node)[before:])
        records = service.records(VIP, VIP6)
        inside(service.namespace, lambda: tcp_reset.abort(VIPS, records))
    finally:
        cluster.heal(service.node)
    _expect_errors(pairs)


def test_the_successor_resets_the_clients_of_a_holder_that_stays_unreachable() -> None:
    """The list shows in the TCP counters: a witness gets the same heartbeats, but no list."""
    nodes = {"delta": 'role = "witness"'}
    with run_cluster(4, nodes=nodes) as cluster, SilentService(cluster) as service:
        standbys = sorted({"alpha", "beta", "gamma"} - {service.node})

        def surplus() -> list[int]:
            query = ["ss", "-HtniO", "state", "established", "( sport = :9000 or dport = :9000 )"]
            report = run(cluster.lab.command(service.node, query))
            found = re.findall(r"\S+:\d+ +(\S+):\d+ .*bytes_acked:(\d+)", report)
            sent = {address: int(count) for address, count in found}
            return [sent[cluster.address(x)] - sent[cluster.address("delta")] for x in standbys]

        def expect_copy(more: int, size: int) -> None:
            for _ in range(more):
                service.connect(VIP)
            until(
                "both standbys have the list",
                lambda: all(n - was > size for n, was in zip(surplus(), before, strict=True)),
                PATIENCE_S,
            )

        pairs, before = service.connect_each_kind(), surplus()
        expect_copy(150, 5000)
        expect_copy(100, 13_000)  # more than the longest list, so one list has arrived whole
        for other in *standbys, "delta":
            cluster.block(service.node, other)
        for client, _ in pairs:
            with pytest.raises(ConnectionError):
                client.recv(1)


def test_a_tickle_does_not_harm_a_connection_to_the_holder(service: SilentService) -> None:
    """A client may have connected again from the same port."""
    pairs = service.connect_each_kind() + service.connect_each_kind(service.namespace)
    records = service.records(VIP, VIP6)
    inside(service.namespace, lambda: tcp_reset.tickle(VIPS, records))
    _expect_alive(pairs)


def test_an_abort_spares_listeners_and_other_addresses(
    cluster: SystemCluster, service: SilentService
) -> None:
    """The second time the connections are gone, and the kernel's lookup finds the listeners."""
    own = cluster.lab.places[service.node].address
    pairs, direct = service.connect_each_kind(), service.connect(own)
    records = service.records(VIP, VIP6, own) + b"truncated"
    for _ in range(2):
        inside(service.namespace, lambda: tcp_reset.abort(VIPS, records))
    _expect_errors(pairs)
    _expect_alive([direct, *service.connect_each_kind()])


def test_with_the_option_off_a_connection_survives_a_move_and_the_move_back() -> None:
    """Neither end is touched."""
    nodes, option = {"gamma": 'role = "witness"'}, 'reset_connections = "off"'
    with run_cluster(3, nodes=nodes, cluster=option) as cluster, SilentService(cluster) as service:
        pairs = service.connect_each_kind()
        switch_over(cluster, service.node, "--wait")
        assert select.select([end for pair in pairs for end in pair], [], [], REPEAT_S)[0] == []
        switch_over(cluster, service.node, "--wait")
        assert cluster.wait_healthy() == service.node
        _expect_alive(pairs)
