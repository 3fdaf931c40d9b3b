"""Fencing, tested with a shell script as the fence agent."""

import asyncio

from tests.integration.watchdog.resources.agents.test_agent import script
from tests.unit.watchdog.resources.agents.test_calls import SITE
from watchdog.plan.services import FencePlan
from watchdog.resources.agents.fencing import fence


def test_the_agent_learns_its_target_in_three_ways(tmp_path) -> None:
    """Fence agents read their input; scripts use arguments or variables."""
    file = script(tmp_path, '{ echo "$@" $QUORUMDOG_FENCE_NODE; cat; } >got')
    plan = FencePlan((file, "{node}", "--ip={address}"), params={"alpha": {"plug": "1"}})
    assert asyncio.run(fence(plan, "alpha", SITE)).ok
    got = (tmp_path / "got").read_text()
    assert got == "alpha --ip=10.0.0.1 alpha\naction=off\nnodename=alpha\nplug=1\n"


def test_a_failure_shows_no_password(tmp_path) -> None:
    """Its text is in `status`."""
    file = script(tmp_path, 'echo "$@" "$(sed -n s/passwd=//p)"; exit 1')
    plan = FencePlan((file, "-p", "one"), params={"alpha": {"passwd": "two"}})
    result = asyncio.run(fence(plan, "alpha", SITE))
    assert (result.ok, result.text) == (False, "exit code 1: -p *** ***")


def test_an_unconfigured_node_gets_the_common_parameters(tmp_path) -> None:
    """The node was added at run time. An invalid target name is refused."""
    plan = FencePlan((script(tmp_path, "cat >>got"),), params={"": {"action": "reboot"}})
    assert not asyncio.run(fence(plan, "delta\nplug=1", SITE)).ok
    assert asyncio.run(fence(plan, "delta", SITE)).ok
    assert (tmp_path / "got").read_text() == "action=reboot\nnodename=delta\n"
