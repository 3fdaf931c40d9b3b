"""Silence is a failure only where an answer can be expected."""

import asyncio
import socket
from types import SimpleNamespace

import pytest

from watchdog.child.packets import AddressResolved
from watchdog.plan.model import VipPlan
from watchdog.shell.monitors.interfaces import Link
from watchdog.shell.probes import observer as network
from watchdog.shell.probes.observer import Observer, Survey

HOLDER, ITS_OTHER, STRANGER = "02000000000a", "02000000010a", "0200000000cc"
NODE = "10.9.0.2"


def link(*addresses, **changes):
    own = [(address, 24) for address in addresses]
    return Link("eth0", "02000000000b", True, True, False, own)._replace(**changes)


def survey(own, *, prefix=24, witness=False, vips=("10.0.0.100",), targets=(), **offered):
    planned = [VipPlan("web", address, prefix, 4, "eth0") for address in vips]
    node = SimpleNamespace(name="b", is_witness=witness)
    plan = SimpleNamespace(node=node, routed=(), vip_probes={"web": targets})
    offer = dict.fromkeys(("postgresql_port", "in_maintenance", "has_stopped_service"), 0)
    offer |= {"macs": {HOLDER: "1", ITS_OTHER: "0"}, "on_link": "0", "logs_connections": True}
    attached = network.attachments(planned, lambda _: own, NODE)
    return Survey("1", "a", offer | offered, plan, planned, attached)


def observer(answers):
    """`answers` returns the MAC addresses for a request, or None if the guardian stalls."""

    def send(asked):
        if (macs := answers(asked)) is not None:
            reply = AddressResolved(asked.rid, True, tuple(map(bytes.fromhex, macs)))
            asyncio.get_running_loop().call_soon(client.received, reply)
        return True

    client = network.ResolverClient(send)
    return Observer(client)


def outcomes(probing, asked, target="address"):
    results = asyncio.run(probing.probe(asked, asked.probed))
    return " ".join(outcome for key, outcome in results.items() if key.target == target)


CASES = {
    "two interfaces on one LAN": (survey(link()), [ITS_OTHER, HOLDER], "ok"),
    "wrong VLAN": (survey(link("10.0.0.2")), [], "silent"),
    "wrong VLAN, host prefix": (survey(link("10.0.0.2"), prefix=32), [], "silent"),
    "wrong VLAN, no address": (survey(link()), [], "silent"),
    "wrong subnet": (survey(link(NODE), on_link="1"), [], "silent"),
    "wrong interface": (survey(link(NODE)), [ITS_OTHER], "other_interface"),
    "routed": (survey(link(NODE)), [], "no_path"),
    "BGP": (survey(link("10.8.0.2"), prefix=32), [ITS_OTHER], "no_path"),
    "cloud": (survey(link("10.0.0.2")), [STRANGER], "proxied"),
    "distant witness": (survey(link(NODE), witness=True, on_link="1"), [], "no_path"),
    "no interface": (survey(None), [], "no_link"),
    "no carrier": (survey(link(is_up=False)), [], "no_link"),
    "dummy": (survey(link(uses_arp=False)), [], "no_link"),
    "BGP on a dummy": (survey(link(uses_arp=False), prefix=32), [], "routed"),
    "NOARP on a LAN": (survey(link("10.0.0.2", uses_arp=False), prefix=32), [], "no_link"),
    "dummy on the holder": (survey(link(), macs={}), [], "no_link"),
    "stalled guardian": (survey(link()), None, "not_sent"),
    "switched off": (survey(link(), targets=["off"]), [], ""),
}


@pytest.mark.parametrize(("asked", "macs", "outcome"), CASES.values(), ids=CASES)
def test_an_address_is_judged_by_the_layout_of_the_network(asked, macs, outcome) -> None:
    assert outcomes(observer(lambda _: macs), asked) == outcome


def test_a_coordinator_that_has_answered_once_must_keep_answering() -> None:
    macs, asked = [HOLDER], survey(link(NODE), prefix=32)
    probing = observer(lambda request: macs if request.is_routed else [])
    assert outcomes(probing, asked) == "ok"
    macs[:] = [STRANGER]
    assert outcomes(probing, asked) == "other_machine"
    macs.clear()
    assert outcomes(probing, asked) == "silent"
    assert outcomes(probing, asked._replace(coordinator="c")) == "no_path"


@pytest.mark.parametrize(
    ("options", "outcome"),
    [
        ({}, "refused"),
        ({"witness": True}, "no_path"),
        ({"in_maintenance": True}, "suspended"),
        ({"has_stopped_service": True}, "suspended"),
    ],
)
def test_a_closed_port_may_be_intended(options, outcome) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.2", 0))
        port = str(closed.getsockname()[1])
        asked = survey(None, vips=["127.0.0.2"], targets=[port], **options)
        assert outcomes(observer(list), asked, port) == outcome


def test_postgresql_need_not_listen_at_every_vip() -> None:
    probing = observer(list)
    with socket.create_server(("127.0.0.2", 0)) as server, socket.socket() as closed:
        port = server.getsockname()[1]
        closed.bind(("127.0.0.3", port))
        asked = survey(None, vips=["127.0.0.2", "127.0.0.3"], postgresql_port=port)
        assert outcomes(probing, asked, "postgresql") == "ok unused"
        server.shutdown(socket.SHUT_RD)
        assert outcomes(probing, asked, "postgresql") == "refused unused"


@pytest.mark.parametrize(("was_open", "outcome"), [(False, "never_open"), (True, "refused")])
def test_postgresql_may_be_closed_to_all_members(was_open, outcome) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.2", 0))
        offer = {"postgresql_port": closed.getsockname()[1], "has_reached_postgresql": was_open}
        asked = survey(None, vips=["127.0.0.2"], **offer)
        assert outcomes(observer(list), asked, "postgresql") == outcome


def test_a_bond_may_answer_with_the_address_of_any_port() -> None:
    bond = link(mac=HOLDER)
    ports = [link(mac=mac, is_bond_port=True) for mac in (HOLDER, STRANGER)]
    links = [bond, *ports, link(NODE, mac=ITS_OTHER), link("fe80::1")]
    offered = network.offered_macs([network.Attachment(bond)], links)
    assert offered == {HOLDER: "1", STRANGER: "1", ITS_OTHER: "0"}
