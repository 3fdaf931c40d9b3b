"""Collects what this node has found that could keep it from voting or taking over.

A finding is a code and a text. The findings are sent to all peers, so that `watchdog.core.failover`
reaches the same verdict on every node. They never influence an election.
"""

from typing import Final

from watchdog.core.components import NodeComponents
from watchdog.core.events import FactReported, SelfTested
from watchdog.core.health.verdicts import NOT_SEEN
from watchdog.core.messages import truncated
from watchdog.status import legacy
from watchdog.status.facts import TOPICS_MAX
from watchdog.status.failover import ALARM_CODES, RESET_REMEDY, WITHOUT_ALARM, FailoverCode
from watchdog.status.reasons import ReasonCode
from watchdog.timing.instant import Instant

SELF_TEST_FAILED: Final = "SELF_TEST_FAILED"
WITHOUT_FINDING: Final = frozenset(
    {SELF_TEST_FAILED, "POSTGRESQL_RESTORED", "PROVIDER_FAILED", "EXTERNAL_CONTESTED"}
)
"""The alarms that are not sent as findings, because another report has the same cause."""
FINDINGS_MAX: Final = 8
TEXT_BYTES_MAX: Final = 256

Findings = tuple[tuple[str, str], ...]


def record_fact(parts: NodeComponents, event: FactReported) -> None:
    facts = dict(parts.facts) | {event.topic: event.value}
    parts.facts = tuple(sorted((topic, value) for topic, value in facts.items() if value))
    assert len(parts.facts) <= TOPICS_MAX, "released versions refuse a longer array"


def record_self_test(parts: NodeComponents, event: SelfTested) -> None:
    """Store the result of the node's periodic self-test, and raise or clear its alarm."""
    parts.self_test = event.findings
    if texts := [text for code, text in event.findings if code not in WITHOUT_ALARM]:
        parts.out.alarm(SELF_TEST_FAILED, "; ".join(texts))
    else:
        parts.out.clear_alarm(SELF_TEST_FAILED)


def own_findings(parts: NodeComponents, now: Instant) -> Findings | None:
    """Return the code and text of each local obstacle to a failover; None before any self-test."""
    eligibility, alarms = parts.eligibility, parts.out.alarms
    if parts.self_test is None:
        return None
    workload = _workload_finding(parts, now) if eligibility.elsewhere else None
    if not (parts.self_test or alarms or workload or eligibility.vip_links.down):
        return ()  # the usual case, and this function runs in every step
    found = [*parts.self_test, *filter(None, [workload])]
    if eligibility.vip_links.down:  # its alarm is delayed
        found.append((FailoverCode.VIP_LINK_DOWN, eligibility.vip_links.why))
    codes = {code for code, _ in found}
    found += [
        (code, alarms[name].partition(RESET_REMEDY)[0])
        for name, code in ALARM_CODES.items()
        if name in alarms and code not in codes
    ]
    if not parts.facts:  # a recording of 0.3.0, which must replay with the same messages
        return tuple((str(x), truncated(text, TEXT_BYTES_MAX)) for x, text in found[:FINDINGS_MAX])
    others = sorted(alarms.keys() - ALARM_CODES.keys() - WITHOUT_FINDING)
    found += [(name.lower(), alarms[name]) for name in others]
    return tuple((str(code), _shortened(text)) for code, text in found[:FINDINGS_MAX])


def _shortened(text: str) -> str:
    """Return as many whole clauses of `text` as fit into a finding, or else whole words."""
    if len(text.encode(errors="replace")) <= TEXT_BYTES_MAX:
        return truncated(text, TEXT_BYTES_MAX)
    start = truncated(text, TEXT_BYTES_MAX - len(" ..."))
    return start.rpartition("; ")[0] or f"{start.rpartition(' ')[0] or start} ..."


def _workload_finding(parts: NodeComponents, now: Instant) -> tuple[str, str] | None:
    """Return (code, text) if this node could not lead even with the coordinator gone, or None."""
    eligibility, why = parts.eligibility, parts.eligibility.elsewhere
    if why is NOT_SEEN:
        return FailoverCode.STARTING, ""
    if eligibility.is_waiting:  # peers see only that it is a standby, not what else is wrong
        why = eligibility.ineligibility_reason(now, is_prepared=True)
        if why is None:
            return None
        is_veto = why.code is ReasonCode.VETOED
        return FailoverCode.LAST_RESORT if is_veto else FailoverCode.INELIGIBLE, why.text
    promotes = parts.ctx.settings.ready_wait_ns > 0
    if promotes and why and why.code is ReasonCode.POSTGRESQL:
        return FailoverCode.NOT_FOLLOWING, legacy.detail(why.text)
    return None
