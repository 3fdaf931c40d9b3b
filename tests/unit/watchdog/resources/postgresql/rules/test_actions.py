"""The descriptions of actions in the log."""

import pytest

from watchdog.resources.postgresql.rules.actions import (
    Detach,
    Follow,
    Promote,
    Rejoin,
    RestartPrimary,
    ShutDown,
    StartStandby,
    describe_action,
)


@pytest.mark.parametrize(
    ("action", "text"),
    [
        (Detach(7), "stop receiving"),
        (Promote(7), "promote the server"),
        (Follow("b", 7), "follow b"),
        (ShutDown(7, 1000), "shut the server down"),
        (RestartPrimary(7), "start the server again as the primary"),
        (StartStandby("b"), "start the server as a standby of b"),
        (StartStandby(""), "start the server as a standby of no node"),
        (Rejoin("b"), "make the server a standby of b again"),
    ],
)
def test_every_action_has_a_description_for_the_log(action, text) -> None:
    assert describe_action(action) == text
