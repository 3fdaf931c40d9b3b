"""The codes for the roles of servers and the states of services."""

from typing import get_args

import pytest

from watchdog.resources.services.rules.phases import Phase
from watchdog.status import facts
from watchdog.status.postgresql import TOPIC, node_status, server_fact
from watchdog.status.workload_roles import InstanceState, RoleCode


@pytest.mark.parametrize(
    ("words", "code"),
    [
        ("not responding", RoleCode.NOT_RESPONDING),
        ("delayed standby", RoleCode.DELAYED_STANDBY),
        ("rejoining (step 3 of 4)", RoleCode.REJOINING),
        ("unknown", RoleCode.UNOBSERVED),
        ("hibernating", RoleCode.UNKNOWN),
    ],
)
def test_the_role_of_an_older_peer_is_derived_from_its_words(words, code):
    fact = server_fact({TOPIC: facts.encode({"role": words})})
    shown = node_status("b", fact, None)
    assert (shown["role"], shown["role_code"]) == (words, code)


def test_every_state_that_the_service_runner_reports_has_a_code():
    of_phases = {phase.status for phase in get_args(Phase)}
    assert of_phases == set(InstanceState) - {InstanceState.RESTARTING}
