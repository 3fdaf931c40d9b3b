"""Finds conditions by the code that `status` shows."""

from types import ModuleType
from typing import Final

from watchdog.conditions import (
    alarm_texts,
    checks,
    cluster,
    configuration,
    daemon_warnings,
    external,
    guardian_alarms,
    host,
    inspection,
    network,
    postgresql,
    postgresql_advice,
    postgresql_drift,
    postgresql_failover,
    postgresql_latent,
    postgresql_replication,
    service_alarms,
    services,
    vips,
)
from watchdog.conditions.codes import Severity
from watchdog.conditions.model import Condition, Impact, Problem, Trait, status_code
from watchdog.conditions.occurrence import Occurrence
from watchdog.conditions.text import Text, field_names

ALARM_SUBJECTS: Final = (alarm_texts, guardian_alarms, service_alarms)
SUBJECTS: Final = (
    cluster,
    host,
    configuration,
    vips,
    checks,
    inspection,
    network,
    external,
    services,
    postgresql_failover,
    postgresql,
    postgresql_replication,
    postgresql_drift,
    postgresql_latent,
    *ALARM_SUBJECTS,
    daemon_warnings,
    postgresql_advice,
)
"""The modules that declare conditions, with SAMPLES of their fields and a TITLE for their codes."""


def declared_in(subject: ModuleType) -> dict[str, Condition]:
    """Return the conditions of a subject and their variants, by the names of their constants."""
    return {name: one for name, one in vars(subject).items() if isinstance(one, Condition)}


CONDITIONS: Final = {
    status_code(one.code): one
    for subject in SUBJECTS
    for one in declared_in(subject).values()
    if not one.is_variant
}
_BY_KEY: Final = {one.key: one for subject in SUBJECTS for one in declared_in(subject).values()}


def variant_of(occurrence: Occurrence) -> Condition | None:
    """Return the templates for an occurrence; None if they are unknown, or a field is missing."""
    known, given = _BY_KEY.get(occurrence[:2]), dict(occurrence.fields)
    return known if known and field_names(known.cause + known.remedy) <= given.keys() else None


def has_trait(code: str, traits: Trait) -> bool:
    """Return whether a code has any of `traits`. An unknown code of a newer peer has none."""
    return code in CONDITIONS and bool(CONDITIONS[code].traits & traits)


def received(
    node: str | None, code: str, texts: tuple[str, str], severity: Severity, impact: Impact
) -> Problem:
    """Return a problem whose cause and remedy another version has rendered, with given effects."""
    known, blocks = CONDITIONS.get(code), impact is not Impact.NONE
    if known and known.impact not in (Impact.LEAD, Impact.VOTE):
        blocks |= known.blocks_switchover  # which then does not follow from the impact
    explains = tuple(map(status_code, known.explains)) if known else ()
    found = Problem(node, code, severity, impact, blocks and node is not None, *texts, explains)
    # A drill stores the remedy only if that of this code is known not to lead back to `status`.
    return found if known and known.repair is None else found._replace(repair=Text("", {}))
