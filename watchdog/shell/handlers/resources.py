"""Receives the reports and status data of the PostgreSQL manager and the service manager."""

import asyncio
from typing import Final, cast, get_args

from watchdog.child.resource_api import KEEPER, RUNNER, PeerFenceOutcome, ResourceReport
from watchdog.conditions import alarm_texts, occurrence
from watchdog.conditions.alarms import AlarmName
from watchdog.conditions.postgresql import KEEPER_DOWN
from watchdog.conditions.postgresql_codes import PostgresqlCode
from watchdog.core.events import (
    AlarmReported,
    Event,
    FactReported,
    PeerFenceReported,
    PreparationReported,
    ResourceReported,
    ServiceCommandsReported,
    ServicesReported,
    StandingReported,
)
from watchdog.plan.model import NodePlan
from watchdog.shell.inbox import Inbox
from watchdog.shell.monitors.keeper_silence import AskKeeper, KeeperSilence
from watchdog.status import facts, postgresql
from watchdog.status.postgresql import NodeProblem
from watchdog.timing import clock
from watchdog.wire.record import read_service_commands

KEEPER_RESTART_S: Final = 5.0
"""Time allowed for the PostgreSQL manager to restart before it is reported as missing."""
PID_MAX: Final = 1 << 22
OUTCOMES: Final = get_args(PeerFenceOutcome)


def events_of(manager: str, report: ResourceReport) -> list[Event]:
    """Return the core's events for one report: eligibility first, and handover progress last."""
    return [
        StandingReported(
            manager,
            0,
            report.unsuitable,
            report.ineligible_text,
            report.ineligible_code,
            report.ineligible_form,
        ),
        ResourceReported(report, manager),
        PreparationReported(
            **report.handover._asdict(),
            manager=manager,
            is_killable=report.is_killable,
            instance_failures=report.instance_failures,
        ),
    ]


class ResourceRegistry:
    """Holds the latest data from this node's PostgreSQL manager and service manager."""

    def __init__(self, node: NodePlan, inbox: Inbox) -> None:
        self._node = node
        self._inbox = inbox
        self.keeper = KEEPER if node.postgresql else None
        self.runner = (RUNNER if self.keeper else KEEPER) if node.has_runner else None
        """The names under which the PostgreSQL manager and the service manager register.

        A name is None if this node has no such manager. A node's only manager is always KEEPER.
        """
        self._server: dict[str, object] = {}
        self._server_at_s = 0.0
        self.services: object = None
        """The services' states as the service manager process last reported them, for `status`."""
        self.problems: list[NodeProblem] = []
        """What would prevent a PostgreSQL failover, as found on this node."""
        self.advice: list[tuple[str, occurrence.Occurrence]] = []
        self.runner_payload = ""
        """The state that the local service manager last published to its peers."""
        self._has_restore_alarm = False
        self._server_fact = b""
        self._keeper_report = ResourceReport()
        self._keeper_timer: asyncio.TimerHandle | None = None
        server = node.postgresql
        self._silence = (
            KeeperSilence(server.hung_ms, inbox.put_local) if server and server.takes_over else None
        )

    @property
    def keeper_payload(self) -> str:
        """The state that the local PostgreSQL manager last published to its peers."""
        return self._keeper_report.payload

    def server(self, now_s: float) -> dict[str, object]:
        """Return the PostgreSQL server's state as its manager last reported it, for `status`."""
        return self._server and self._server | {"age_s": round(now_s - self._server_at_s, 1)}

    def apply_plan(self, node: NodePlan) -> None:
        self._node = node
        self.runner = (RUNNER if self.keeper else KEEPER) if node.has_runner else None

    def is_manager(self, name: str, uid: int, *, is_trusted: bool) -> bool:
        """Return True if user `uid` may register as resource manager `name`."""
        if name == self.keeper and self._node.postgresql:
            return is_trusted or uid == self._node.postgresql.uid
        return name == self.runner and is_trusted

    def watch_settings(self, inotify_fd: int | None) -> None:
        if self._silence:
            self._silence.inotify_fd = inotify_fd

    async def request_verifications(self, ask: AskKeeper) -> None:
        if self._silence:
            await self._silence.request_verifications(ask)

    def heard(self, manager: str, postmaster: int = 0) -> None:
        if manager == self.keeper and self._silence:
            self._silence.heard(postmaster)

    def reported(self, manager: str, report: ResourceReport) -> None:
        for event in events_of(manager, report):
            self._inbox.put_local(event)
        if manager == self.keeper:
            self._keeper_report = report
        if manager == self.keeper and self._silence:
            self._silence.verified_ms = report.verified_ms
        if manager == self.runner:
            self.runner_payload = report.payload
        if manager == self.keeper and self._keeper_timer is not None:
            self._keeper_timer.cancel()
            self._keeper_timer, self.problems = None, []

    def measured(self, at_ms: int) -> None:
        """Record that the keeper has examined its primary again, and found no change."""
        self._keeper_report = self._keeper_report._replace(measured_ms=at_ms)
        self._inbox.put_local(ResourceReported(self._keeper_report))

    def status_received(self, manager: str, body: dict[str, object]) -> None:
        if manager == self.keeper:
            stats = dict(body)
            pid = stats.pop(postgresql.PID_KEY, None)
            if self._silence:
                self._silence.is_keeper_old = pid is None
            if isinstance(pid, int) and 0 < pid <= PID_MAX:  # until then, it has not polled
                self.heard(manager, pid)
            self._publish_server(stats.pop(postgresql.FACT_KEY, None))
            self.problems = postgresql.decode(stats.pop(postgresql.KEY, None))
            stats.pop(postgresql.PULSE_KEY, None)
            stats.pop(postgresql.ADVICE_KEY, None)
            self._server = stats if "role" in stats else {}
            self._server_at_s = clock.boot_s()
            self.advice = postgresql.decode_advice(body)
            self._update_restore_alarm()
            return
        if commands := read_service_commands(body.get("commands")):
            self._inbox.put_local(ServiceCommandsReported(commands))
        match body.get("peer_fence"):
            case [int(no), str(outcome), str(why), int(until_ms)] if no and outcome in OUTCOMES:
                known = cast("PeerFenceOutcome", outcome)
                self._inbox.put_local(PeerFenceReported(no, known, why, until_ms))
        started, alarms = body.get("started"), body.get("alarms")
        if isinstance(started, int) and isinstance(alarms, dict):
            services = body.get("services")
            is_busy = isinstance(services, dict) and any(map(services.get, ("waiting", "list")))
            self.services = services if is_busy else None
            texts = tuple((str(name), str(text)) for name, text in alarms.items())
            is_steady, has_holder = (body.get(x) is True for x in ("is_steady", "has_other_holder"))
            fields = occurrence.decode_all(body.get("occurrences"))
            self._inbox.put_local(ServicesReported(started, is_steady, texts, has_holder, fields))

    def _publish_server(self, fact: object) -> None:
        encoded = facts.encode(fact) if isinstance(fact, dict) else b""
        if encoded != self._server_fact:
            self._server_fact = encoded
            self._inbox.put_local(FactReported(postgresql.TOPIC, encoded))

    def _update_restore_alarm(self) -> None:
        is_raised = any(one.code == PostgresqlCode.RESTORED for one in self.problems)
        if is_raised != self._has_restore_alarm:
            self._has_restore_alarm = is_raised
            alarm = alarm_texts.POSTGRESQL_RESTORED.report() if is_raised else None
            self._inbox.put_local(AlarmReported.of(AlarmName.POSTGRESQL_RESTORED, alarm))

    def lost(self, manager: str) -> None:
        if manager == self.keeper:
            self._server, self.advice = {}, []
            self._publish_server(None)
            self.expect_keeper(KEEPER_RESTART_S)
        else:  # withdraw its state, so that the peers do not wait for its answers
            self.services, self.runner_payload = None, ""
            self._inbox.put_local(ResourceReported(ResourceReport(), manager))

    def expect_keeper(self, within_s: float) -> None:
        if self.keeper and self._keeper_timer is None:
            loop = asyncio.get_running_loop()
            self._keeper_timer = loop.call_later(within_s, self._publish_missing_keeper)

    def _publish_missing_keeper(self) -> None:
        """Republish the PostgreSQL manager's last state to the peers, marking the manager down."""
        self.problems = [NodeProblem.of(self._node.name, KEEPER_DOWN.report())]
        payload = postgresql.replace_in_payload(self._keeper_report.payload, self.problems)
        self._inbox.put_local(ResourceReported(self._keeper_report._replace(payload=payload)))
