"""Puts a scripted cluster into each situation that has a problem code, and builds its status reply.

The name of a situation is `KIND SUBJECT, PLACE`, as in `node_alarm HOOK_FAILED, standby`. The
fixtures refer to these names, so never rename or remove one. The inputs are what nodes send to each
other, with codes as plain strings. When an internal call moves, adapt it here.
"""

import json
from dataclasses import replace
from functools import cache, partial
from typing import NamedTuple

from tests.integration.plans import changed, plan_for
from tests.unit.watchdog.core.test_failover import SelfTestedCluster
from watchdog.child.resource_api import KEEPER
from watchdog.conditions.host import WARNING
from watchdog.conditions.postgresql_failover import POSTGRESQL_WARNING
from watchdog.core import events
from watchdog.core.election.hello_sender import record_self_test
from watchdog.core.readiness.probes import vips_digest
from watchdog.plan.model import PostgresqlPlan
from watchdog.plan.services import ServicePlan
from watchdog.resources.postgresql.rules.actions import StartPrimary
from watchdog.resources.postgresql.rules.server import (
    DataOrigin,
    ServerRole,
    ServerState,
    SetupState,
)
from watchdog.resources.postgresql.rules.summary import summarize
from watchdog.shell.handlers.resources import ResourceRegistry
from watchdog.shell.inbox import Inbox
from watchdog.shell.views import status
from watchdog.status.parse import normalize
from watchdog.status.reasons import ReasonCode

VIP = "10.0.0.100"
ROUTER = "10.0.0.254"
TEXT = "the cause"
UNKNOWN = "of_a_later_release"
ROLE = {
    "vips": [f"{VIP}/24"],
    "vip_count": 1,
    "vip_digest": "one",
    "hooks": ["escalation"],
    "services": {"web": "coordinator"},
}


class Place(NamedTuple):
    node: str
    """The node that has the fault. `a` is the coordinator, and `b` its first successor."""
    viewer: str
    """The node whose status reply is built."""
    shape: str = "nodes 3"
    commands: str = ""
    confirming: int = 0
    """How many PostgreSQL standbys must confirm each commit."""


PLACES = {
    "coordinator": Place("a", "a"),
    "standby": Place("b", "b"),
    "peer": Place("b", "a"),
    "synchronous peer": Place("b", "a", confirming=1),
    "synchronous peer of five": Place("b", "a", "nodes 5", confirming=3),
    "only peer in a pause": Place("b", "a", "nodes 3; witness c", "pause 100s; tick 100ms"),
    "coordinator in a pause": Place("a", "a", "nodes 3; witness c", "pause 100s; tick 100ms"),
    "peer of five": Place("b", "a", "nodes 5"),
}


@cache
def _cluster(shape, commands, *, has_postgresql):
    """A scripted cluster. It is shared, so whoever changes a node must undo that."""
    cluster = SelfTestedCluster(shape)
    for name in cluster.names:
        cluster.post(name, events.FactReported("role", json.dumps(ROLE).encode()))
    if has_postgresql:
        cluster.follow_postgresql()
    cluster.do(commands)
    return cluster


@cache
def _plan(viewer, names):
    return plan_for(viewer, names, 9000)


class Scene:
    """The inputs of one status reply. The functions below change them."""

    def __init__(self, place, *, has_postgresql=False):
        self.node, self.viewer = place.node, place.viewer
        self.cluster = _cluster(place.shape, place.commands, has_postgresql=has_postgresql)
        self.plan = _plan(self.viewer, tuple(self.cluster.names))
        self.process = {"links": {}, "refusals": {}, "scheduling": self.plan.node.scheduling}
        """The arguments of `ProcessState`."""
        self.view = status.view
        self.read_core()
        if has_postgresql:
            self._add_servers(place.confirming)

    def read_core(self):
        self.core = self.cluster.status(self.viewer)
        self.rows = {row["name"]: row for row in self.core["nodes"]}
        self.row = self.rows[self.node]

    def _add_servers(self, confirming):
        self.plan = changed(self.plan, postgresql=PostgresqlPlan("/data", 0, takes_over=True))
        standbys = self.cluster.names[1:]
        for name in standbys:
            self.publish("postgresql", {"role": "standby"}, name)
        self.publish("postgresql", {"role": "primary", "lags": dict.fromkeys(standbys, 0)}, "a")
        role = "primary" if self.viewer == "a" else "standby"
        self.process["server"] = {"role": role, "streaming": True, "replay_lag_bytes": 0}
        if confirming:
            policy = [confirming, standbys, confirming]
            self.process["primary_payload"] = _keeper_payload(confirming=policy)

    def publish(self, topic, fact, node=None):
        row = self.rows[node or self.node]
        row["facts"] = row["facts"] | {topic: json.dumps(fact).encode()}

    def parts(self, node=None):
        return self.cluster.story.machine(node or self.node).node._parts

    def announce(self):
        """Deliver the alarms and findings of the node to the viewer, and clear them on the node."""
        own = self.cluster.status(self.node)
        self.row |= {key: own["nodes"][0][key] for key in ("alarms", "findings")}
        if self.viewer == self.node:
            self.core["alarms"] = own["alarms"]
        for name in own["nodes"][0]["alarms"]:
            self.parts().out.clear_alarm(name)
        record_self_test(self.parts(), events.SelfTested(()))

    def reply(self):
        return normalize(self.view(self.plan, self.core, status.ProcessState(**self.process), None))


def _keeper_payload(**published):
    return f"0 {json.dumps({'published': published})}"


# --- situations that exist for every code of a vocabulary


def self_test(scene, code):
    record_self_test(scene.parts(), events.SelfTested(((code, TEXT),)))
    scene.announce()


def node_alarm(scene, name):
    scene.parts().out.alarm(name, TEXT)
    scene.announce()


def guardian_alarm(scene, name):
    scene.parts().out.warned(name.upper(), TEXT)
    scene.announce()


def older_alarm(scene, name):
    """The peer runs 0.2.0, which sends only the names of its alarms."""
    scene.row |= {"alarms": [name.upper()], "findings": None}


def postgresql(scene, code, node=None):
    rows = [{"node": node or scene.node, "code": code, "cause": TEXT, "remedy": "the remedy"}]
    scene.process["payloads"] = [*scene.process.get("payloads", ()), _keeper_payload(problems=rows)]
    inbox = Inbox()
    ResourceRegistry(scene.plan.node, inbox).status_received(KEEPER, {"problems": rows})
    for event in iter(inbox.take, None):
        node_alarm(scene, event.name)


def postgresql_drift(scene, code):
    rows = [{"node": scene.node, "code": code, "cause": TEXT, "remedy": "the remedy"}]
    scene.process["payloads"] = [_keeper_payload(warnings=rows)]


def ineligible(scene, code):
    """The peer sends this reason code in its HELLO."""
    peer = scene.parts(scene.viewer).roster.peers[scene.node]
    hello = peer.hello
    peer.hello = replace(hello, eligible=False, unfit=TEXT, unfit_code=code)
    try:
        scene.read_core()
    finally:
        peer.hello = hello


def unreachable(scene, code):
    """The viewer has lost all its peers with this reason code."""
    scene.core |= {"coordinator": None, "quorum": {"have": 1, "need": 2, "ok": False}}
    scene.core |= {"state": "STANDBY", "escalated": False, "coordinator_ready": False}
    scene.row["unreachable"] = peers = tuple(scene.rows.keys() - {scene.viewer})
    for name in peers:
        scene.rows[name] |= {"reachable": False, "state": None, "eligible": False, "facts": {}}
        scene.rows[name] |= {"reason": TEXT, "reason_code": ReasonCode(code), "unreachable": None}


def also_reports(scene, code):
    """Add a problem with any code to the node, as a finding of a newer release would."""
    scene.row["findings"] = (*(scene.row["findings"] or ()), (code, "another cause"))
    if code in {"ineligible", "last_resort"}:
        scene.row |= {"eligible": False, "can_succeed": False}


# --- situations in which the product derives a code


def _row(scene, **fields):
    scene.row |= fields


def _core(scene, **fields):
    scene.core |= fields


def _process(scene, **fields):
    scene.process |= fields


def _role(scene, **fields):
    scene.publish("role", ROLE | fields)


def _finding(scene, code):
    scene.row |= {"findings": ((code, TEXT),), "eligible": False}


def _digest(scene, table):
    for row in scene.rows.values():
        row["digests"] = {table: b"2" if row is scene.row else b"1"}


def _check(scene, verdict, *, nodes="", when="always", on_fail="report", overdue=""):
    for node in nodes or scene.node:
        scene.publish("checks", {"rows": [["web", verdict, on_fail, when, TEXT, overdue]]}, node)


def _silent_checks(scene):
    scene.publish("checks", {"rows": [["web", "unknown", "report", "always"]], "is_silent": True})


def _older_peer(scene):
    scene.row["facts"] = {}


def _older_peer_lacks_service(scene):
    _older_peer(scene)
    _digest(scene, "service")
    scene.plan = changed(scene.plan, services=(ServicePlan("web", "lsb:web", "lsb", "web"),))
    scene.process["runner_payloads"] = {scene.node: '{"rows": {}}'}


def _runner_down_with_fence(scene):
    self_test(scene, "runner_down")
    scene.plan = changed(scene.plan, fence=object())


def _recovered_service(scene):
    node_alarm(scene, "SERVICE_FAILED")
    scene.process["recovered"] = [scene.node]


def _crashed_assessment(scene):
    scene.view = status.view_after_error


def _removed(scene):
    scene.core["membership"] = scene.core["membership"] | {"standing": "removed"}


def _service(scene, state, *, nodes="", overall="running", where="coordinator", stopped=None):
    instances = {name: {"state": "stopped"} for name in scene.rows}
    instances |= {name: {"state": state, "why": TEXT} for name in nodes or scene.node}
    service = {"name": "web", "where": where, "state": overall, "stopped": stopped}
    scene.process["services"] = {"list": [service | {"nodes": instances}]}


def _external(scene, location, failure="", flags="", holder="", *, remedy=""):
    for name in scene.rows:
        row = ["here", "", "", "", "la"] if name == "a" else ["elsewhere", "", "", "", ""]
        row = [location, failure, "", remedy, flags] if name == scene.node else row
        scene.publish("external", {"rows": {"key": [*row, "1", holder or "a"]}}, name)


def _lacks_external(scene):
    _external(scene, "here")
    scene.publish("external", {"rows": {}})


def _probes(scene, target, **outcomes):
    probe_id = f"1 {vips_digest([VIP])}"
    scene.publish("probes", {"id": probe_id, "offer": {}}, "a")
    for name, outcome in outcomes.items():
        scene.publish("probes", {"id": probe_id, "results": {f"{outcome} {target}": "1"}}, name)


def _certificate(scene, *, has_expired):
    ending = {"target": "https://example.org/", "ends_at": "2030-01-01", "has_expired": has_expired}
    _probes(scene, "address")
    scene.publish("probes", {"id": f"1 {vips_digest([VIP])}", "certificate": ending}, "b")


def _program(scene, use):
    fault = {"option": "hooks.escalation", "use": use, "error": TEXT, "repair": "the remedy"}
    scene.publish("inspection", {"programs": [fault]})


def _closed_ports(scene, **peers):
    for name, peer in peers.items():
        scene.publish("inspection", {"closed_peers": [peer]}, name)


def _network(scene, coordinator=None, *, is_partial=False, **own):
    link = {"vip": VIP, "interface": "eth0", "mtu": 1500, "routers": [ROUTER]}
    link |= {"answering": [ROUTER], "routes": {"0.0.0.0/0": ROUTER}}
    scene.publish("network", {"links": [link | {"address": "10.0.0.1"} | (coordinator or {})]}, "a")
    links = [link | {"address": "10.0.0.2"} | own]
    scene.publish("network", {"links": links, "is_partial": is_partial})


def _drill_failed(scene):
    scene.publish("served", {"failure": {"cause": TEXT, "remedy": "", "ports": []}})


def _fact(scene, topic, node=None, **fields):
    scene.publish(topic, fields, node)


def _server(scene, role, *, action=None, is_held=False, **fields):
    """The keeper of the node has polled its server."""
    state = ServerState(ServerRole(role), **fields)
    scene.publish("postgresql", summarize(state, {}, action, is_held=is_held))
    if role in {"primary", "standby"}:
        scene.process["server"] |= {"role": role, "streaming": state.is_streaming}
    else:
        scene.process["server"] = {}


def _cut_off_primary(scene, code):
    postgresql(scene, code)
    for name in "bc":
        postgresql(scene, "not_streaming", name)


def _no_primary(scene):
    scene.row |= {"eligible": False, "reason_code": ReasonCode.POSTGRESQL}


def _no_coordinator(scene):
    scene.core["coordinator"] = None
    for row in scene.rows.values():
        row |= {"state": "STANDBY", "role": "member", "eligible": False}
        row["reason_code"] = ReasonCode.POSTGRESQL


def _other_checks(scene):
    _digest(scene, "check")
    _check(scene, "up", nodes="a")


def _healthy(_scene):
    pass


LEADER, PEER, OWN = ("coordinator",), ("peer",), ("coordinator", "standby")
PEERS = ("peer", "only peer in a pause")
ANY = (*OWN, *PEERS)
DEFAULT_ROUTE = "0.0.0.0/0"
CLUSTER = {
    "healthy": (_healthy, (*ANY, "peer of five")),
    "removed": (_removed, ("standby",)),
    "assessment crashed": (_crashed_assessment, LEADER),
    "taking over": (partial(_core, coordinator_ready=False, hook_runs_ms=100), LEADER),
    "VIP absent": (partial(_process, absent=frozenset({"db"})), LEADER),
    "process warning": (partial(_process, warnings=[WARNING.report(message=TEXT)]), OWN),
    "recovering its state": (partial(_core, memory="amnesiac"), ("standby",)),
    "loading": (partial(_row, state="LOADING", eligible=False), PEERS),
    "network trouble": (partial(_row, state="IN_NW_TROUBLE", eligible=False), PEERS),
    "candidate": (partial(_row, state="STAND_FOR_COORDINATOR"), PEER),
    "unhealthy": (partial(_row, healthy=False, eligible=False), PEERS),
    "calls the coordinator dead": (partial(_row, verdicts=["a"]), PEER),
    "one-way link": (partial(_process, links={"b": {"connected": False, "error": ""}}), PEER),
    "services not checked yet": (partial(_finding, code="starting"), PEERS),
    "runner down with a fence": (_runner_down_with_fence, PEER),
    "check down": (partial(_check, verdict="down"), ANY),
    "check down on both": (partial(_check, verdict="down", nodes="ab"), PEERS),
    "check overdue": (partial(_check, verdict="up", overdue="overdue"), PEER),
    "check unknown": (partial(_check, verdict="unknown"), ANY),
    "escalated check down": (partial(_check, verdict="down", when="escalated"), ANY),
    "elsewhere check down": (partial(_check, verdict="down", on_fail="elsewhere"), PEER),
    "checks silent": (_silent_checks, ANY),
    "monitor missing": (partial(_fact, topic="monitors", unwatched=None, had_monitor=True), PEER),
    "lacks a VIP": (partial(_role, vips=[], vip_count=0, vip_digest=""), (*LEADER, *PEERS)),
    "lacks a hook": (partial(_role, hooks=[]), PEER),
    "lacks a service": (partial(_role, services={}), PEER),
    "runs a service everywhere": (partial(_role, services={"web": "everywhere"}), PEER),
    "lacks PostgreSQL": (partial(_fact, topic="role", node="a", **ROLE, postgresql=True), PEER),
    "older release": (_older_peer, PEER),
    "older release lacks a service": (_older_peer_lacks_service, PEER),
    "other timing": (partial(_digest, table="timing"), PEER),
    "other checks": (_other_checks, PEER),
    "drill failed": (_drill_failed, ANY),
    "drill running": (partial(_fact, topic="drill", id=1), PEER),
    "takeover program unusable": (partial(_program, use="takeover"), ANY),
    "other program unusable": (partial(_program, use="other"), ANY),
    "notify script failed": (partial(_fact, topic="inspection", master_error=TEXT), ANY),
    "peer port closed": (partial(_closed_ports, a="b"), PEER),
    "both peer ports closed": (partial(_closed_ports, a="b", b="a"), PEER),
}
SERVICE = {
    "failed": (partial(_service, state="failed"), ANY),
    "failed everywhere": (partial(_service, state="failed", nodes="abc"), LEADER),
    "stop failed": (partial(_service, state="stop_failed"), ANY),
    "down": (partial(_service, state="stopped", overall="stopped"), LEADER),
    "unknown": (partial(_service, state="unknown", overall="unknown"), LEADER),
    "not promoted": (partial(_service, state="running", where="promoted"), LEADER),
    "clone down": (partial(_service, state="stopped", overall="stopped", where="everywhere"), OWN),
    "stopped by an operator": (
        partial(_service, state="stopped", overall="stopped", stopped={"by": "root"}),
        LEADER,
    ),
    "recovered": (_recovered_service, PEER),
    "replica stopped": (partial(_process, stopped_replicas={"b": "web"}), PEERS),
}
EXTERNAL = {
    "pending": (partial(_external, location="pending", flags="l"), LEADER),
    "absent by a failure": (
        partial(_external, location="unknown", failure="unknown", flags="l"),
        LEADER,
    ),
    "not verified": (partial(_external, location="here", failure="unknown", flags="la"), LEADER),
    "warning": (partial(_external, location="here", flags="la", remedy="warning: x"), LEADER),
    "contested": (partial(_external, location="here", flags="lac"), LEADER),
    "provider fails": (partial(_external, location="unknown", failure="misconfigured"), PEER),
    "provider fails on the holder": (
        partial(_external, location="unknown", failure="unknown", holder="b"),
        PEER,
    ),
    "no answer yet": (partial(_external, location="unknown"), PEER),
    "not configured": (_lacks_external, (*LEADER, *PEER)),
}
PROBE = {
    "VIP silent": (partial(_probes, target="address", b="silent", c="silent"), LEADER),
    "VIP silent for one": (partial(_probes, target="address", b="silent", c="ok"), PEER),
    "port refused": (partial(_probes, target="80", b="refused", c="refused"), LEADER),
    "port refused for one": (partial(_probes, target="80", b="refused", c="ok"), PEER),
    "port never open": (partial(_probes, target="postgresql", b="never_open"), PEER),
    "no path": (partial(_probes, target="80", b="no_path"), PEER),
    "certificate expiring": (partial(_certificate, has_expired=False), LEADER),
    "certificate expired": (partial(_certificate, has_expired=True), LEADER),
}
NETWORK = {
    "equal": _network,
    "ARP off": partial(_network, arp_off="arp_ignore"),
    "ARP filtered": partial(_network, coordinator={"silent": ["10.0.0.2"]}, answering=["10.0.0.1"]),
    "no layer 2": partial(_network, coordinator={"silent": ["10.0.0.2"]}),
    "too many routes": partial(_network, is_partial=True),
    "router silent": partial(_network, silent=[ROUTER]),
    "no route": partial(_network, unrouted=[DEFAULT_ROUTE]),
    "only a wider route": partial(_network, uncovered=[DEFAULT_ROUTE]),
    "detour": partial(_network, detours={DEFAULT_ROUTE: "eth1"}),
    "detour with rp_filter": partial(_network, detours={DEFAULT_ROUTE: "eth1"}, rp_filter=True),
    "rp_filter": partial(_network, routes={DEFAULT_ROUTE: "elsewhere"}, rp_filter=True),
    "discarding route": partial(_network, discards=["192.0.2.0/24"]),
    "diverted route": partial(
        _network, coordinator={"undiverted": [DEFAULT_ROUTE]}, diverted=[DEFAULT_ROUTE]
    ),
    "no forwarding": partial(_network, coordinator={"is_router": True}),
    "small MTU": partial(_network, mtu=1400),
    "no jumbo frames": partial(_network, coordinator={"mtu": 9000}),
}
POLLED = (*OWN, "coordinator in a pause")
SYNCHRONOUS = ("synchronous peer", "synchronous peer of five")
REPLICAS = (*PEERS, *SYNCHRONOUS)
SERVER = {
    "healthy": (_healthy, (*POLLED, *REPLICAS)),
    "primary": (partial(_server, role="primary"), POLLED),
    "standby": (partial(_server, role="standby", is_streaming=True), POLLED),
    "disconnected": (partial(_server, role="standby"), POLLED),
    "delayed": (partial(_server, role="standby", is_streaming=True, apply_delay="1h"), ANY),
    "not responding": (partial(_server, role="starting"), POLLED),
    "refusing": (partial(_server, role="refusing"), POLLED),
    "stopped": (partial(_server, role="absent"), POLLED),
    "not set up": (partial(_server, role="absent", setup=SetupState.UNPREPARED), OWN),
    "restored": (partial(_server, role="absent", is_held=True), OWN),
    "restoring": (
        partial(_server, role="absent", is_held=True, origin=DataOrigin(needs_recovery=True)),
        OWN,
    ),
    "starting": (partial(_server, role="absent", action=StartPrimary(1)), LEADER),
    "disk stalled": (partial(_fact, topic="postgresql", role="primary", stalled_s=9), LEADER),
    "rejoining": (partial(_fact, topic="postgresql", role="rejoining", detail=TEXT), REPLICAS),
    "advice": (partial(_process, warnings=[POSTGRESQL_WARNING.report(message=TEXT)]), OWN),
    "not following": (partial(_finding, code="not_following"), REPLICAS),
    "last resort": (partial(also_reports, code="last_resort"), REPLICAS),
    "ineligible": (partial(also_reports, code="ineligible"), PEER),
    "unhealthy": (partial(_row, healthy=False), PEERS),
    "keeper down": (partial(self_test, code="keeper_down"), REPLICAS),
    "unreachable for all": (partial(_cut_off_primary, code="server_unreachable"), LEADER),
    "listens for none": (partial(_cut_off_primary, code="not_listening"), LEADER),
    "refuses all standbys": (partial(_cut_off_primary, code="replication_refused"), LEADER),
    "no coordinator": (_no_coordinator, ("standby",)),
    "no primary": (_no_primary, ("coordinator", "coordinator in a pause")),
}
DERIVED = {
    "cluster": CLUSTER,
    "service": SERVICE,
    "external": EXTERNAL,
    "probe": PROBE,
    "network": {name: (function, PEER) for name, function in NETWORK.items()},
    "server": SERVER,
}
"""The function and the places of each situation, by kind and subject."""

STORIES = {
    "standby crashed": Place("b", "a", commands="crash b; tick 3s"),
    "standby of five crashed": Place("b", "a", "nodes 5", "crash b; tick 3s"),
    "standby unhealthy": Place("b", "b", commands="verdict b b dead; tick 100ms"),
    "standby vetoed": Place("b", "b", commands="veto b gateway; tick 100ms"),
    "standby without a network": Place("b", "b", commands="uplink b down; tick 3s"),
    "standby drained": Place("b", "a", commands="drain b 100s; tick 100ms"),
    "only standby drained": Place("b", "a", "nodes 3; witness c", "drain b 100s; tick 100ms"),
    "standbys cut": Place("b", "a", commands="cut b c; tick 2s"),
    "coordinator and standby cut": Place("b", "c", commands="cut a b; tick 2s"),
    "service elsewhere": Place("b", "a", commands="service a; tick 100ms"),
    "nobody eligible": Place("b", "b", commands="service a; crash a; tick 2s"),
    "nobody healthy": Place(
        "b", "b", "nodes 3; witness c", "verdict b b dead; verdict a a dead; tick 2s"
    ),
    "only a drained node left": Place(
        "b", "b", "nodes 3; witness c", "drain b 100s; tick 1s; crash a; tick 3s"
    ),
    "quorum lost": Place("b", "b", commands="crash a; crash c; tick 2s"),
    "single node": Place("a", "a", "nodes 1"),
    "pair without a mode": Place("b", "a", "nodes 2"),
    "manual pair": Place("b", "a", "nodes 2; two-node manual"),
    "manual pair lost its coordinator": Place(
        "b", "b", "nodes 2; two-node manual", "crash a; tick 3s"
    ),
    "gateway pair cut while the VIP answers": Place(
        "b", "b", "nodes 2; vip; two-node gateway", "cut a b; tick 4s"
    ),
}
"""Situations that the commands of the scenarios bring about. Their kind is `story`."""

BY_CODE = {
    "self_test": (self_test, "self_test", (*OWN, "only peer in a pause", "peer of five")),
    "node_alarm": (node_alarm, "node_alarm", (*OWN, "only peer in a pause")),
    "guardian_alarm": (guardian_alarm, "guardian_alarm", (*OWN, *PEER)),
    "older_node_alarm": (older_alarm, "node_alarm", PEER),
    "older_guardian_alarm": (older_alarm, "guardian_alarm", PEER),
    "postgresql": (postgresql, "postgresql", (*OWN, *SYNCHRONOUS)),
    "postgresql_drift": (postgresql_drift, "postgresql_drift", OWN),
    "ineligible": (ineligible, "reason", PEER),
    "unreachable": (unreachable, "reason", ("standby",)),
}
"""The function, the vocabulary and the places of each kind whose subject is a code."""
WITH_POSTGRESQL = {"postgresql", "postgresql_drift", "server"}


def names(vocabularies):
    """The names of all situations, with these codes and one that the release does not know."""
    for kind, (_, vocabulary, places) in BY_CODE.items():
        for code in (*sorted(vocabularies[vocabulary]), UNKNOWN):
            spelled = code.upper() if vocabulary == "node_alarm" else code
            yield from (f"{kind} {spelled}, {place}" for place in places)
    for kind, subjects in DERIVED.items():
        for subject, (_, places) in subjects.items():
            yield from (f"{kind} {subject}, {place}" for place in places)
    yield from (f"story {subject}" for subject in STORIES)


def scene_of(name):
    kind, _, rest = name.partition(" ")
    if kind == "story":
        return Scene(STORIES[rest])
    subject, _, place = rest.partition(", ")
    scene = Scene(PLACES[place], has_postgresql=kind in WITH_POSTGRESQL)
    if kind in BY_CODE:
        BY_CODE[kind][0](scene, subject)
    else:
        DERIVED[kind][subject][0](scene)
    return scene
