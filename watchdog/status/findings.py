"""Converts what a node reports about itself, as a code and a text, into a problem.

The code alone decides the effects. The text only fills the fields of the condition's templates.
"""

from typing import Final

from watchdog.conditions import catalog
from watchdog.conditions.alarms import AlarmName, code_of
from watchdog.conditions.codes import Severity
from watchdog.conditions.model import OWN_MESSAGE, SEE_LOG, Condition, Impact, Problem, Trait
from watchdog.status import phrasing

ALARMS_OF_0_3: Final = (
    AlarmName.STORAGE_BAD,
    AlarmName.GUARDIAN_SILENT,
    AlarmName.NOT_READY,
    AlarmName.VIP_LINK_DOWN,
    AlarmName.ARP_CACHE,
    AlarmName.AGENT_UNUSABLE,
    AlarmName.FENCE_UNUSABLE,
    AlarmName.FENCE_DEGRADED,
    AlarmName.SERVICE_FAILED,
    AlarmName.HOOK_FAILED,
    AlarmName.VIP_CONFLICT,
    AlarmName.GATEWAY_SILENT,
    AlarmName.TAKEOVER_BLOCKED,
    AlarmName.VIP_UNSEEN,
    AlarmName.CONFIG_FILE_INVALID,
    AlarmName.KEY_FILE_OUTDATED,
)
"""The alarms that 0.3.0 sends as findings, in the order of its messages. The list is frozen.

If a peer sends no findings, the names of these alarms stand in for them.
"""


def problem(node: str, condition: Condition, text: str) -> Problem:
    message, advice = phrasing.attributed(node, text)
    if Trait.OWN_REMEDY not in condition.traits:
        advice = ""
    elif condition.cause != OWN_MESSAGE:
        text, advice = phrasing.split_remedy(text)
        advice = advice and f"on {node}, {advice}"
    vip, mac = phrasing.conflicting_addresses(text)
    machine = f"the machine with MAC address {mac}" if mac else "another machine"
    found = condition.at(node, message=message, detail=text, vip=vip or "a VIP", machine=machine)
    return found._replace(remedy=advice) if advice else found


def of_alarm(node: str, alarm: str, text: str | None) -> Problem:
    """Return the problem that stands in for an alarm if no finding or rule reports its cause."""
    known = catalog.CONDITIONS.get(code := code_of(alarm))
    if known and text and alarm == AlarmName.LEFT_OUT:  # it is about other nodes
        return problem(node, known, text)
    severity = known.severity if known else Severity.PROBLEM
    return verbatim(node, code, text or f"this node has the alarm {alarm}", severity)


def verbatim(node: str, code: str, text: str, severity: Severity) -> Problem:
    """Return a problem in the node's own words that prevents nothing, as for an unknown code."""
    cause, remedy = phrasing.attributed(node, text)
    texts = cause, remedy or SEE_LOG.format(node=node)
    return catalog.received(node, code, texts, severity, Impact.NONE)
