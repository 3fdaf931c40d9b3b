"""The conditions that the probes of the VIPs, the comparison of networks and drills find."""

from typing import Final

from watchdog.conditions.codes import Code, Severity
from watchdog.conditions.model import Condition, Impact, Trait

TITLE: Final = "Networks, probes and drills"
SAMPLES: Final = {
    "runner": "b",
    "other": "a",
    "observers": "a and c",
    "vip": "10.0.0.100",
    "vips": "10.0.0.100",
    "service": "port 80 at 10.0.0.100",
    "outcome": "does not answer",
    "evidence": "",
    "interface": "eth0",
    "other_interface": "eth1",
    "requests": "ARP",
    "setting": "net.ipv4.conf.all.arp_ignore = 8",
    "router": "10.0.0.1",
    "route": "IPv4 default route",
    "via": " via 10.0.0.1",
    "network": "172.18.0.0/16",
    "networks": ["172.18.0.0/16"],
    "url": "https://www.example.com/",
    "ends_at": "2027-03-01 12:00 UTC",
    "ip": "ip",
    "version": 4,
    "mtu": 1400,
    "other_mtu": 1500,
    "detail": "port 80 at 10.0.0.100 refuses connections",
    "repair": "check the firewall of b",
}
MOVE_FIRST: Final = "run `quorumdog switchover`, then "
MOVE_TO: Final = "run `quorumdog switchover {standby}`, then {repair}"
"""The remedy of a coordinator's problem that `standby` does not share."""

# --- probes of the VIPs

_CUT_OFF: Final = (
    Code.VIP_UNSEEN,
    Code.GATEWAY_SILENT,
    Code.ARP_UNANSWERED,
    Code.ROUTER_SILENT,
    Code.NETWORK_UNVERIFIED,
)
_WIRING: Final = "check the VLAN, switch port and cable of {interface} on {node}"
VIP_UNREACHABLE: Final = Condition(
    Code.VIP_UNREACHABLE,
    Severity.OUTAGE,
    Impact.NONE,
    blocks_switchover=False,
    meaning=(
        "The coordinator holds a VIP, but is cut off from that VIP's network. Probes never move a "
        "VIP, so this lasts until you act."
    ),
    confirm="Run `arping` or `ndisc6` for the VIP on another machine of that network.",
    cause="{observers} cannot reach {vips} on {node}{evidence}",
    remedy=MOVE_FIRST + _WIRING,
    repair=_WIRING,
    explains=_CUT_OFF,
)
VIP_UNANSWERED: Final = VIP_UNREACHABLE.variant(
    cause="{observers} cannot reach {vips} on {node}: {detail}",
    remedy=MOVE_FIRST + "{repair}",
    repair="{repair}",
)
VIP_NETWORK: Final = Condition(
    Code.VIP_NETWORK,
    Severity.PROBLEM,
    Impact.LEAD,
    blocks_switchover=True,
    meaning=(
        "A standby gets no ARP or NDP answer for a VIP on the interface where it would hold it, so "
        "clients would probably not reach it there."
    ),
    confirm="`quorumdog status --verbose` lists the probes of each node.",
    cause="{interface} on {node} cannot reach {vips}{evidence}",
    remedy=_WIRING,
    explains=_CUT_OFF,
    traits=Trait.WINS_ANYWAY,
)
VIP_NETWORK_UNDECIDED: Final = VIP_NETWORK.variant(
    cause=(
        "{interface} on {node} cannot reach {vips} on {other}: one of the two nodes is cut off "
        "from the clients' network, and no third node or router shows which"
    ),
    remedy=(
        f"try the VIP from a client; if it answers, {_WIRING}, "
        "otherwise of {other_interface} on {other}"
    ),
)
VIP_NETWORK_WRONG: Final = VIP_NETWORK.variant(
    cause="{interface} on {node} is connected to another network than {vips}",
    remedy=_WIRING + ", and `interface` in [vip]",
)
SERVICE_UNREACHABLE: Final = Condition(
    Code.SERVICE_UNREACHABLE,
    Severity.OUTAGE,
    Impact.NONE,
    blocks_switchover=False,
    meaning="A probed port or URL at a VIP works for none of the other nodes.",
    confirm="Connect to it from a client, and run `ss -ltn` on the coordinator.",
    cause="{service} on {node} {outcome}, as seen from {observers}",
    remedy="check the service and its log on {node}",
)
SERVICE_SILENT: Final = SERVICE_UNREACHABLE.variant(
    remedy="check the firewall and the routes of {node}"
)
SERVICE_SILENT_FOR_ONE: Final = SERVICE_UNREACHABLE.variant(
    remedy=SERVICE_SILENT.remedy + "; if clients do get through, those of {observers}"
)
SERVICE_UNDELIVERED: Final = SERVICE_UNREACHABLE.variant(
    remedy=(
        "check that {node} announces the VIP, that the routers accept it and have no other route "
        "to it, and the firewalls"
    ),
)
SERVICE_REFUSES: Final = SERVICE_UNREACHABLE.variant(
    remedy="check that the service on {node} listens at the VIP, and the firewall there"
)
POSTGRESQL_REFUSES: Final = SERVICE_UNREACHABLE.variant(
    remedy="check listen_addresses and the firewall on {node}"
)
SERVICE_UNVERIFIED: Final = Condition(
    Code.SERVICE_UNVERIFIED,
    Severity.NOTE,
    Impact.NONE,
    blocks_switchover=False,
    meaning=(
        "A node cannot probe a service at a VIP. That is harmless if a firewall or the routing "
        "admits only the real clients."
    ),
    confirm="Connect to the service from a client.",
    cause="{observers} may have no route to {service} to verify it",
    remedy="",
)
SERVICE_EXCLUDES_NODE: Final = SERVICE_UNVERIFIED.variant(
    cause="{observers} cannot use {service}, which works for another node"
)
SERVICE_NEVER_OPEN: Final = SERVICE_UNVERIFIED.variant(
    severity=Severity.WARNING,
    cause="{service} has never accepted a connection from {observers}",
    remedy=(
        "check the coordinator's firewall; if that is intended, set `probe` in [vip] to the port "
        "that clients use, or to false"
    ),
)
CERTIFICATE_EXPIRING: Final = Condition(
    Code.CERTIFICATE_EXPIRING,
    Severity.WARNING,
    Impact.NONE,
    blocks_switchover=False,
    meaning=(
        "The certificate of a probed HTTPS URL has expired, or has less than 14 days and less than "
        "a tenth of its lifetime left."
    ),
    confirm="Run `openssl s_client -connect VIP:443 -servername HOST </dev/null | "
    "openssl x509 -noout -dates`.",
    cause="the certificate that {node} serves for {url} expires at {ends_at}",
    remedy="renew it on every node, and reload the servers",
)
CERTIFICATE_EXPIRED: Final = CERTIFICATE_EXPIRING.variant(
    cause="the certificate that {node} serves for {url} expired at {ends_at}"
)

# --- the comparison of networks


def _warning(condition: Condition) -> Condition:
    """Return the variant for a difference that may affect no client."""
    return condition.variant(
        severity=Severity.WARNING, impact=Impact.NONE, blocks_switchover=False, traits=Trait.NONE
    )


_COMPARE_ROUTES: Final = "compare `{ip} route` and `{ip} rule` on {node} and {other}"
_LOOK_UP: Final = "Run `ip route get` with the address of a client on both nodes."
ARP_UNANSWERED: Final = Condition(
    Code.ARP_UNANSWERED,
    Severity.PROBLEM,
    Impact.LEAD,
    blocks_switchover=True,
    meaning="A node does not answer ARP or NDP on the interface of a VIP. Or `arp_ignore` or "
    "`NOARP` would silence the VIP.",
    confirm="Run `arping` or `ndisc6` for its address on another machine of that network.",
    cause="{node} does not answer {requests} on {interface}, so clients would not find it",
    remedy="check the firewall of {node}, and the VLAN and filters of its switch port",
    traits=Trait.WINS_ANYWAY,
)
ARP_OFF: Final = ARP_UNANSWERED.variant(
    cause="{node} would not answer {requests} for {vip} because of {setting}",
    remedy="configure {interface} on {node} like {other_interface} on {other}",
)
ROUTER_SILENT: Final = Condition(
    Code.ROUTER_SILENT,
    Severity.PROBLEM,
    Impact.LEAD,
    blocks_switchover=True,
    meaning="A node's router does not answer it, so it could not serve clients on other networks.",
    confirm="Ping the router from that node, then look at `ip neigh` there.",
    cause="{node} routes through {router}, which does not answer it on {interface}",
    remedy="compare `{ip} route` on {node} and {other}",
    traits=Trait.WINS_ANYWAY,
)
SHARED_ROUTER_SILENT: Final = ROUTER_SILENT.variant(
    remedy="check the switches between {node} and that router"
)
ROUTE_MISSING: Final = Condition(
    Code.ROUTE_MISSING,
    Severity.PROBLEM,
    Impact.LEAD,
    blocks_switchover=True,
    meaning="A node lacks a route by which another node would answer the clients of a VIP. It is "
    "only a warning if a wider route covers it, or if the coordinator uses another "
    "interface.",
    confirm=_LOOK_UP,
    cause="{node} has no {route} for its answers, but {other} has one{via}",
    remedy=_COMPARE_ROUTES,
    traits=Trait.WINS_ANYWAY,
)
SPARE_ROUTE_MISSING: Final = _warning(ROUTE_MISSING)
ROUTE_DIFFERS: Final = Condition(
    Code.ROUTE_DIFFERS,
    Severity.PROBLEM,
    Impact.LEAD,
    blocks_switchover=True,
    meaning=(
        "A node would not answer some clients through the VIP's interface. With strict "
        "reverse path filtering, its kernel drops their requests. It is only a warning "
        "without that filtering, or if both nodes use another interface and the coordinator "
        "has seen no such TCP client."
    ),
    confirm=_LOOK_UP + " Also compare `sysctl -ar rp_filter`.",
    cause=(
        "the {route} of {node} uses {other_interface} instead of {interface}, so rp_filter would "
        "drop requests"
    ),
    remedy=_COMPARE_ROUTES,
    traits=Trait.WINS_ANYWAY,
)
ROUTE_ASYMMETRIC: Final = _warning(ROUTE_DIFFERS).variant(
    cause=(
        "the {route} of {node} uses {other_interface} instead of {interface}, so answers may be "
        "lost"
    ),
)
ROUTE_DISCARDS: Final = _warning(ROUTE_DIFFERS).variant(
    cause="{node} has a route that discards its answers to {network}"
)
RP_FILTER_STRICTER: Final = ROUTE_DIFFERS.variant(
    cause=(
        "rp_filter on {node} would drop requests from other networks to {vip}, because its default "
        "route does not use {interface}"
    ),
    remedy="set the sysctl net.ipv4.conf.all.rp_filter = 2 on {node}",
)
RP_FILTER_MAY_DROP: Final = _warning(RP_FILTER_STRICTER).variant(
    cause=(
        "if {vip} has clients on other networks, rp_filter on {node} would drop their requests, "
        "because its default route does not use {interface}"
    ),
)
ROUTE_DIVERTED: Final = Condition(
    Code.ROUTE_DIVERTED,
    Severity.NOTE,
    Impact.NONE,
    blocks_switchover=False,
    meaning=(
        "Only a standby routes a network away from the VIP's interface, as to a container bridge "
        "or a VPN. That is harmless unless clients have addresses in it."
    ),
    confirm=_LOOK_UP,
    cause=(
        "unlike {other}, {node} does not route {networks:and} through {interface}, so it may not "
        "reach clients with such addresses"
    ),
    remedy="if there are such clients, change that network or route on {node}",
)
FORWARDING_OFF: Final = Condition(
    Code.FORWARDING_OFF,
    Severity.PROBLEM,
    Impact.LEAD,
    blocks_switchover=True,
    meaning="The cluster is a router for its clients, but IP forwarding is off on one node. The "
    "coordinator counts as a router if it has forwarded packets or has VIPs on several "
    "interfaces, and has no container network.",
    confirm="Compare `sysctl -ar forwarding` on both nodes.",
    cause="{node} does not forward IPv{version} packets, but {other} is a router",
    remedy="set the sysctl net.ipv{version}.conf.all.forwarding = 1 on {node}",
    traits=Trait.WINS_ANYWAY,
)
MTU_SMALLER: Final = Condition(
    Code.MTU_SMALLER,
    Severity.PROBLEM,
    Impact.LEAD,
    blocks_switchover=True,
    meaning="A VIP's interface has a smaller MTU on one node, so large transfers could hang. It "
    "is only a warning if that MTU is at least 1500.",
    confirm="Compare `ip link` on both nodes.",
    cause=(
        "{interface} on {node} has an MTU of {mtu}, and would drop packets that {other} receives "
        "with {other_mtu}"
    ),
    remedy="run `ip link set {interface} mtu {other_mtu}` on {node}",
    traits=Trait.WINS_ANYWAY,
)
JUMBO_MTU_SMALLER: Final = _warning(MTU_SMALLER)
NETWORK_UNVERIFIED: Final = Condition(
    Code.NETWORK_UNVERIFIED,
    Severity.NOTE,
    Impact.NONE,
    blocks_switchover=False,
    meaning="The network of a standby cannot be fully compared with that of the coordinator.",
    confirm="Only a move of the VIPs shows whether clients reach that standby.",
    cause="{node} and {other} do not see each other's {requests} on {interface}",
    remedy="`quorumdog drill` tests whether it can serve",
    repair="",
    traits=Trait.NEEDS_RESUME,
)
NETWORK_TOO_LARGE: Final = NETWORK_UNVERIFIED.variant(
    cause="{node} has too many routes or interfaces to compare them all, or cannot read them"
)

# --- drills

DRILL_FAILED: Final = Condition(
    Code.DRILL_FAILED,
    Severity.PROBLEM,
    Impact.LEAD,
    blocks_switchover=True,
    meaning=(
        "A node took over in a drill, but did not serve. This is reported until it passes a drill, "
        "or serves after a failover."
    ),
    confirm="The log of that node has the details of the attempt.",
    cause="{node} failed its last drill: {detail}",
    remedy="{repair}; then run `quorumdog drill {node}`",
    explains=(Code.HOOK_FAILED,),
    traits=Trait.WINS_ANYWAY | Trait.NEEDS_RESUME,
)
DRILL_FAILED_ON_COORDINATOR: Final = DRILL_FAILED.variant(
    remedy="{repair}; then run `quorumdog drill`"
)
DRILL_RUNNING: Final = Condition(
    Code.DRILL_RUNNING,
    Severity.NOTE,
    Impact.NONE,
    blocks_switchover=False,
    meaning="A drill is moving the VIPs from node to node, so short interruptions are expected.",
    confirm="`quorumdog history` lists its switchovers.",
    cause="`quorumdog drill` is running on {runner}, and moves the VIPs",
    remedy="",
)
