"""Constants that exist in two packages, because neither may import the other, have the same value.

The limits on imports keep the processes of the daemon small: the code for the configuration loads
no probes, and lifecheck does not load pydantic. In return, a few constants are defined twice.
"""

from typing import Any, Final

import pytest

from ipc import words
from lifecheck import __main__ as lifecheck
from lifecheck import detector
from lifecheck.probes import PingSockets, make
from lifecheck.processes import accelerators
from lifecheck.processes.matching import ProcessRule
from watchdog.child import node_link
from watchdog.cli.monitoring import status, status_details
from watchdog.config import SOCKET_PREFIX, check_schema, values
from watchdog.config.checks import check_row
from watchdog.config.partial import read_check
from watchdog.core import events
from watchdog.core.states import State
from watchdog.guardian.rules import supervisors
from watchdog.plan.model import check_from
from watchdog.shell import __main__ as node_process
from watchdog.shell.views import pgpool
from watchdog.web import __main__ as web
from watchdog.web import metrics

SAMPLES: Final[dict[str, dict[str, Any]]] = {
    "process": {"process": "/usr/bin/x"},
    "tcp": {"tcp": "127.0.0.1:1"},
    "http": {"http": "http://127.0.0.1/"},
    "command": {"command": ["/bin/true"]},
    "log_growth": {"log_growth": "/x"},
    "log_match": {"log_match": "/x", "pattern": "x"},
    "file": {"file": "/x"},
    "ping": {"ping": "127.0.0.1"},
    "load": {"load": 1.0},
    "memory": {"memory": "90%"},
    "disk": {"disk": "/"},
}


@pytest.mark.parametrize(
    ("one", "other"),
    [
        (accelerators.NAMES, values.ACCELERATORS),
        (node_process.EXIT_REFUSED, supervisors.EXIT_REFUSED),
        (web.EXIT_REFUSED, supervisors.EXIT_REFUSED),
        (lifecheck.EXIT_REFUSED, supervisors.EXIT_REFUSED),
        (words.SOCKET_PREFIX, SOCKET_PREFIX),
        (node_link.NAME, events.LIFECHECK),
        (status_details.LIFECHECK, events.LIFECHECK),
        (set(metrics.STATES), {state.value for state in State}),
        (set(pgpool.NUMBERS), {state.value for state in State}),
        ({name: numbers[0] for name, numbers in status.STATES.items()}, pgpool.NUMBERS),
        (set(metrics.VERDICTS), {verdict.value for verdict in detector.CheckVerdict}),
    ],
)
def test_constants_that_exist_twice_are_equal(one: object, other: object) -> None:
    """Otherwise a configuration could be accepted, and then be interpreted differently."""
    assert one == other


@pytest.mark.parametrize("kind", check_schema.KINDS)
def test_lifecheck_can_make_every_kind_of_probe_that_may_be_configured(kind: str) -> None:
    """The configuration and the runner each have a list of kinds and options."""
    check, faults = read_check("x", SAMPLES[kind])
    assert check is not None, faults
    (probe,) = check_from(check_row("x", check)).probes
    if kind == "process":
        assert ProcessRule.of(probe.options, probe.every_ms).prefixes == ("/usr/bin/x",)
    else:
        make(probe, PingSockets(None, None)).close()
