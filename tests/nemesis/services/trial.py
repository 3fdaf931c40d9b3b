"""Injects one fault into a replicated service, waits for the recovery, and judges the result."""

import time
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

from harness.deadlines import TIMEOUTS, until
from harness.systemd import START_S
from tests.nemesis.services import verdict
from tests.nemesis.services.cluster import ServiceCluster
from tests.nemesis.services.faults import FAULTS, FaultScene, FaultStep
from tests.nemesis.services.verdict import Finding
from tests.nemesis.victims import NotInjectedError

RECOVERY_S: Final = 60.0
CONVERGENCE_S: Final = 10.0
OBSERVER_DELAY_S: Final = 0.2
"""Spans that have ended this recently are judged again, because an answer may be pending."""


@dataclass(slots=True)
class FaultResult:
    name: str
    before: str
    """The node that was promoted before the fault."""
    after: str = ""
    """The node that is promoted after the recovery; "" if there was none."""
    outage_s: float = 0.0
    recovery_s: float = 0.0
    confirmed: int = 0
    unconfirmed_lost: int = 0
    """Lost writes that were acknowledged, but unsynced in a blackout, or not on all replicas."""
    refusal: str = ""
    """The output of a switchover or drain that did not succeed."""
    has_waited: bool = False
    """No other node accepted writes while the replicas lagged."""
    findings: dict[Finding, str] = field(default_factory=dict)
    log: str = ""

    @property
    def failures(self) -> list[Finding]:
        return [finding for finding in self.findings if finding not in verdict.TOLERATED]


class FaultTrials:
    """Runs faults on one cluster. Everything since the previous verdict counts for the next one."""

    def __init__(self, cluster: ServiceCluster) -> None:
        self._cluster = cluster
        self._judged = 0.0
        self._counted = 0
        self._lost: set[int] = set()
        self._durability = verdict.Durability()
        self._sizes = dict.fromkeys(cluster.log_sizes(), 0)
        self.leader = ""
        """The promoted node; "" if the cluster is unfit for further faults."""

    def start(self) -> FaultResult:
        """Judge the first start of the cluster."""
        return self._finish(FaultResult("start", ""), time.monotonic())

    def run(self, step: FaultStep) -> FaultResult:
        result, began = FaultResult(step.name, self.leader), time.monotonic()
        scene = FaultScene(self._cluster, self.leader, step.seed)
        self._durability = scene.durability
        try:
            FAULTS[step.name](scene)
        except TIMEOUTS as error:
            result.findings[Finding.NOT_RECOVERED] = str(error)
        except (NotInjectedError, OSError, AssertionError) as error:
            result.findings[Finding.NOT_INJECTED] = str(error)
        result.refusal, result.has_waited = scene.refusal, scene.has_waited
        return self._finish(result, began)

    def _finish(self, result: FaultResult, began: float) -> FaultResult:
        cluster, healed = self._cluster, time.monotonic()
        if Finding.NOT_RECOVERED not in result.findings:
            self._recover(result, healed)
        ended = time.monotonic()
        writes = list(cluster.clients.acknowledged.copy().values())
        result.recovery_s = ended - healed
        result.outage_s = verdict.outage([write.first_answer for write in writes], began, ended)
        for writer in () if result.after else cluster.writable_since(ended - 2):
            with suppress(OSError):
                self._check_loss(result, writer)
        self._check_overlaps(result, writes)
        if result.failures:
            result.log = cluster.logs_since(self._sizes)
            for machine in cluster.machines.values():
                if machine.systemd and not result.after:
                    result.log += f"\n--- status on {machine.name}\n"
                    result.log += machine.quorumdog("status").stdout
        self._sizes = cluster.log_sizes()
        self.leader = "" if Finding.DIVERGED in result.findings else result.after
        if result.after:
            cluster.reset_fail_counts(result.after)
        return result

    def _recover(self, result: FaultResult, healed: float) -> None:
        def checked_leader() -> str | None:
            with suppress(OSError):  # an instance has just stopped, so the recovery continues
                if leader := self._cluster.healthy_leader(healed):
                    self._check_loss(result, leader)
                    self._check_convergence(result, leader)
                    return leader
            return None

        limit_s = RECOVERY_S if result.before else START_S
        try:
            result.after = until("the recovery", checked_leader, limit_s)
        except TIMEOUTS as error:
            result.findings[Finding.NOT_RECOVERED] = f"{error}: {self._cluster.obstacle}"

    def _check_loss(self, result: FaultResult, leader: str) -> None:
        clients = self._cluster.clients
        confirmed, acknowledged = clients.confirmed.copy(), clients.acknowledged.copy()
        present = self._cluster.numbers_on(leader) | self._lost
        missing = verdict.lost(acknowledged, present)
        for finding, lost in verdict.forbidden_losses(missing, confirmed, self._durability).items():
            result.findings[finding] = f"{leader} lacks {len(lost)}: {lost[0]} to {lost[-1]}"
        result.unconfirmed_lost += len(set(missing) - (set(confirmed) - self._durability.unsynced))
        result.confirmed += len(confirmed) - self._counted
        self._counted = len(confirmed)
        self._lost.update(missing)

    def _check_convergence(self, result: FaultResult, leader: str) -> None:
        cluster, deadline = self._cluster, time.monotonic() + CONVERGENCE_S
        newest = cluster.clients.confirmed[-1]
        while found := verdict.differences(
            {name: cluster.numbers_on(name) for name in cluster.servers}, leader, newest
        ):
            if time.monotonic() > deadline:
                shortened = {name: numbers[:10] for name, numbers in found.items()}
                result.findings[Finding.DIVERGED] = f"differences from {leader}: {shortened}"
                return
            time.sleep(0.2)

    def _check_overlaps(self, result: FaultResult, writes: list[verdict.WritableSpan]) -> None:
        now = time.monotonic()
        spans = [span for observed in self._cluster.clients.spans for span in observed.copy()]
        recent = [span for span in (*spans, *writes) if span.last_request > self._judged]
        for finding, one, other in verdict.overlaps(recent, self._cluster.freezes):
            begin = max(one.first_answer, other.first_answer)
            length_ms = max(0, min(one.last_request, other.last_request) - begin) * 1000
            ago = f"{time.strftime('%T', time.gmtime(time.time() - now + begin))} UTC"
            how = " through the VIP" if one.is_through_vip or other.is_through_vip else ""
            text = f"{one.node} and {other.node}{how} at {ago}, for at least {length_ms:.0f} ms"
            result.findings.setdefault(finding, text)
        self._judged = now - OBSERVER_DELAY_S
