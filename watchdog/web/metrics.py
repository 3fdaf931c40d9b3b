"""Builds the Prometheus metrics from a status reply and the HTTP server's counters.

`series.SERIES` defines every metric. If the status lacks a value (an older node, no checks), the
sample is omitted rather than reported as zero. Labels are names, never free text.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Final, NamedTuple

from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric

from watchdog import __version__
from watchdog.conditions.catalog import has_trait
from watchdog.conditions.codes import Severity
from watchdog.conditions.model import Trait
from watchdog.status import health, postgresql, services
from watchdog.status.failover import FailoverState
from watchdog.status.reply import CheckStatus, HeartbeatStatus, StatusReply
from watchdog.status.workload_roles import InstanceState, RoleCode
from watchdog.web.answers import local_node
from watchdog.web.series import SERIES

CONTENT_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"
STATES: Final = ("LOADING", "STANDBY", "COORDINATOR", "WAITING_FOR_QUORUM", "IN_NW_TROUBLE")
VERDICTS: Final = ("up", "down", "unknown", "disarmed")
LABEL_SIZE_MAX: Final = 200


class Sample(NamedTuple):
    name: str
    labels: tuple[str, ...]
    value: float | None


@dataclass(frozen=True, slots=True)
class WebCounters:
    requests: Mapping[tuple[str, int], int]
    """The number of responses by (path, status code)."""
    connections: int
    ended: Mapping[str, int]
    """The number of connections that the HTTP server closed or refused, by reason."""
    bad_requests: int
    status_requests: int


def page(status: StatusReply | None, age_s: float, counts: WebCounters) -> bytes:
    """Return the body of `/metrics`; without a status, only the HTTP server's own metrics."""
    found = list(_own(status is not None, counts))
    if status is not None:
        found += [*_node(status, age_s), *_peers(status), *_lifecheck(status)]
        found += [*_problems(status), *_failover(status)]
        found += _server(status)
        found += _services(status)
    registry = CollectorRegistry(auto_describe=False)
    registry.register(_Page(found))
    return generate_latest(registry)


class _Page:
    """A collector for prometheus_client with the samples of one page."""

    def __init__(self, samples: Iterable[Sample]) -> None:
        self._values: dict[str, dict[tuple[str, ...], float]] = {}
        for sample in samples:
            if sample.value is not None:
                labels = tuple(label[:LABEL_SIZE_MAX] for label in sample.labels)
                self._values.setdefault(sample.name, {})[labels] = float(sample.value)

    def collect(self) -> Iterator[Metric]:
        """Yield each metric that has a sample, in the order in which the metrics are defined."""
        for name, series in SERIES.items():
            family = CounterMetricFamily if series.kind == "counter" else GaugeMetricFamily
            metric = family(f"quorumdog_{name}", series.text, labels=series.labels)
            for labels, value in self._values.get(name, {}).items():
                metric.add_metric(labels, value)
            if metric.samples:
                yield metric


def _own(is_up: bool, counts: WebCounters) -> Iterator[Sample]:
    yield Sample("up", (), is_up)
    yield Sample("build_info", (__version__,), 1)
    for (path, code), count in counts.requests.items():
        yield Sample("http_requests_total", (path, str(code)), count)
    for reason, count in counts.ended.items():
        yield Sample("http_connections_ended_total", (reason,), count)
    yield Sample("http_connections", (), counts.connections)
    yield Sample("http_bad_requests_total", (), counts.bad_requests)
    yield Sample("http_questions_total", (), counts.status_requests)


def _node(status: StatusReply, age_s: float) -> Iterator[Sample]:
    yield Sample("node_info", (status["cluster"], status["local"]), 1)
    for state in dict.fromkeys((*STATES, status["state"])):
        yield Sample("state", (state,), state == status["state"])
    yield Sample("status_age_seconds", (), age_s)
    yield Sample("is_coordinator", (), status["state"] == "COORDINATOR")
    yield Sample("escalated", (), status["escalated"])
    if "hook_runs_s" in status:
        yield Sample("escalation_hook_running", (), status["hook_runs_s"] is not None)
    yield Sample("lease_left_seconds", (), max(0.0, status["lease_left_ms"] / 1000 - age_s))
    yield Sample("coordinator_known", (), status["coordinator"] is not None)
    if status["coordinator"] is not None:
        yield Sample("coordinator_info", (status["coordinator"],), 1)
    yield Sample("term", (), status["term"])
    yield Sample("epoch", (), status["epoch"])
    yield Sample("quorum_ok", (), status["quorum"]["ok"])
    yield Sample("quorum_have_weight", (), status["quorum"]["have"])
    yield Sample("quorum_need_weight", (), status["quorum"]["need"])
    if pair := status["two_node"]:
        yield Sample("two_node_info", (pair["configured"], pair["mode"]), 1)
        yield Sample("deciding_vote", (), pair["deciding_vote"] == status["local"])
        yield Sample("two_node_waiting", (), bool(pair["waiting"]))
    yield Sample("healthy", (), local_node(status)["healthy"])
    yield Sample("fit", (), not status["unfit"])
    yield Sample("uplink_ok", (), not status["uplink"])
    yield Sample("memory_intact", (), status["memory"] == "intact")
    yield Sample("sitout_left_seconds", (), _scaled(status["sitout_left_ms"], 0.001))
    yield from _operations(status)


def _operations(body: StatusReply) -> Iterator[Sample]:
    for vip in body["vips"]:
        yield Sample("vip_held", (vip["name"], vip["address"]), vip["held"])
    for one in body["external"]:
        yield Sample("external_arrived", (one["name"], one["address"]), one["arrived"])
    alarms = body["alarms"]
    for alarm in alarms:
        yield Sample("alarm", (alarm["name"],), 1)
    yield Sample("alarms", (), len(alarms))
    yield Sample("warnings", (), len(body["warnings"]))
    for row in body["planned_work"]:
        labels = (row["kind"], row["node"] or "")
        yield Sample("planned_work_age_seconds", labels, row["age_s"])
        yield Sample("planned_work_left_seconds", labels, row["left_s"])
    for member in body["membership"]["seats"] if body["membership"] else ():
        weight = 0 if member["joining"] else member["weight"]
        yield Sample("member_weight", (member["name"],), weight)
    if move := body["last_move"]:
        yield Sample("last_move_timestamp_seconds", (), _unix_time(move["at"]))
        yield Sample("last_move_info", (move["from"] or "", move["to"]), 1)
    if last := body["last_reload"]:
        yield Sample("last_reload_timestamp_seconds", (), _unix_time(last["at"]))
        yield Sample("last_reload_successful", (), last["ok"])
        yield Sample("restart_needed", (), bool(last["restart"]))
    stalls = body["stalls"]
    yield Sample("stalls_total", (), stalls.get("count"))
    yield Sample("stall_worst_seconds", (), _scaled(stalls.get("worst_ms"), 0.001))
    yield Sample("stall_stolen_seconds_total", (), _scaled(stalls.get("stolen_ms"), 0.001))
    for kind, refused in body["refusals"].items():
        yield Sample("refused_total", (kind,), refused["count"])


def _problems(body: StatusReply) -> Iterator[Sample]:
    listed = health.problems(body)
    for one in listed:
        yield Sample("problem", (one["node"] or "", one["code"], one["severity"]), 1)
    for severity in Severity:
        yield Sample("problems", (severity.value,), sum(x["severity"] == severity for x in listed))


def _failover(body: StatusReply) -> Iterator[Sample]:
    found = body["failover"]
    if found is None:
        return
    for state in FailoverState:
        yield Sample("failover_state", (state.value,), state == found["state"])
    yield Sample("failover_ready", (), found["state"] == FailoverState.READY)
    yield Sample("failover_candidates", (), len(found["candidates"]))
    for one in found["problems"]:
        labels = (one["node"] or "", one["code"], "true" if one["blocking"] else "false")
        is_minor = one["severity"] in (Severity.WARNING, Severity.NOTE)
        if one["blocking"] or not is_minor or has_trait(one["code"], Trait.WITHOUT_ALARM):
            yield Sample("failover_problem", labels, 1)


def _server(body: StatusReply) -> Iterator[Sample]:
    """Yield the metrics of the local PostgreSQL server and the failover problems of all nodes."""
    if body["postgresql_problems"] is not None:
        problems = postgresql.in_status(body)
        yield Sample("postgresql_problems", (), len(problems))
        yield from (Sample("postgresql_problem", (one.node, one.code), 1) for one in problems)
    found = body["postgresql"]
    if found is None:
        return
    yield Sample("postgresql_is_primary", (), found["role"] == RoleCode.PRIMARY)
    yield Sample("postgresql_loss_bytes", (), found["loss_bytes"])
    yield Sample("postgresql_loss_seconds", (), found["loss_s"])
    for row in found["standbys"]:
        standby = (row["node"],)
        yield Sample("postgresql_standby_behind_bytes", standby, row["behind_bytes"])
        yield Sample("postgresql_standby_behind_seconds", standby, row["behind_s"])
        backlog = row["replay_behind_bytes"]
        yield Sample("postgresql_standby_replay_behind_bytes", standby, backlog)


def _services(status: StatusReply) -> Iterator[Sample]:
    for service in services.services(status):
        name = (service["name"],)
        yield Sample("service_up", name, services.is_up(service))
        yield Sample("service_stopped_by_operator", name, service["stopped"] is not None)
        yield Sample("service_fallback", name, service["fallback"])
        yield Sample("service_probe_seconds", name, _scaled(service["probe_ms"], 0.001))
        yield Sample(
            "service_probe_timeout_seconds", name, _scaled(service["probe_timeout_ms"], 0.001)
        )
        if here := service["nodes"].get(status["local"]):
            usual = (*services.UP, InstanceState.STOPPED, InstanceState.FAILED)
            for state in dict.fromkeys((*usual, here["state"])):
                yield Sample("service_state", (*name, state), state == here["state"])
            yield Sample("service_failures", name, here["fail_count"])
            yield Sample("service_barred_seconds", name, here["barred_s"] or 0)
            yield Sample("service_starts_total", name, here["starts"])
            lag = {service["lag_unit"]: here["lag"]}
            yield Sample("service_lag_bytes", name, lag.get("bytes"))
            yield Sample("service_lag_transactions", name, lag.get("transactions"))
            yield Sample("service_lag_seconds", name, here["lag_s"])


def _peers(status: StatusReply) -> Iterator[Sample]:
    for row in status["nodes"]:
        peer = (row["name"],)
        yield Sample("last_served_timestamp_seconds", peer, _unix_time(row["last_served_at"] or ""))
        if peer == (status["local"],):
            yield Sample("priority", (), row["priority"])
            continue
        yield Sample("peer_reachable", peer, row["reachable"])
        for link in row["links"]:
            yield Sample("peer_link_up", (*peer, link["address"]), link["up"])
        yield Sample("peer_rtt_seconds", peer, _scaled(row["rtt_ms"], 0.001))
        yield Sample("peer_last_heard_seconds", peer, row["last_heard_s"])
        yield Sample("peer_healthy", peer, row["healthy"])
        yield Sample("peer_eligible", peer, row["eligible"])
        for table in row["config_differs"]:
            yield Sample("peer_config_differs", (*peer, table), 1)
        yield Sample("peer_alarms", peer, len(row["alarms"]))


def _lifecheck(body: StatusReply) -> Iterator[Sample]:
    found = body["lifecheck"]
    yield Sample("lifecheck_expected", (), found["expected"])
    yield Sample("lifecheck_running", (), found["running"])
    for check in found["checks"]:
        yield from _check(check)
    for row in found["heartbeat"]:
        yield from _heartbeat(row)
    for name in found["accelerators"]:
        yield Sample("accelerator_in_use", (name,), 1)


def _check(row: CheckStatus) -> Iterator[Sample]:
    check, verdict = (row["name"],), row["verdict"]
    for state in VERDICTS:
        yield Sample("check_state", (*check, state), state == verdict)
    if verdict in {"up", "down"}:
        yield Sample("check_up", check, verdict == "up")
    yield Sample("check_fail_points", check, row["fail_count"])
    yield Sample("check_verdict_age_seconds", check, row["age_s"])
    yield Sample("check_look_age_seconds", check, row["last_s"])
    yield Sample("check_overdue", check, row["overdue"])
    changed = row["changed"]
    yield Sample("check_changed", check, None if changed is None else changed != "")
    for number, probe in enumerate(row["probes"], 1):
        labels = (*check, str(number), probe["kind"])
        yield Sample("probe_runs_total", labels, probe["runs"])
        yield Sample("probe_failures_total", labels, probe["failures"])


def _heartbeat(row: HeartbeatStatus) -> Iterator[Sample]:
    peer, verdict = (row["node"],), row["verdict"]
    if verdict in {"alive", "dead"}:
        yield Sample("heartbeat_alive", peer, verdict == "alive")
    yield Sample("heartbeat_heard_by_peer", peer, row["heard_by_it"])
    yield Sample("heartbeat_last_heard_seconds", peer, row["heard_s"])
    yield Sample("heartbeat_rtt_seconds", peer, _scaled(row["rtt_ms"], 0.001))
    yield Sample("heartbeat_loss_ratio", peer, _scaled(row["loss_in_percent"], 0.01))


def _scaled(value: float | None, factor: float) -> float | None:
    return None if value is None else value * factor


def _unix_time(timestamp: str) -> float | None:
    """Convert an RFC 3339 timestamp to Unix time; return None if it is invalid."""
    try:
        return datetime.fromisoformat(timestamp).timestamp()
    except (ValueError, OverflowError):
        return None
