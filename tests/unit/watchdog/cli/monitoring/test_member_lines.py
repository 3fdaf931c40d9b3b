"""What `status` says about changes of the members."""

from tests.unit.watchdog.shell import samples
from tests.unit.watchdog.status.normalizing import normalizing
from watchdog.cli.monitoring import member_lines as member_lines_module

lines = normalizing(member_lines_module.lines)


def shown(**facts: object) -> list[str]:
    """The lines of alpha."""
    membership = samples.core_status()["membership"] | facts
    return list(lines({"local": "alpha", "memory": "intact", "membership": membership}))


def test_nothing_is_said_without_a_change() -> None:
    """Also for a daemon of an earlier version."""
    assert shown() == list(lines({})) == []


def test_joining_nodes_and_outdated_files_are_named() -> None:
    """Both need a step of the operator."""
    seats = [{"name": "d", "address": "10.0.0.14", "joining": True}]
    changing, joining, files = shown(seats=seats, changing=True, file_differs=["alpha", "beta"])
    assert changing == "the members are changing to: d"
    assert joining == "d is joining: it gets its vote when it runs at 10.0.0.14"
    assert "on: alpha, beta." in files


def test_a_removed_node_says_only_what_to_do() -> None:
    """What it knows of the others is old."""
    (line,) = shown(standing="removed", file_differs=["beta"])
    assert "Stop and disable its service" in line


def test_a_new_machine_that_the_members_refuse_names_the_command() -> None:
    """Before the first change they have no stored list that they could send it."""
    body = samples.core_status() | {"memory": "amnesiac"}
    assert list(lines(body)) == []
    body["nodes"][1]["reason"] = "closed by the peer"
    (line,) = lines(body)
    assert "`quorumdog node add`" in line
