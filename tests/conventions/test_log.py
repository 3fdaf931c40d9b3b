"""The catalogue of log events agrees with its reference page. mypy checks the calls."""

import re
from collections import Counter
from typing import get_args

import pytest

from tests.compatibility.surface import literals
from tests.conventions.log_reference import CATALOGUE, PAGE, TABLE, render
from tests.conventions.sources import product
from watchdog.history.resignations import REASONS
from watchdog.log.events import AlarmEvent, ErrorEvent, InfoEvent, WarningEvent
from watchdog.shell.transport.refusals import RefusalKind

SECTIONS = {
    "Alarms": AlarmEvent,
    "Errors": ErrorEvent,
    "Warnings": WarningEvent,
    "Routine events": InfoEvent,
}
EVENTS = Counter(event for level in SECTIONS.values() for event in get_args(level))
RELEASED_WITH_TWO_LEVELS = {"history_interrupted", "memory_not_locked", "state_loaded"}


def section(title):
    return PAGE.read_text(encoding="utf-8").partition(f"\n## {title}\n")[2].partition("\n## ")[0]


def first_column(text):
    cells = re.findall(r"^\| (`[^|]+`) \|", text, re.MULTILINE)
    return sorted(re.findall(r"`(\w+)`", " ".join(cells)))


def test_the_log_reference_is_up_to_date():
    assert PAGE.read_text(encoding="utf-8") == render(), "python -m tests.conventions.log_reference"


@pytest.mark.parametrize("title", SECTIONS)
def test_each_event_is_explained_once_under_its_level(title):
    tables = "".join(table[0] for table in TABLE.finditer(section(title)))
    assert first_column(tables) == sorted(get_args(SECTIONS[title]))


def test_an_event_has_one_level():
    assert {event for event, levels in EVENTS.items() if levels > 1} == RELEASED_WITH_TWO_LEVELS


def test_no_event_is_unused():
    assert not set(EVENTS) - literals(one for one in product() if one.path != CATALOGUE)


def test_the_events_that_explain_a_step_down_exist():
    """mypy does not check these, because `status` would then have to load the catalogue."""
    assert {event for reason in REASONS.values() for event in reason.events} <= set(EVENTS)


def test_each_kind_of_refusal_is_explained():
    assert first_column(section("Refused peers")) == sorted(kind.value for kind in RefusalKind)
