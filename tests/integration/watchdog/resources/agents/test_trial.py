"""The trial, with scripts that have the usual mistakes."""

import asyncio

import pytest

from tests.integration.watchdog.resources.agents.test_agent import agent_of
from watchdog.resources.agents.trial import AgentTrial

GOOD = "case $1 in start) touch on ;; stop) rm -f on ;; status) [ -e on ] || exit 3 ;; esac"


@pytest.mark.parametrize(
    ("right", "wrong", "titles"),
    [
        ("", "", []),
        ("rm -f", "rm", ["stop again"]),
        ("touch on", "[ ! -e on ] && touch on", ["start again"]),
        ("touch on", "touch on; exit 1", ["start"]),
        ("touch on", ":", ["status", "status"]),
        ("|| exit 3", "&& echo running; exit 0", ["status"]),
    ],
)
def test_the_step_that_violates_a_convention_is_reported(right, wrong, titles, tmp_path) -> None:
    """The service is stopped at the end in each case."""
    steps = []
    agent = agent_of(tmp_path, GOOD.replace(right, wrong), "program")
    asyncio.run(AgentTrial(agent, steps.append).run())
    assert [step.title for step in steps if step.violation] == titles
    assert not (tmp_path / "on").exists()


def test_a_service_that_runs_is_left_alone(tmp_path) -> None:
    """It may have clients."""
    (tmp_path / "on").touch()
    steps = []
    asyncio.run(AgentTrial(agent_of(tmp_path, GOOD, "program"), steps.append).run())
    assert [step.title for step in steps] == ["status"]
    assert (tmp_path / "on").exists()
