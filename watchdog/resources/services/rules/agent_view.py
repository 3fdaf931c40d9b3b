"""Presents the cluster to OCF agents, and derives promotion scores from their attributes.

Two agents assume behaviour of Pacemaker that quorumdog does not have, and get an adapter.

`BinlogSource` keeps the replicas of ocf:heartbeat:mysql from applying transactions twice.

That agent replicates by binary log position. `post-promote` sets the position to that of the
promotion, and a `start` that finds no promoted instance erases it. Both are correct only once per
promotion, but quorumdog repeats `post-promote` after each restart or network interruption. So each
node records, in a permanent attribute, the promotion for which its replica is already configured.

`GtidElection` adapts the election of ocf:heartbeat:mariadb to a cluster that has a coordinator.

While no node has a promotion score, each monitor of that agent publishes its GTID in an attribute.
Once enough nodes have done so, it gives a score to the first node with the newest GTID. The agent
never reconsiders that choice, and cannot break a tie in favour of the target of a switchover. So:

- a GTID counts only if it was read after the replica had applied its relay log;
- a replica that is still applying it counts with what it has received, but gets no high score;
- the choice counts only when every running instance has published its GTID;
- a promotion also waits for starting instances, as a crashed primary may be behind its replica;
- all instances with the newest GTID get the same score;
- the promoted instance has a score, so that no election runs beside it.
"""

import re
import zlib
from collections.abc import Mapping
from typing import Final, NamedTuple

from watchdog.resources.agents.calls import ROLES
from watchdog.resources.services.rules.blockers import Blocker, Cause, quoted
from watchdog.resources.services.rules.events import Signal
from watchdog.resources.services.rules.ocf_exchange import (
    SIZES_MAX,
    AttributeStore,
    AttributeValue,
    Notifier,
    parse_score,
    transient_key,
)
from watchdog.resources.services.rules.payload import ServiceRow, ServicesPayload
from watchdog.resources.services.rules.planner import ServicePlanner
from watchdog.resources.services.rules.state import AgentVerdict, ServiceState, merged, total

# --- ocf:heartbeat:mysql

MYSQL_AGENT: Final = "mysql"


class BinlogSource(NamedTuple):
    """Records from which primary and binlog position the MySQL replica on node `me` was set up."""

    service: str
    me: str
    attributes: Mapping[str, str]

    @property
    def key(self) -> str:
        return f"forever:{self.me}:{self.service}-replicates-from"

    @property
    def primary(self) -> str:
        """The current primary's node, if this replica is already set up for it; otherwise ""."""
        recorded = self.attributes.get(self.key, "")
        node = recorded.partition(" ")[0]
        return node if recorded == self.record_for(node) else ""

    def record_for(self, node: str) -> str:
        """Return the attribute value that records `node` and its binlog position as the source.

        An empty `node` gives "", which deletes the attribute.
        """
        position = self.attributes.get(f"forever::{self.service}_REPL_INFO", "")
        return f"{node} {position}" if node else ""

    def states_for_start(self, states: Mapping[str, str]) -> Mapping[str, str]:
        """Return the instance states to show to the mysql agent when it starts this replica.

        If no instance is promoted, the last primary is shown as promoted. The agent would otherwise
        erase the replica's binlog position.
        """
        is_hidden = self.primary and {"promoted", "demoting"}.isdisjoint(states.values())
        return {**states, self.primary: "promoted"} if is_hidden else states


# --- ocf:heartbeat:mariadb

MARIADB_AGENT: Final = "mariadb"
NEWEST: Final = 100
OTHER: Final = 1
NO_TRANSACTIONS: Final = "0-0-0"
"""Stands for the empty GTID of a new server, which the agent does not publish."""
_sequences: Final = re.compile(r"\d+-\d+-(\d+)").findall


class GtidElection(NamedTuple):
    """The state of the mariadb agent's choice of a primary by GTID, as node `me` sees it."""

    service: str
    me: str
    states: Mapping[str, str]
    """The service's state on this node and on each reachable peer."""
    attributes: Mapping[str, str]
    node_count: int
    has_primary: bool
    """The local instance may still replicate from a promoted peer."""
    was_primary: bool = False
    """This node was promoted last: in the current epoch, or alone according to the record."""
    applying: Mapping[str, int] = {}
    """The number of transactions that each peer will have when it has applied its relay log."""

    @property
    def gtid_key(self) -> str:
        return self._gtid_key(self.me)

    @property
    def is_open(self) -> bool:
        """True if the local MariaDB runs and there is no primary, so that one must be chosen."""
        is_over = self.has_primary or not {"promoting", "promoted"}.isdisjoint(self.states.values())
        return self.states[self.me] == "running" and not is_over

    @property
    def positions(self) -> dict[str, int | None]:
        """The number of transactions on each running instance; None if not published yet."""
        gtids = {
            node: self.attributes.get(self._gtid_key(node))
            for node, state in self.states.items()
            if state in ("running", "demoting")
        }
        return {
            node: sum(map(int, _sequences(x))) if x else self.applying.get(node)
            for node, x in gtids.items()
        }

    @property
    def has_choice(self) -> bool:
        """True if the agent has chosen a primary by setting a promotion score on some node.

        From then on, the agent's monitor no longer publishes GTIDs.
        """
        return any(self._score_key(node) in self.attributes for node in self.states)

    @property
    def newest(self) -> list[str]:
        """The nodes that may be promoted; empty until the election is decided."""
        positions = self.positions
        if not self.is_open or None in positions.values():
            return []
        best = max(position or 0 for position in positions.values())
        # The agent chooses no empty server, and does not count one that has published no GTID.
        is_ours = (best == 0 or self.applying) and len(positions) >= self._needed
        if not (self.has_choice or is_ours or self.was_primary):
            return []
        newest = [node for node, position in positions.items() if position == best]
        return [node for node in newest if node not in self.applying] or newest

    @property
    def score(self) -> int | None:
        """This node's promotion score."""
        state = self.states[self.me]
        if state in ("promoting", "promoted") or self.me in self.newest:
            return NEWEST
        return OTHER if state in ("running", "demoting") else None

    @property
    def corrections(self) -> dict[str, str]:
        """The changes that make this node's score and GTID attributes match its current role.

        An empty value deletes the attribute.
        """
        state, score = self.states[self.me], self._score_key(self.me)
        wanted = {}
        if state in ("promoting", "promoted"):
            wanted[score] = str(NEWEST)
        elif state not in ("demoting", "unknown") and (
            not self.is_open or None in self.positions.values()
        ):
            wanted[score] = ""
        if not self.is_open:
            wanted[self.gtid_key] = ""
        if state == "promoted" or (state == "running" and self.has_primary):
            wanted[self._first_start_key] = ""
        return {key: text for key, text in wanted.items() if self.attributes.get(key, "") != text}

    def is_premature(self, key: str, text: str) -> bool:
        """Return True if the agent sets a promotion score before all GTIDs can be compared.

        The caller drops such a write. The agent repeats it in a later monitor action.
        """
        is_choice = bool(text) and key in map(self._score_key, self.states)
        return is_choice and (not self.is_open or None in self.positions.values())

    def promotion_wait(self, scores: Mapping[str, int | None]) -> Blocker | None:
        """Return why this node must not be promoted yet, given the `scores` of its peers."""
        if not (newest := self.newest):
            return Blocker(Cause.GTIDS_PENDING, self.service, detail=self._needed)
        if starting := [node for node, state in self.states.items() if state == "starting"]:
            return Blocker(Cause.GTID_STARTING, self.service, starting[0])
        if self.me in newest or all(scores.get(node) == NEWEST for node in newest):
            return None  # the scores decide
        return Blocker(Cause.OLDER_GTID, self.service, newest[0])

    @property
    def _needed(self) -> int:
        """How many nodes must publish a GTID before the mariadb agent chooses a primary."""
        return self.node_count - (self._first_start_key not in self.attributes)

    @property
    def _first_start_key(self) -> str:
        return transient_key(self.me, f"{self.service}-waiting-for-first-master")

    def _gtid_key(self, node: str) -> str:
        return transient_key(node, f"{self.service}-gtid")

    def _score_key(self, node: str) -> str:
        return transient_key(node, f"master-{self.service}")


# --- all agents

NODE_ID_MASK: Final = 0x7FFF_FFFF


class AgentView:
    """The attributes, notifications and promotion scores of the services of `planner`."""

    def __init__(self, planner: ServicePlanner, store: AttributeStore) -> None:
        self._planner = planner
        self.store = store
        self.notifiers: dict[str, Notifier] = {}
        """The notification state of each service whose agent has the action `notify`."""
        self._monitored: dict[str, object] = {}
        """For each MariaDB service without a primary: the GTID positions when its last monitor
        began, and whether a score was set. A change triggers another monitor."""
        self._expects_gtid: set[str] = set()

    def update(self, writes: Mapping[str, str], wall_ms: int) -> dict[str, str]:
        """Merge the peers' attributes and notifications, and store the local agents' `writes`.

        Return the reason for each write that was refused, by attribute key.
        """
        planner, election = self._planner, self._planner.election
        servers = [peer for peer in election.peers if peer.name in election.servers]
        sent = {peer.name: peer.payload.attributes if peer.payload else None for peer in servers}
        self.store.merge(sent, election.servers)
        self.notifiers = {
            name: self.notifiers.get(name)
            or Notifier(planner.me, awaits_successor=_is_replicated(service, MYSQL_AGENT))
            for name, service in planner.services.items()
            if service.plan.is_notified
        }
        waits = {}
        for name, notifier in self.notifiers.items():
            rows = {
                peer.name: peer.payload.notifications[name]
                for peer in servers
                if peer.payload and name in peer.payload.notifications
            }
            states = {node: row.state for node, row in self._peer_rows(name).items()}
            is_busy = planner.services[name].is_notifying
            notifier.observe(rows, states, election.coordinator, planner.now, is_busy=is_busy)
            choice = planner.promotion.choices.get(name)
            is_needed = choice is not None and not choice.rank.is_forced
            is_needed &= (
                planner.services[name].state == "running" and "promoted" not in states.values()
            )
            notifier.repeat_failed(planner.now, is_needed=is_needed)
            waits[name] = quoted(notifier.unfinished) if is_needed else None
        refused = {}
        for key in sorted(writes, key=lambda key: ":master-" in key):  # a choice depends on GTIDs
            elections = filter(None, map(self._gtid_election, planner.services.values()))
            if not any(one.is_premature(key, writes[key]) for one in elections):
                refused[key] = self.store.write(key, writes[key], election.epoch, wall_ms)
        for name, service in planner.services.items():
            if service.plan.where == "promoted":
                score, score_wait = self._update_score(service, wall_ms)
                planner.apply(name, AgentVerdict(score, score_wait, waits.get(name)))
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
        """Publish the empty GTID of a new MariaDB server, which its agent's monitor omits.

        Call `update` with the monitor's attribute writes first.
        """
        vote = self._gtid_election(service)
        is_expected = service.plan.name in self._expects_gtid
        if vote and is_expected and vote.is_open and vote.gtid_key not in vote.attributes:
            self.store.write(vote.gtid_key, NO_TRANSACTIONS, 0, wall_ms)

    def promotion_began(self, service: ServiceState, wall_ms: int) -> None:
        """Publish a built-in primary as its OCF agent would, for the replicas that still use it."""
        plan, election = service.plan, self._planner.election
        if plan.is_builtin:
            me = self._planner.me
            source = me if plan.is_redis else election.servers.get(me, "")
            self.store.write(f"forever::{plan.name}_REPL_INFO", source, election.epoch, wall_ms)

    def binlog_source(self, service: ServiceState) -> BinlogSource | None:
        """Return the recorded replication source of a promotable mysql service; else None."""
        if not _is_replicated(service, MYSQL_AGENT):
            return None
        return BinlogSource(service.plan.name, self._planner.me, self.store.visible)

    def states_of(self, service: ServiceState) -> dict[str, str]:
        """Return the state of `service` on this node and on each reachable peer."""
        states = {node: row.state for node, row in self._peer_rows(service.plan.name).items()}
        return states | {self._planner.me: service.status}

    def added_to(self, own: ServicesPayload) -> ServicesPayload:
        """Add the OCF attributes and notifications to `own`, the state sent to the peers."""
        rows = {name: notifier.row for name, notifier in self.notifiers.items()}
        return own._replace(attributes=dict(self.store.sent), notifications=rows)

    @property
    def cluster_text(self) -> str:
        """The text of the file from which `pacemaker_tools.sh` answers the agents' queries.

        It lists the quorum, the free space for attributes, the nodes and the running instances.
        """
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

    def _update_score(
        self, service: ServiceState, wall_ms: int
    ) -> tuple[int | None, Blocker | None]:
        name, me = service.plan.name, self._planner.me
        if service.plan.is_builtin:
            return None, None  # an OCF agent may have left a score behind
        if (vote := self._gtid_election(service)) is None:
            visible, score = self.store.visible, f"master-{name}"
            text = visible.get(transient_key(me, score)) or visible.get(f"forever:{me}:{score}", "")
            return parse_score(text), None
        for key, text in vote.corrections.items():
            self.store.write(key, text, 0, wall_ms)
        vote = vote._replace(attributes=self.store.visible)
        scores = {node: row.score for node, row in self._peer_rows(name).items()}
        if not vote.is_open or vote.has_choice:
            self._expects_gtid.discard(name)
            self._monitored.pop(name, None)
        elif self._monitored.get(name) != (vote.positions, False):
            self._planner.apply(name, Signal.MONITOR_DUE)
        return vote.score, vote.promotion_wait(scores)

    def _gtid_election(self, service: ServiceState) -> GtidElection | None:
        name, election = service.plan.name, self._planner.election
        if not _is_replicated(service, MARIADB_AGENT) or name not in self.notifiers:
            return None
        promotion = self.store.sent.get(f"forever::{name}_REPL_INFO", AttributeValue())
        own, choice = service.replication, self._planner.promotion.choices.get(name)
        is_sole_holder = choice is not None and choice.is_sole_holder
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
            was_primary=0 < election.epoch == promotion.epoch or is_sole_holder,
            applying=applying,
        )


def _is_named_after(attribute: str, service: str) -> bool:
    """Return True for names such as `master-SERVICE` and `SERVICE_REPL_INFO`."""
    return re.search(rf"(^|[-_]){re.escape(service)}($|[-_:])", attribute) is not None


def _is_replicated(service: ServiceState, agent: str) -> bool:
    """Return True if `service` is promotable, and its agent's file has the name `agent`."""
    return service.plan.where == "promoted" and service.plan.target.endswith(f"/{agent}")
