"""The metrics page for Prometheus, made of a status and the counters of the health port. Pure.

Rule: every metric is in SERIES, with its type, labels and help, and in docs/http.md. If the status
lacks a value (an older node, no lifecheck), the metric has no sample instead of a false zero.
Units are seconds and ratios; booleans are 0 or 1; labels are names, never free text.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Final, NamedTuple

from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric

from watchdog import __version__
from watchdog.status import postgresql, services
from watchdog.web.series import SERIES
from watchdog.web.status import ROWS_MAX, HealthStatus, amount, rows, text

CONTENT_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"
STATES: Final = ("LOADING", "STANDBY", "COORDINATOR", "WAITING_FOR_QUORUM", "IN_NW_TROUBLE")
VERDICTS: Final = ("up", "down", "unknown", "disarmed")
LABEL_SIZE_MAX: Final = 200


class Sample(NamedTuple):
    """One value of the metric `quorumdog_<name>`."""

    name: str
    labels: tuple[str, ...]
    value: object


@dataclass(frozen=True, slots=True)
class WebCounters:
    """Counters of the health port since its start, and its current connections."""

    requests: Mapping[tuple[str, int], int]
    """Number of answers by (path, code)."""
    connections: int
    ended: Mapping[str, int]
    """Number of connections that we ended, by reason."""
    bad_requests: int
    questions: int


def page(status: HealthStatus | None, age_s: float, counts: WebCounters) -> bytes:
    """Return the page; without a status it has `quorumdog_up 0` and the port's own counters."""
    found = list(_own(status is not None, counts))
    if status is not None:
        found += [*_node(status, age_s), *_peers(status), *_lifecheck(status.body)]
        found += _server(status.body)
        found += _services(status)
    registry = CollectorRegistry(auto_describe=False)
    registry.register(_Page(found))
    return generate_latest(registry)


class _Page:
    """A collector for prometheus_client with the samples of one page."""

    def __init__(self, samples: Iterable[Sample]) -> None:
        self._values: dict[str, dict[tuple[str, ...], float]] = {}
        for sample in samples:
            value = amount(sample.value)
            if value is not None:
                labels = tuple(label[:LABEL_SIZE_MAX] for label in sample.labels)
                self._values.setdefault(sample.name, {})[labels] = value

    def collect(self) -> Iterator[Metric]:
        """Yield each metric that has a sample, in the order of SERIES."""
        for name, series in SERIES.items():
            family = CounterMetricFamily if series.kind == "counter" else GaugeMetricFamily
            made = family(f"quorumdog_{name}", series.text, labels=series.labels)
            for labels, value in self._values.get(name, {}).items():
                made.add_metric(labels, value)
            if made.samples:
                yield made


def _own(is_up: bool, counts: WebCounters) -> Iterator[Sample]:
    yield Sample("up", (), is_up)
    yield Sample("build_info", (__version__,), 1)
    for (path, code), count in counts.requests.items():
        yield Sample("http_requests_total", (path, str(code)), count)
    for reason, count in counts.ended.items():
        yield Sample("http_connections_ended_total", (reason,), count)
    yield Sample("http_connections", (), counts.connections)
    yield Sample("http_bad_requests_total", (), counts.bad_requests)
    yield Sample("http_questions_total", (), counts.questions)


def _node(status: HealthStatus, age_s: float) -> Iterator[Sample]:
    body = status.body
    yield Sample("node_info", (text(body.get("cluster")), status.local), 1)
    for state in dict.fromkeys((*STATES, status.state)):
        yield Sample("state", (state,), state == status.state)
    yield Sample("status_age_seconds", (), age_s)
    yield Sample("is_coordinator", (), status.state == "COORDINATOR")
    yield Sample("escalated", (), status.is_on)
    if "hook_runs_s" in body:
        yield Sample("escalation_hook_running", (), body["hook_runs_s"] is not None)
    yield Sample("lease_left_seconds", (), max(0.0, status.lease_left_s - age_s))
    yield Sample("coordinator_known", (), status.coordinator is not None)
    if status.coordinator is not None:
        yield Sample("coordinator_info", (status.coordinator,), 1)
    yield Sample("term", (), body.get("term"))
    yield Sample("epoch", (), status.epoch)
    yield Sample("quorum_ok", (), status.has_quorum)
    yield Sample("quorum_have_weight", (), status.weight_have)
    yield Sample("quorum_need_weight", (), status.weight_need)
    yield Sample("healthy", (), status.is_healthy)
    yield Sample("fit", (), not status.unfit)
    yield Sample("uplink_ok", (), not status.uplink)
    yield Sample("memory_intact", (), status.memory == "intact")
    yield Sample("sitout_left_seconds", (), _scaled(body.get("sitout_left_ms"), 0.001))
    yield from _told(body)


def _told(body: Mapping[str, Any]) -> Iterator[Sample]:
    for vip in rows(body.get("vips")):
        yield Sample("vip_held", (text(vip.get("name")), text(vip.get("address"))), vip.get("held"))
    alarms = rows(body.get("alarms"))
    for alarm in alarms:
        yield Sample("alarm", (text(alarm.get("name")),), 1)
    yield Sample("alarms", (), len(alarms))
    warnings = body.get("warnings")
    yield Sample("warnings", (), len(warnings) if isinstance(warnings, list) else None)
    for row in rows(body.get("planned_work")):
        labels = (text(row.get("kind")), text(row.get("node")))
        yield Sample("planned_work_age_seconds", labels, row.get("age_s"))
        yield Sample("planned_work_left_seconds", labels, row.get("left_s"))
    for membership in rows([body.get("membership")]):
        for seat in rows(membership.get("seats")):
            weight = 0 if seat.get("joining") else seat.get("weight")
            yield Sample("member_weight", (text(seat.get("name")),), weight)
    move = body.get("last_move")
    if isinstance(move, dict):
        yield Sample("last_move_timestamp_seconds", (), _moment(move.get("at")))
        yield Sample("last_move_info", (text(move.get("from")), text(move.get("to"))), 1)
    last = body.get("last_reload")
    if isinstance(last, dict):
        yield Sample("last_reload_timestamp_seconds", (), _moment(last.get("at")))
        yield Sample("last_reload_successful", (), last.get("ok"))
        yield Sample("restart_needed", (), bool(last.get("restart")))
    stalls = body.get("stalls")
    if isinstance(stalls, dict):
        yield Sample("stalls_total", (), stalls.get("count"))
        yield Sample("stall_worst_seconds", (), _scaled(stalls.get("worst_ms"), 0.001))
        yield Sample("stall_stolen_seconds_total", (), _scaled(stalls.get("stolen_ms"), 0.001))
    refusals = body.get("refusals")
    for kind, row in list(refusals.items())[:ROWS_MAX] if isinstance(refusals, dict) else []:
        if isinstance(row, dict):
            yield Sample("refused_total", (kind,), row.get("count"))


def _server(body: Mapping[str, Any]) -> Iterator[Sample]:
    """The database server of this node, and the problems of all servers."""
    if isinstance(body.get(postgresql.FIELD), list):
        problems = postgresql.in_status(body)
        yield Sample("postgresql_problems", (), len(problems))
        yield from (Sample("postgresql_problem", (one.node, one.code), 1) for one in problems)
    found = body.get("postgresql")
    if not isinstance(found, dict):
        return
    yield Sample("postgresql_is_primary", (), found.get("role") == "primary")
    yield Sample("postgresql_loss_bytes", (), found.get("loss_bytes"))
    yield Sample("postgresql_loss_seconds", (), found.get("loss_s"))
    for row in rows(found.get("standbys")):
        standby = (text(row.get("node")),)
        yield Sample("postgresql_standby_behind_bytes", standby, row.get("behind_bytes"))
        yield Sample("postgresql_standby_behind_seconds", standby, row.get("behind_s"))
        backlog = row.get("replay_behind_bytes")
        yield Sample("postgresql_standby_replay_behind_bytes", standby, backlog)


def _services(status: HealthStatus) -> Iterator[Sample]:
    for service in services.services(status.body):
        name = (service.name,)
        yield Sample("service_up", name, service.is_up)
        yield Sample("service_stopped_by_operator", name, service.stop is not None)
        yield Sample("service_probe_seconds", name, _scaled(service.probe_ms, 0.001))
        yield Sample(
            "service_probe_timeout_seconds", name, _scaled(service.probe_timeout_ms, 0.001)
        )
        if here := service.places.get(status.local):
            for state in dict.fromkeys((*services.UP, "stopped", "failed", here.state)):
                yield Sample("service_state", (*name, state), state == here.state)
            yield Sample("service_failures", name, here.fail_count)
            yield Sample("service_barred_seconds", name, here.barred_s or 0)
            yield Sample("service_starts_total", name, here.starts)


def _peers(status: HealthStatus) -> Iterator[Sample]:
    for row in rows(status.body.get("nodes")):
        peer = (text(row.get("name")),)
        if peer == (status.local,):
            yield Sample("priority", (), row.get("priority"))
            continue
        yield Sample("peer_reachable", peer, row.get("reachable"))
        yield Sample("peer_rtt_seconds", peer, _scaled(row.get("rtt_ms"), 0.001))
        yield Sample("peer_last_heard_seconds", peer, row.get("last_heard_s"))
        yield Sample("peer_healthy", peer, row.get("healthy"))
        yield Sample("peer_eligible", peer, row.get("eligible"))
        tables = row.get("config_differs")
        for table in tables[:ROWS_MAX] if isinstance(tables, list) else []:
            yield Sample("peer_config_differs", (*peer, text(table)), 1)
        alarms = row.get("alarms")
        yield Sample("peer_alarms", peer, len(alarms) if isinstance(alarms, list) else None)


def _lifecheck(body: Mapping[str, Any]) -> Iterator[Sample]:
    found = body.get("lifecheck")
    if not isinstance(found, dict):
        return
    yield Sample("lifecheck_expected", (), found.get("expected"))
    yield Sample("lifecheck_running", (), found.get("running"))
    for row in rows(found.get("checks")):
        yield from _check(row)
    for row in rows(found.get("heartbeat")):
        yield from _heartbeat(row)
    accelerators = found.get("accelerators")
    for name in accelerators[:ROWS_MAX] if isinstance(accelerators, list) else []:
        yield Sample("accelerator_in_use", (text(name),), 1)


def _check(row: Mapping[str, Any]) -> Iterator[Sample]:
    check, verdict = (text(row.get("name")),), text(row.get("verdict"))
    for state in VERDICTS:
        yield Sample("check_state", (*check, state), state == verdict)
    if verdict in {"up", "down"}:
        yield Sample("check_up", check, verdict == "up")
    yield Sample("check_fail_points", check, row.get("fail_count"))
    yield Sample("check_verdict_age_seconds", check, row.get("age_s"))
    yield Sample("check_look_age_seconds", check, row.get("last_s"))
    yield Sample("check_overdue", check, row.get("overdue"))
    changed = row.get("changed")
    yield Sample("check_changed", check, changed != "" if isinstance(changed, str) else None)
    for number, probe in enumerate(rows(row.get("probes")), 1):
        labels = (*check, str(number), text(probe.get("kind")))
        yield Sample("probe_runs_total", labels, probe.get("runs"))
        yield Sample("probe_failures_total", labels, probe.get("failures"))


def _heartbeat(row: Mapping[str, Any]) -> Iterator[Sample]:
    peer, verdict = (text(row.get("node")),), text(row.get("verdict"))
    if verdict in {"alive", "dead"}:
        yield Sample("heartbeat_alive", peer, verdict == "alive")
    yield Sample("heartbeat_heard_by_peer", peer, row.get("heard_by_it"))
    yield Sample("heartbeat_last_heard_seconds", peer, row.get("heard_s"))
    yield Sample("heartbeat_rtt_seconds", peer, _scaled(row.get("rtt_ms"), 0.001))
    yield Sample("heartbeat_loss_ratio", peer, _scaled(row.get("loss_in_percent"), 0.01))


def _scaled(value: object, factor: float) -> float | None:
    number = None if isinstance(value, bool) else amount(value)
    return None if number is None else number * factor


def _moment(value: object) -> float | None:
    """Return a time in RFC 3339 as seconds since 1970; None if it is invalid."""
    try:
        return datetime.fromisoformat(value).timestamp() if isinstance(value, str) else None
    except (ValueError, OverflowError):
        return None
