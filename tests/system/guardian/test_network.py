"""VIPs on the network: announcements, conflict probes, and preserving the host's own address."""

import os
import signal
import socket
import time
from collections.abc import Callable

import pytest

from harness.deadlines import expect_no_timeout
from tests.system.guardian.bench import VIP, VIP6, Bench, Node, in_namespace, ip, wait_for
from watchdog.child.packets import AbortConnections, Deescalate, Off, ProbeFinished, ProbeVip
from watchdog.guardian.network import arp
from watchdog.system.tcp_sockets import TcpEndpoints


def test_a_connection_is_aborted_only_while_the_node_is_off(bench: Bench) -> None:
    """A request may arrive after the VIP has come back."""
    bench.start()
    node = bench.node()
    node.greet()
    node.escalate(epoch=1)
    with in_namespace(bench.inside):
        listener = socket.create_server((VIP, 7000))
    with in_namespace(bench.outside):
        client = socket.create_connection((VIP, 7000), 20)
    with listener, client, listener.accept()[0] as server:
        address, port = client.getsockname()
        record = TcpEndpoints(7000, port, socket.inet_aton(VIP), socket.inet_aton(address)).encode()
        node.say(AbortConnections(record))
        node.n += 1
        node.say(Deescalate(node.n, "test"))
        node.hear(Off)
        assert server.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) == 0
        node.say(AbortConnections(record))
        server.settimeout(20)
        with pytest.raises(ConnectionAbortedError):
            server.recv(1)


def test_the_vips_are_announced_when_they_are_added(bench: Bench) -> None:
    """So neighbours stop sending to the old holder."""
    with in_namespace(bench.outside):
        sniffer = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3))
    sniffer.bind(("v1", 0))
    sniffer.settimeout(5)
    try:
        bench.start()
        node = bench.node()
        node.greet()
        node.escalate(epoch=1)
        wanted = {socket.inet_pton(socket.AF_INET, VIP), socket.inet_pton(socket.AF_INET6, VIP6)}
        end = time.monotonic() + 5
        while wanted and time.monotonic() < end:
            claim = arp.parse_claim(sniffer.recv(2048))
            if claim:
                wanted.discard(claim.packed)
        expect_no_timeout(not wanted, f"not announced within 5 s: {wanted}")
    finally:
        sniffer.close()


def test_a_new_hardware_address_is_announced_at_once(bench: Bench) -> None:
    """As with a bond or a bridge. Neighbours would use the old one for up to half a minute."""
    bench.start()
    node = bench.node()
    node.greet()
    node.escalate(epoch=1)
    node.keep_on(epoch=1, seconds=0.3)
    with in_namespace(bench.outside):
        sniffer = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(arp.ETH_ARP))
    try:
        sniffer.bind(("v1", 0))
        sniffer.settimeout(0.5)
        ip("-n", bench.inside, "link", "set", "v0", "address", "02:00:00:00:00:aa")
        claim = arp.parse_claim(sniffer.recv(2048))
        assert claim == arp.VipClaim(bytes.fromhex("0200000000aa"), socket.inet_aton(VIP))
    finally:
        sniffer.close()
    bench.wait_logged("event=interface_changed")


def test_a_vip_probe_is_answered_only_if_another_machine_holds_the_vip(bench: Bench) -> None:
    """A new leader must know if another machine answers for the VIP."""
    bench.start()
    node = bench.node()
    node.greet()
    node.say(ProbeVip(1, 60))
    assert not node.hear(ProbeFinished).answered
    ip("-n", bench.outside, "addr", "add", f"{VIP}/24", "dev", "v1")
    node.say(ProbeVip(2, 2000))
    found = node.hear(ProbeFinished)
    assert (found.rid, found.answered) == (2, True)
    assert VIP in found.detail
    ip("-n", bench.outside, "addr", "del", f"{VIP}/24", "dev", "v1")
    ip("-n", bench.outside, "addr", "add", f"{VIP6}/64", "dev", "v1", "nodad")
    node.say(ProbeVip(3, 2000))
    found = node.hear(ProbeFinished)
    assert found.answered
    assert VIP6 in found.detail


def test_another_machine_that_claims_the_vip_is_contradicted_and_named(bench: Bench) -> None:
    """G9: announce again at once, at most five times a second, and log the other machine."""
    bench.start()
    node = bench.node()
    node.greet()
    node.escalate(epoch=1)
    node.keep_on(epoch=1, seconds=0.1)
    assert not bench.logged("vip_claimed"), "our own announcements are no claims"
    with in_namespace(bench.outside):
        mouth = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0)
    try:
        mouth.bind(("v1", 0))
        mac = mouth.getsockname()[4]
        for frame in arp.announcements(mac, socket.inet_pton(socket.AF_INET, VIP)):
            mouth.send(frame)
        wait_for("named", lambda: bench.logged(mac.hex(":")))
    finally:
        mouth.close()


def test_a_node_de_escalates_when_its_interface_disappears(bench: Bench) -> None:
    """The VIP cannot be renewed, and another node may be able to hold it."""
    bench.start()
    node = bench.node()
    node.greet()
    node.escalate(epoch=1)
    ip("-n", bench.inside, "link", "del", "v0")
    for _ in range(100):
        if not node.extend(epoch=1):
            break
        time.sleep(0.05)
    bench.wait_logged("vip_failed")


def switch_over(bench: Bench, node: Node) -> None:
    """Let another node lead."""
    node.n += 1
    node.say(Deescalate(node.n, "switchover"))


def stop(bench: Bench, node: Node) -> None:
    """Shut the daemon down cleanly."""
    bench.stop()


def kill_the_guardian(bench: Bench, node: Node) -> None:
    """The sentinel removes the VIPs."""
    assert bench.process
    bench.process.kill()


def kill_all(bench: Bench, node: Node) -> None:
    """The kernel removes the VIPs when their lifetime ends."""
    assert bench.process
    os.kill(bench.sentinel_pid, signal.SIGKILL)
    bench.process.kill()


@pytest.mark.parametrize("end", [switch_over, stop, kill_the_guardian, kill_all])
def test_the_hosts_own_address_survives_every_kind_of_vip_removal(
    bench: Bench, end: Callable[[Bench, Node], None]
) -> None:
    """If the own address comes after the VIP, the kernel would delete both by default."""
    bench.start()
    node = bench.node()
    node.greet()
    node.escalate(epoch=1)
    ip("-n", bench.inside, "addr", "del", "10.77.0.1/24", "dev", "v0")
    ip("-n", bench.inside, "addr", "add", "10.77.0.1/24", "dev", "v0")
    ip("-n", bench.inside, "route", "add", "default", "via", "10.77.0.2", "src", "10.77.0.1")
    assert "10.77.0.1/24 scope global secondary" in bench.addresses()
    end(bench, node)
    bench.wait_off(patience_s=10)
    assert " 10.77.0.1/24 " in bench.addresses()
    assert "default via 10.77.0.2" in ip("-n", bench.inside, "route")
