"""Converts what a node reports about itself into a problem, in words that name that node.

The code alone decides the effects. The words come from the catalogue and the fields of the
`Occurrence`. If that is absent or unknown, `legacy_problems` derives them from the sender's text.
"""

from collections.abc import Mapping
from typing import Final

from watchdog.conditions import catalog
from watchdog.conditions.alarms import AlarmName, code_of
from watchdog.conditions.codes import Code, Severity
from watchdog.conditions.model import OWN_MESSAGE, SEE_LOG, Condition, Impact, Problem, Trait
from watchdog.conditions.occurrence import TEXT_ONLY, Occurrence
from watchdog.conditions.text import PRONOUNS, field_names, has_pronoun, render
from watchdog.status import legacy_problems
from watchdog.status.postgresql import NodeProblem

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


def text_for_peers(alarm: str, text: str, occurrences: Mapping[str, Occurrence]) -> str:
    """Return an alarm's text as a finding. That of a failed service is sent without its remedy."""
    if alarm != AlarmName.SERVICE_FAILED:
        return text
    own = _rendered(occurrences.get(alarm, TEXT_ONLY))
    return text[: len(own[0])] if own else legacy_problems.without_reset_remedy(text)


def problem(
    node: str, condition: Condition, text: str, occurrence: Occurrence = TEXT_ONLY
) -> Problem:
    if _only_quotes(condition):
        return condition.at(node, detail=text)
    message, advice = _attributed(node, text, occurrence)
    own = _rendered(occurrence)
    if condition.code is Code.LEFT_OUT:  # its remedy is not for the node that reports it
        text, _ = own or legacy_problems.split_remedy(text)
    if Trait.OWN_REMEDY not in condition.traits:
        advice = ""
    elif condition.cause != OWN_MESSAGE:
        text, advice = own or legacy_problems.split_remedy(text)
        advice = advice and f"on {node}, {advice}"
    fields = dict(occurrence.fields)
    sent = fields.get("vip", ""), fields.get("mac", "")
    vip, mac = sent if own else legacy_problems.conflicting_addresses(text)
    machine = f"the machine with MAC address {mac}" if mac else "another machine"
    found = condition.at(node, message=message, detail=text, vip=vip or "a VIP", machine=machine)
    return found._replace(remedy=advice) if advice else found


def of_alarm(node: str, alarm: str, text: str | None, occurrence: Occurrence) -> Problem:
    """Return the problem that stands in for an alarm if no finding or rule reports its cause."""
    known = catalog.CONDITIONS.get(code := code_of(alarm))
    if known and text and alarm == AlarmName.LEFT_OUT:  # it is about other nodes
        return problem(node, known, text, occurrence)
    texts = _attributed(node, text, occurrence) if text else (f"{node} has the alarm {alarm}", "")
    return _without_impact(node, code, *texts, known.severity if known else Severity.PROBLEM)


def verbatim(node: str, code: str, text: str, severity: Severity) -> Problem:
    """Return the problem for a code that only a newer version knows. It prevents nothing."""
    return _without_impact(node, code, *_attributed(node, text, TEXT_ONLY), severity)


def server_texts(found: NodeProblem) -> tuple[str, str]:
    """Return the cause and the remedy of a PostgreSQL server's problem."""
    node = found.node
    named = _named(node, found.occurrence, f"PostgreSQL on {node}: ")
    return named or legacy_problems.attributed_to_server(node, found.cause, found.remedy)


def runner_texts(failure: str) -> tuple[str, str]:
    """Return the cause and the remedy of a service runner's failed handover, for display.

    It quotes the obstacles of the servers, which the runners exchange only as text.
    """
    return legacy_problems.split_runner_failure(failure)


def _only_quotes(condition: Condition) -> bool:
    """Return True if `condition` needs only the sender's whole text, as those of a self-test do."""
    is_split = Trait.OWN_REMEDY in condition.traits or condition.code is Code.LEFT_OUT
    return not is_split and field_names(condition.cause + condition.remedy) <= {"node", "detail"}


def _without_impact(node: str, code: str, cause: str, remedy: str, severity: Severity) -> Problem:
    texts = cause, remedy or SEE_LOG.format(node=node)
    return catalog.received(node, code, texts, severity, Impact.NONE)


def _attributed(node: str, text: str, occurrence: Occurrence) -> tuple[str, str]:
    is_advice = occurrence.code == Code.POSTGRESQL_WARNING
    prefix = f"PostgreSQL on {node}: " if is_advice else f"on {node}, "
    return _named(node, occurrence, prefix) or legacy_problems.attributed(node, text)


def _rendered(occurrence: Occurrence) -> tuple[str, str] | None:
    """Return the cause and the remedy in the sender's own words."""
    if (variant := catalog.variant_of(occurrence)) is None:
        return None
    fields = dict(occurrence.fields)
    return render(variant.cause, fields), render(variant.remedy, fields)


def _named(node: str, occurrence: Occurrence, prefix: str) -> tuple[str, str] | None:
    """Return the cause and the remedy for any reader. A cause without a pronoun gets `prefix`."""
    if (variant := catalog.variant_of(occurrence)) is None:
        return None
    fields = dict(occurrence.fields) | {x: words.format(node=node) for x, words in PRONOUNS.items()}
    cause = render(variant.cause, fields)
    return cause if has_pronoun(variant.cause) else prefix + cause, render(variant.remedy, fields)
