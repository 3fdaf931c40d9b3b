"""`quorumdog wait` with a scripted daemon that pushes, stops and comes back."""

from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

from tests.integration.scripted_subscription import RegisteringDaemon
from tests.unit.watchdog.shell.samples import core_status, plan
from watchdog.cli import main
from watchdog.shell.views.pgpool import node_list


def nodes(**core: Any) -> dict[str, object]:
    """A node list of alpha, with these changes."""
    return node_list(plan(), core_status() | core, is_checked=False)


def state(name: str) -> dict[str, object]:
    """A node list with alpha in this state, and without a coordinator."""
    core = core_status() | {"coordinator": None}
    core["nodes"][0] |= {"state": name}
    return node_list(plan(), core, is_checked=False)


def run(path: Path, *arguments: str) -> Result:
    """Run the verb in this process."""
    return CliRunner().invoke(main, ["wait", "--socket", str(path), *arguments])


def test_a_condition_that_is_true_already_needs_no_wait(tmp_path: Path) -> None:
    """The answer to the registration is enough. States have our names, not pgpool's."""
    with RegisteringDaemon(tmp_path / "s", [[nodes()]]):
        found = run(tmp_path / "s", "--state", "coordinator", "--quorum", "yes")
    assert found.exit_code == 0
    assert found.stdout == "alpha is COORDINATOR, coordinator alpha, quorum\n"


@pytest.mark.parametrize(
    ("arguments", "last"),
    [
        (["--state", "STANDBY"], state("STANDBY")),
        (["--coordinator", "beta"], nodes(coordinator="beta")),
        (["--quorum", "no"], nodes(quorum={"ok": False, "need": 2, "have": 1})),
        (["--state", "waiting_for_quorum"], state("WAITING_FOR_QUORUM")),
    ],
)
def test_a_push_ends_the_wait(
    tmp_path: Path, arguments: list[str], last: dict[str, object]
) -> None:
    """Earlier pushes of other states do not."""
    with RegisteringDaemon(tmp_path / "s", [[nodes(), state("LOADING"), last]]):
        found = run(tmp_path / "s", *arguments, "--timeout", "5s")
    assert found.exit_code == 0, found.output


def test_a_candidate_is_a_standby(tmp_path: Path) -> None:
    """pgpool has a number of its own for it. Our state is STANDBY all the time."""
    core = core_status() | {"phase": "candidate"}
    core["nodes"][0] |= {"state": "STANDBY"}
    standing = node_list(plan(), core, is_checked=False)
    with RegisteringDaemon(tmp_path / "s", [[standing]]):
        assert run(tmp_path / "s", "--state", "standby").exit_code == 0


def test_a_timeout_is_exit_1_with_the_present_state(tmp_path: Path) -> None:
    """So the log of a failed script shows the reason."""
    with RegisteringDaemon(tmp_path / "s", [[state("LOADING"), nodes()]]):
        found = run(tmp_path / "s", "--coordinator", "beta", "--timeout", "100ms")
    assert found.exit_code == 1
    assert found.stderr == (
        "quorumdog: not within 0.1 s: alpha is COORDINATOR, coordinator alpha, quorum\n"
    )


def test_a_restart_of_the_daemon_is_survived(tmp_path: Path) -> None:
    """For example during an update."""
    lives = [[nodes()], [state("LOADING")], [state("LOADING"), nodes(coordinator="beta")]]
    with RegisteringDaemon(tmp_path / "s", lives, gap_s=0.1):
        found = run(tmp_path / "s", "--coordinator", "beta", "--timeout", "10s")
    assert found.exit_code == 0, found.output
    assert found.stdout == "alpha is COORDINATOR, coordinator beta, quorum\n"


def test_no_daemon_is_exit_3_at_once_or_at_the_end(tmp_path: Path) -> None:
    """At once if there was none; at the timeout if it stopped and did not come back."""
    assert run(tmp_path / "none", "--quorum", "yes").exit_code == 3
    with RegisteringDaemon(tmp_path / "s", [[nodes()], [nodes()]], gap_s=2.0):
        found = run(tmp_path / "s", "--coordinator", "beta", "--timeout", "300ms")
    assert found.exit_code == 3
    assert f"no answer at {tmp_path}/s" in found.stderr


def test_a_typing_error_in_a_name_is_not_waited_for(tmp_path: Path) -> None:
    """It could never come true."""
    with RegisteringDaemon(tmp_path / "s", [[nodes()]]):
        found = run(tmp_path / "s", "--coordinator", "betta")
    assert found.exit_code == 2
    assert found.stderr == (
        "quorumdog: no node is called betta\n  the nodes are: alpha, beta, gamma\n"
    )


@pytest.mark.parametrize(
    ("arguments", "text"),
    [
        ([], "say for what: --state, --coordinator or --quorum"),
        (["--state", "leading"], "is not one of"),
        (["--quorum", "perhaps"], "is not one of"),
        (["--quorum", "yes", "--timeout", "30x"], "write a duration"),
        (["--quorum", "yes", "--timeout", "-1s"], "write a duration"),
    ],
)
def test_wrong_input_is_exit_2_with_a_sentence(
    tmp_path: Path, arguments: list[str], text: str
) -> None:
    """Before the daemon is asked."""
    found = run(tmp_path / "none", *arguments)
    assert found.exit_code == 2
    assert text in found.stderr


def test_other_node_than_expected_is_not_taken_for_it(tmp_path: Path) -> None:
    """--node protects a script from using the wrong machine."""
    with RegisteringDaemon(tmp_path / "s", [[nodes()]]):
        found = run(tmp_path / "s", "--quorum", "yes", "--node", "beta")
    assert found.exit_code == 3
    assert "is alpha, not beta" in found.stderr


def test_ready_waits_for_the_escalation_hook(tmp_path: Path) -> None:
    """The coordinator is known before the services of its hook are running."""
    running = nodes(coordinator_ready=False)
    with RegisteringDaemon(tmp_path / "s", [[running, running, nodes()]]):
        assert run(tmp_path / "s", "--ready", "--timeout", "5s").exit_code == 0
    with RegisteringDaemon(tmp_path / "s2", [[running]]):
        found = run(tmp_path / "s2", "--coordinator", "alpha", "--ready", "--timeout", "100ms")
    assert found.exit_code == 1
    assert "coordinator alpha, quorum; its escalation hook has not succeeded yet" in found.stderr


def test_an_older_daemon_cannot_be_waited_for_to_be_ready(tmp_path: Path) -> None:
    """During an upgrade an error is better than waiting without an end."""
    old = {key: value for key, value in nodes().items() if key != "LeaderReady"}
    with RegisteringDaemon(tmp_path / "s", [[old]]):
        found = run(tmp_path / "s", "--ready")
    assert found.exit_code == 2
    assert "earlier version" in found.stderr
