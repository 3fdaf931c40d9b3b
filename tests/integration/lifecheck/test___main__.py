"""The start of lifecheck: its arguments, and what it refuses."""

import pytest

from lifecheck.__main__ import EXIT_REFUSED, NAME, NEEDED, OPTIONAL, main
from watchdog.child.startup import read_options


def test_descriptors_are_given_by_name() -> None:
    """The guardian passes them as options."""
    found = read_options(NAME, ["--plan-fd", "3", "--guard-fd", "5"], NEEDED, OPTIONAL)
    assert (found["plan-fd"], found["guard-fd"]) == ([3], [5])
    assert (found["icmp-fd"], found["connector-fd"], found["perf-fds"]) == ([], [], [])


def test_a_descriptor_list_is_comma_separated() -> None:
    """There is one perf event per CPU."""
    needed = ["--plan-fd", "3", "--guard-fd", "5"]
    found = read_options(NAME, [*needed, "--perf-fds", "6,7"], NEEDED, OPTIONAL)
    assert found["perf-fds"] == [6, 7]


@pytest.mark.parametrize(
    "arguments",
    [
        [],
        ["--plan-fd", "3"],
        ["--plan-fd"],
        ["--plan-fd", "3", "--guard-fd", "x"],
        ["--plan-fd", "3", "--guard-fd", "5", "--other", "6"],
        ["--plan-fd", "3", "--guard-fd", "5", "--perf-fds"],
        ["--plan-fd", "3", "--guard-fd", "5,"],
    ],
)
def test_a_manual_start_is_refused_with_a_hint(arguments: list[str]) -> None:
    """It only works with a guardian."""
    with pytest.raises(SystemExit, match="lifecheck: "):
        main(arguments)


def test_an_unusable_plan_has_its_own_exit_code() -> None:
    """The guardian then waits a minute before it starts lifecheck again."""
    assert EXIT_REFUSED == 2
