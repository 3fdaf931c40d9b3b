"""Probes VIPs once, and decides whether a missing answer means anything on this node.

It does if the same probe has succeeded before, or if the addresses show that this node should be
on the VIP's network or have a route to it. Otherwise this node may be elsewhere by design, and the
outcome is one of `UNVERIFIED`.
"""

import asyncio
from collections.abc import Callable, Coroutine, Mapping, Sequence
from functools import partial
from typing import Any, Final, NamedTuple

from watchdog.core.readiness.probe_facts import (
    ADDRESS,
    POSTGRESQL,
    Offer,
    ProbeKey,
    ProbeOutcome,
    Results,
    bits_of,
    is_failure,
)
from watchdog.plan.model import NO_PROBES, Plan, VipPlan
from watchdog.shell.probes import services
from watchdog.shell.probes.network import Attachment, ResolverClient

WAITS_MS: Final = (150, 500)
"""How long the first and the second ARP or NDP request wait for answers."""


class Survey(NamedTuple):
    """What there is to probe under one coordinator. VIPs are identified by their position."""

    id: str
    coordinator: str
    offer: Offer
    plan: Plan
    vips: Sequence[VipPlan]
    attached: Sequence[Attachment]

    @property
    def is_holder(self) -> bool:
        return self.coordinator == self.plan.node.name

    @property
    def probed(self) -> list[int]:
        return [vip for vip in range(len(self.vips)) if self.configured(vip) != [NO_PROBES]]

    def is_routed(self, vip: int) -> bool:
        """Return whether only a host route, as from BGP, can lead to the VIP.

        An external address does not count: its provider may deliver only packets from outside.
        """
        planned, (link, sources, _) = self.vips[vip], self.attached[vip]
        is_off_link = link is not None and not link.uses_arp and not sources
        return is_off_link and not _has_subnet(planned) and planned.address not in self.plan.routed

    def configured(self, vip: int) -> list[str]:
        return list((self.plan.vip_probes or {}).get(self.vips[vip].name, ()))

    def targets(self, vip: int) -> list[str]:
        database = [POSTGRESQL] if self.offer["postgresql_port"] else []
        return [*self.configured(vip), *database, ADDRESS]


def _has_subnet(vip: VipPlan) -> bool:
    return vip.prefix < (32 if vip.family == 4 else 128)


async def run_all(probes: Mapping[ProbeKey, Callable[[], Coroutine[Any, Any, str]]]) -> Results:
    tasks: dict[ProbeKey, asyncio.Task[str]] = {}
    async with asyncio.TaskGroup() as group:
        for key, probe in probes.items():
            if tasks:
                await asyncio.sleep(0)  # a lease renewal never waits for more than one start
            tasks[key] = group.create_task(probe())
    return {key: task.result() for key, task in tasks.items()}


class Observer:
    """Probes the coordinator's VIPs from this node, and remembers what has ever answered."""

    def __init__(self, resolver: ResolverClient) -> None:
        self._resolver = resolver
        self._resolved: set[tuple[VipPlan, str]] = set()
        """The (VIP, coordinator) pairs for which ARP or NDP has ever been answered."""
        self._served: set[tuple[VipPlan, str]] = set()
        """The (VIP, port or URL) pairs that have ever worked from this node."""
        self._is_routed: dict[tuple[str, int], bool] = {}
        """By interface and family: the `is_routed` of the last request that was answered."""

    @property
    def has_reached_postgresql(self) -> bool:
        return any(target == POSTGRESQL for _, target in self._served)

    async def probe(self, survey: Survey, vips: Sequence[int]) -> Results:
        results = await run_all(
            {
                ProbeKey(vip, services.label_of(target)): partial(self._one, survey, vip, target)
                for vip in vips
                for target in survey.targets(vip)
            }
        )
        for key, outcome in results.items():
            if (
                key.target == POSTGRESQL
                and is_failure(outcome)
                and self._is_unused(survey, key.vip)
            ):
                results[key] = ProbeOutcome.UNUSED
            elif key.target == POSTGRESQL and outcome in (
                ProbeOutcome.SILENT,
                ProbeOutcome.UNDELIVERED,
                ProbeOutcome.REFUSED,
            ):
                # Nobody asked for this probe, and a firewall may admit only the applications.
                was_open = self.has_reached_postgresql or survey.offer["has_reached_postgresql"]
                results[key] = outcome if was_open else ProbeOutcome.NEVER_OPEN
        return results

    async def _one(self, survey: Survey, vip: int, target: str) -> str:
        if target == ADDRESS:
            return await self._address(survey, vip)
        return await self._service(survey, vip, target)

    async def resolve(self, vip: VipPlan, wait_ms: int) -> set[str] | None:
        """Send a single request for `vip`, in the form that was last answered."""
        is_routed = self._is_routed.get((vip.interface, vip.family), False)
        return await self._resolver.ask(vip.interface, vip.address, wait_ms, is_routed=is_routed)

    async def _address(self, survey: Survey, number: int) -> str:
        if survey.is_routed(number):
            return ProbeOutcome.ROUTED
        vip, macs = survey.vips[number], survey.offer["macs"]
        expected = {mac for mac, mask in macs.items() if bits_of(mask) >> number & 1}
        if vip.address in survey.plan.routed or not (expected and survey.attached[number].can_ask):
            return ProbeOutcome.NO_LINK
        answers: set[str] = set()
        # A switch may drop a request without a sender, and a host one from a foreign subnet.
        first = self._is_routed.get((vip.interface, vip.family), False)
        for wait_ms, form in zip(WAITS_MS, (first, not first), strict=True):
            found = await self._resolver.ask(vip.interface, vip.address, wait_ms, is_routed=form)
            if found is None:
                return ProbeOutcome.NOT_SENT
            if found & expected:
                self._resolved.add((vip, survey.coordinator))
                self._is_routed[vip.interface, vip.family] = form
                return ProbeOutcome.OK
            answers |= found
        return self._unanswered(survey, number, answers)

    def _unanswered(self, survey: Survey, number: int, answers: set[str]) -> str:
        vip, attached = survey.vips[number], survey.attached[number]
        has_answered = (vip, survey.coordinator) in self._resolved
        if answers - survey.offer["macs"].keys():
            return ProbeOutcome.OTHER_MACHINE if has_answered else ProbeOutcome.PROXIED
        is_lan = bits_of(survey.offer["on_link"]) >> number & 1 or not attached.has_node_address
        should_share = _has_subnet(vip) and (is_lan or answers) and not survey.plan.node.is_witness
        if has_answered or attached.sources or should_share:
            return ProbeOutcome.OTHER_INTERFACE if answers else ProbeOutcome.SILENT
        return ProbeOutcome.NO_PATH

    async def _service(self, survey: Survey, number: int, target: str) -> str:
        vip, offer, attached = survey.vips[number], survey.offer, survey.attached[number]
        source, is_database = services.source_address(vip), target == POSTGRESQL
        if source in ("", vip.address) or (attached.sources and not attached.is_up):
            return ProbeOutcome.NO_PATH
        outcome = await services.probe(
            vip,
            str(offer["postgresql_port"]) if is_database else target,
            awaits_close=is_database and not offer["logs_connections"],
        )
        if outcome == ProbeOutcome.OK:
            self._served.add((vip, target))
        if not is_failure(outcome):
            return outcome
        if offer["in_maintenance"] or (offer["has_stopped_service"] and not is_database):
            return ProbeOutcome.SUSPENDED
        if outcome == ProbeOutcome.SILENT and survey.is_routed(number):
            outcome = ProbeOutcome.UNDELIVERED
        has_path = source in attached.sources or outcome != ProbeOutcome.SILENT
        is_expected = (vip, target) in self._served or (
            has_path and not survey.plan.node.is_witness
        )
        return outcome if is_expected else ProbeOutcome.NO_PATH

    def _is_unused(self, survey: Survey, vip: int) -> bool:
        """Return whether clients seem to use another VIP, or a pooler, to reach PostgreSQL."""
        used = {one for one, target in self._served if target == POSTGRESQL} & {*survey.vips}
        return survey.vips[vip] not in used and bool(used or survey.configured(vip))
