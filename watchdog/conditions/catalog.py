"""Finds conditions by the code that `status` shows."""

from types import ModuleType
from typing import Final

from watchdog.conditions import (
    network,
    postgresql,
    postgresql_drift,
    postgresql_latent,
    postgresql_replication,
)
from watchdog.conditions.model import Condition, Trait, status_code

SUBJECTS: Final = (network, postgresql, postgresql_replication, postgresql_drift, postgresql_latent)
"""The modules that declare conditions. Each has a TITLE, and SAMPLES of its templates' fields."""


def declared_in(subject: ModuleType) -> dict[str, Condition]:
    """Return the conditions of a subject and their variants, by the names of their constants."""
    return {name: one for name, one in vars(subject).items() if isinstance(one, Condition)}


CONDITIONS: Final = {
    status_code(one.code): one
    for subject in SUBJECTS
    for one in declared_in(subject).values()
    if not one.is_variant
}


def has_trait(code: str, traits: Trait) -> bool:
    """Return whether a code has any of `traits`. An unknown code of a newer peer has none."""
    return code in CONDITIONS and bool(CONDITIONS[code].traits & traits)
