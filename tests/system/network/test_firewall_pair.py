"""The checks of examples/firewall-pair move the VIPs while the nodes still reach each other."""

from harness.pair import peer_of, run_pair, wait_settled
from harness.processes import REPOSITORY
from tests.system.operator_actions import expect_no_complaints
from watchdog.cli.demo.lab import CLIENT_ADDRESS, VIP, run

EXAMPLE = REPOSITORY / "examples/firewall-pair/quorumdog.conf"
DEFAULT_ROUTE = "default via 203.0.113.1"


def test_the_vips_leave_a_firewall_that_loses_its_default_route_or_its_outside_network() -> None:
    text = EXAMPLE.read_text()
    tables = text[text.index("[vip.inside]") : text.index("[notify.conntrackd]")]
    tables = tables.replace("10.0.0.1/", f"{VIP}/").replace("10.0.0.2", CLIENT_ADDRESS)
    tables = tables.replace("\nping =", '\nevery = "400ms"\nping =')
    with run_pair("gateway", start=False, vips=(), watched=(VIP,), tables=tables) as pair:

        def ip(name: str, *commands: str) -> None:
            namespace = pair.lab.places[name].namespace if name else pair.lab.network
            run(["ip", "-n", namespace, "-batch", "-"], "\n".join(commands))

        def expect_move(old: str) -> None:
            assert pair.wait_coordinator(other_than=old) == peer_of(pair, old)
            assert "203.0.113.10/" in pair.lab.addresses(peer_of(pair, old))
            assert all(row["reachable"] for row in pair.status(old)["nodes"])

        pair.lab.add_second_network(pair.names)
        ip("", "link set br1 address 02:00:00:00:00:01", "addr add 203.0.113.1/24 dev br1")
        ip("", "addr add 198.51.100.7/32 dev lo")
        for host, name in enumerate(pair.names, 11):
            ip(name, f"addr add 203.0.113.{host}/24 dev eth1", f"route add {DEFAULT_ROUTE}")
        pair.cluster.start_all()
        first, second = wait_settled(pair)
        expect_no_complaints(pair)

        ip(first, f"route del {DEFAULT_ROUTE}")
        expect_move(first)
        ip(first, f"route add {DEFAULT_ROUTE}")
        assert pair.wait_healthy(60) == second

        ip("", f"link set s-{second} nomaster")  # it keeps its carrier
        expect_move(second)
