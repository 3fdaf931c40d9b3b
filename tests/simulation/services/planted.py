"""Bugs in the rules of replicated services, each with the checker that must find it."""

from collections.abc import Callable
from typing import Any, Final

from tests.simulation.planted import Plant
from tests.simulation.services.checker import (
    BEST_REPLICA,
    EXISTING_DATA,
    LEFT_BEHIND,
    REPLACED_DATA,
)
from tests.simulation.services.scenarios import FAILS_OVER
from watchdog.resources.services.rules import comparison, rank, record, recorder
from watchdog.resources.services.rules.state import FileExtent


def _returns(value: object) -> Callable[[Any], Any]:
    return lambda _: lambda *_, **__: value


SERVICE_PLANTS: Final = {
    Plant(
        "a replica never leaves the record",
        recorder,
        "GRACE_MS",
        lambda _: 10**9,
        "replica cut off",
    ): LEFT_BEHIND,
    Plant(
        "a voter without a record vouches",
        record,
        "certainty",
        _returns(record.Certainty.CERTAIN),
        "witness forgets",
    ): LEFT_BEHIND,
    Plant(
        "gaps are ignored", record, "is_covered", _returns(True), "primary unwatched"
    ): LEFT_BEHIND,
    Plant(
        "the stamp is ignored", rank, "verified", lambda _: lambda own, _: own, "restored directory"
    ): REPLACED_DATA,
    Plant(
        "older files pass under their stamp",
        FileExtent,
        "is_before",
        _returns(False),
        "older files",
    ): REPLACED_DATA,
    Plant(
        "any data may be the first",
        record,
        "first_rivals",
        _returns([]),
        "servers have different data",
    ): EXISTING_DATA,
    Plant(
        "positions are not compared", comparison, "is_ahead", _returns(False), "one replica lags"
    ): BEST_REPLICA,
    Plant(
        "only the last primary matches",
        record,
        "matches",
        lambda _: lambda last, node, _: last.primary in ("", node),
        "primary lost",
    ): FAILS_OVER,
}
