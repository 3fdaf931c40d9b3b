"""What OCF agents see of the cluster, and what their attributes mean for the planner."""

import re
import zlib
from collections.abc import Mapping
from typing import Final

from watchdog.resources.agents.clones import ROLES
from watchdog.resources.services.rules import binlog_position, gtid_election
from watchdog.resources.services.rules.attributes import (
    SIZES_MAX,
    AttributeStore,
    AttributeValue,
    parse_score,
    transient_key,
)
from watchdog.resources.services.rules.binlog_position import BinlogSource
from watchdog.resources.services.rules.gtid_election import GtidElection
from watchdog.resources.services.rules.notifications import Notifier
from watchdog.resources.services.rules.payload import ServiceRow, ServicesPayload
from watchdog.resources.services.rules.planner import ServicePlanner
from watchdog.resources.services.rules.positions import merged, total
from watchdog.resources.services.rules.state import ServiceState

NODE_ID_MASK: Final = 0x7FFF_FFFF


class AgentView:
    """The attributes, notifications and promotion scores of the services of `planner`."""

    def __init__(self, planner: ServicePlanner, store: AttributeStore) -> None:
        self._planner = planner
        self.store = store
        self.notifiers: dict[str, Notifier] = {}
        """For the services whose agents get notifications."""
        self._monitored: dict[str, object] = {}
        """For each open GTID election, its state when the last monitor began."""
        self._expects_gtid: set[str] = set()

    def update(self, writes: Mapping[str, str], wall_ms: int) -> dict[str, str]:
        """Apply the peers' payloads and the local agents' `writes`; return why any are refused."""
        planner, election = self._planner, self._planner.election
        servers = [peer for peer in election.peers if peer.name in election.servers]
        sent = {peer.name: peer.payload.attributes if peer.payload else None for peer in servers}
        self.store.merge(sent, election.servers)
        self.notifiers = {
            name: self.notifiers.get(name)
            or Notifier(planner.me, awaits_successor=_is_replicated(service, binlog_position.AGENT))
            for name, service in planner.services.items()
            if service.plan.is_notified
        }
        for name, notifier in self.notifiers.items():
            rows = {
                peer.name: peer.payload.notifications[name]
                for peer in servers
                if peer.payload and name in peer.payload.notifications
            }
            job = planner.services[name].job
            states = {node: row.state for node, row in self._peer_rows(name).items()}
            is_busy = job is not None and job.verb == "follow"
            notifier.observe(rows, states, election.coordinator, planner.now, is_busy=is_busy)
            choice = planner.promotion.choices.get(name)
            is_needed = choice is not None and not choice.tracker.rank.is_forced
            is_needed &= (
                planner.services[name].state == "running" and "promoted" not in states.values()
            )
            notifier.repeat_failed(planner.now, is_needed=is_needed)
            planner.services[name].notify_wait = notifier.unfinished if is_needed else ""
        refused = {}
        for key in sorted(writes, key=lambda key: ":master-" in key):  # a choice depends on GTIDs
            elections = filter(None, map(self._gtid_election, planner.services.values()))
            if not any(one.is_premature(key, writes[key]) for one in elections):
                refused[key] = self.store.write(key, writes[key], election.epoch, wall_ms)
        for service in planner.services.values():
            if service.plan.where == "promoted":
                self._update_score(service, wall_ms)
        return {key: why for key, why in refused.items() if why}

    def forget(self, name: str, wall_ms: int) -> None:
        """Delete the attributes that are named after a service that a reload removed or replaced.

        Permanent ones stay until neither this node nor a reachable peer has the service.
        """
        self.notifiers.pop(name, None)
        self._monitored.pop(name, None)
        self._expects_gtid.discard(name)
        planner = self._planner
        known = {*planner.services}
        known.update(*(peer.payload.rows for peer in planner.election.peers if peer.payload))
        for key in list(self.store.sent):
            lifetime, node, attribute = key.split(":", 2)
            owners = [x for x in (name, *known) if _is_named_after(attribute, x)]
            is_unused = node == planner.me if lifetime == "reboot" else name not in known
            if is_unused and max(owners, key=len, default="") == name:
                self.store.write(key, "", planner.election.epoch, wall_ms)

    def monitor_began(self, service: ServiceState) -> None:
        name = service.plan.name
        self._expects_gtid.discard(name)
        if (vote := self._gtid_election(service)) and vote.is_open:
            self._monitored[name] = vote.positions, vote.has_choice
            if not vote.has_choice:
                self._expects_gtid.add(name)

    def monitor_succeeded(self, service: ServiceState, wall_ms: int) -> None:
        """Note the end of a monitor. Call `update` with its writes first."""
        vote = self._gtid_election(service)
        is_expected = service.plan.name in self._expects_gtid
        if vote and is_expected and vote.is_open and vote.gtid_key not in vote.attributes:
            self.store.write(vote.gtid_key, gtid_election.NO_TRANSACTIONS, 0, wall_ms)

    def binlog_source(self, service: ServiceState) -> BinlogSource | None:
        """Return the record of a replica of the mysql agent; None for any other service."""
        if not _is_replicated(service, binlog_position.AGENT):
            return None
        return BinlogSource(service.plan.name, self._planner.me, self.store.visible)

    def states_of(self, service: ServiceState) -> dict[str, str]:
        """Return the state of `service` on this node and on each reachable peer."""
        states = {node: row.state for node, row in self._peer_rows(service.plan.name).items()}
        return states | {self._planner.me: service.status}

    def added_to(self, own: ServicesPayload) -> ServicesPayload:
        """Return this node's payload with its attributes and notifications."""
        rows = {name: notifier.row for name, notifier in self.notifiers.items()}
        return own._replace(attributes=dict(self.store.sent), notifications=rows)

    @property
    def cluster_text(self) -> str:
        """The nodes, the instances and the limits, in the format of `pacemaker_tools.sh`."""
        election = self._planner.election
        online = {self._planner.me, *(peer.name for peer in election.peers)}
        rows = [f"quorum {str(election.is_quorum(online)).lower()}"]
        rows += [f"room {lifetime} {self.store.room(lifetime)}" for lifetime in SIZES_MAX]
        for node, address in sorted(election.servers.items()):
            number = zlib.crc32(node.encode()) & NODE_ID_MASK  # independent of the other members
            rows.append(f"node {node} {number} {str(node in online).lower()} {address}")
        for name, service in self._planner.services.items():
            for node, state in sorted(self.states_of(service).items()):
                if state in ROLES:
                    role = ROLES[state] if service.plan.where == "promoted" else "Started"
                    rows.append(f"instance {name} {node} {role}")
        return "\n".join(rows) + "\n"

    def _peer_rows(self, name: str) -> dict[str, ServiceRow]:
        election = self._planner.election
        return {
            peer.name: peer.payload.rows.get(name, ServiceRow()) if peer.payload else ServiceRow()
            for peer in election.peers
            if peer.name in election.servers
        }

    def _update_score(self, service: ServiceState, wall_ms: int) -> None:
        name, me = service.plan.name, self._planner.me
        if (vote := self._gtid_election(service)) is None:
            visible, score = self.store.visible, f"master-{name}"
            text = visible.get(transient_key(me, score)) or visible.get(f"forever:{me}:{score}", "")
            service.score = parse_score(text)
            return
        for key, text in vote.corrections.items():
            self.store.write(key, text, 0, wall_ms)
        vote = vote._replace(attributes=self.store.visible)
        service.score = vote.score
        scores = {node: row.score for node, row in self._peer_rows(name).items()}
        service.promotion_wait = vote.promotion_wait(scores)
        if not vote.is_open or vote.has_choice:
            self._expects_gtid.discard(name)
            self._monitored.pop(name, None)
        elif self._monitored.get(name) != (vote.positions, False):
            service.monitor_now()

    def _gtid_election(self, service: ServiceState) -> GtidElection | None:
        name, election = service.plan.name, self._planner.election
        if not _is_replicated(service, gtid_election.AGENT) or name not in self.notifiers:
            return None
        promotion = self.store.sent.get(f"forever::{name}_REPL_INFO", AttributeValue())
        own = service.replication
        applying = {
            peer.name: total(merged(x.applied, x.received))
            for peer in election.peers
            if peer.payload and (x := peer.payload.replication.get(name))
            if x.has_relay_log and x.is_final and not x.is_receiving
        }
        return GtidElection(
            name,
            self._planner.me,
            self.states_of(service),
            self.store.visible,
            len(election.servers),
            self.notifiers[name].has_primary or own.has_relay_log or not own.is_known,
            was_primary=0 < election.epoch == promotion.epoch,
            applying=applying,
        )


def _is_named_after(attribute: str, service: str) -> bool:
    """Return True for names such as `master-SERVICE` and `SERVICE_REPL_INFO`."""
    return re.search(rf"(^|[-_]){re.escape(service)}($|[-_:])", attribute) is not None


def _is_replicated(service: ServiceState, agent: str) -> bool:
    """Return True if `service` is promotable, and its agent's file has the name `agent`."""
    return service.plan.where == "promoted" and service.plan.target.endswith(f"/{agent}")
