"""`quorumdog wait` with a scripted daemon that pushes, stops and comes back."""

import itertools
import threading
import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from click.testing import CliRunner, Result

from tests.integration.scripted_subscription import RegisteringDaemon
from tests.unit.watchdog.shell.samples import core_status, plan
from watchdog.cli.group import main
from watchdog.cli.monitoring.status import Progress
from watchdog.shell.views.pgpool import node_list


@pytest.fixture(autouse=True)
def _stepping_clock(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each reading takes 40 ms, so a timeout allows a fixed number of attempts."""
    stepping = SimpleNamespace(monotonic=itertools.count(0, 0.04).__next__, sleep=time.sleep)
    monkeypatch.setattr("watchdog.cli.monitoring.status.time", stepping)


def nodes(**core: Any) -> dict[str, object]:
    """A node list of alpha, with these changes."""
    return node_list(plan(), core_status() | core, is_checked=False)


def state(name: str) -> dict[str, object]:
    """A node list with alpha in this state, and without a coordinator."""
    core = core_status() | {"coordinator": None}
    core["nodes"][0] |= {"state": name}
    return node_list(plan(), core, is_checked=False)


def run(path: Path, *arguments: str) -> Result:
    """Run the command in this process."""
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
def test_a_notification_completes_the_wait(
    tmp_path: Path, arguments: list[str], last: dict[str, object]
) -> None:
    """Earlier pushes of other states do not."""
    with RegisteringDaemon(tmp_path / "s", [[nodes(), state("LOADING"), last]]):
        found = run(tmp_path / "s", *arguments, "--timeout", "5s")
    assert found.exit_code == 0, found.output


def test_waiting_for_the_standby_state_accepts_a_candidate(tmp_path: Path) -> None:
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
        "quorumdog: timed out after 0.1 s: alpha is COORDINATOR, coordinator alpha, quorum\n"
    )


def test_a_restart_of_the_daemon_is_survived(tmp_path: Path) -> None:
    lives = [[nodes()], [state("LOADING")], [state("LOADING"), nodes(coordinator="beta")]]
    with RegisteringDaemon(tmp_path / "s", lives, gap_s=0.1):
        found = run(tmp_path / "s", "--coordinator", "beta", "--timeout", "10s")
    assert found.exit_code == 0, found.output
    assert found.stdout == "alpha is COORDINATOR, coordinator beta, quorum\n"


def test_a_starting_daemon_is_waited_for(tmp_path: Path) -> None:
    with RegisteringDaemon(tmp_path / "s", [[nodes()]]):
        appears = threading.Timer(0.3, (tmp_path / "later").symlink_to, [tmp_path / "s"])
        appears.start()
        found = run(tmp_path / "later", "--ready", "--timeout", "10s")
        appears.join()
    assert found.exit_code == 0, found.output


def test_an_unreachable_daemon_is_exit_3_at_the_deadline(tmp_path: Path) -> None:
    """Whether there was none, or it stopped and did not come back."""
    assert run(tmp_path / "none", "--quorum", "yes", "--timeout", "0s").exit_code == 3
    with RegisteringDaemon(tmp_path / "s", [[nodes()], [nodes()]], gap_s=60):
        found = run(tmp_path / "s", "--coordinator", "beta", "--timeout", "300ms")
    assert found.exit_code == 3
    assert f"no answer at {tmp_path}/s" in found.stderr


def test_an_unknown_node_name_fails_immediately(tmp_path: Path) -> None:
    """The condition could never be met."""
    with RegisteringDaemon(tmp_path / "s", [[nodes()]]):
        found = run(tmp_path / "s", "--coordinator", "betta")
    assert found.exit_code == 2
    assert found.stderr == (
        "quorumdog: no node is called betta\n  the nodes are: alpha, beta, gamma\n"
    )


@pytest.mark.parametrize(
    ("arguments", "text"),
    [
        ([], "specify --state, --coordinator, --quorum, --ready or --healthy"),
        (["--state", "leading"], "is not one of"),
        (["--quorum", "perhaps"], "is not one of"),
        (["--quorum", "yes", "--timeout", "30x"], "write a duration"),
        (["--quorum", "yes", "--timeout", "-1s"], "write a duration"),
    ],
)
def test_invalid_options_exit_with_2_and_a_message(
    tmp_path: Path, arguments: list[str], text: str
) -> None:
    found = run(tmp_path / "none", *arguments)
    assert found.exit_code == 2
    assert text in found.stderr


def test_a_daemon_of_another_node_is_rejected(tmp_path: Path) -> None:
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


def test_ready_is_refused_for_an_older_daemon(tmp_path: Path) -> None:
    """During an upgrade an error is better than waiting indefinitely."""
    old = {key: value for key, value in nodes().items() if key != "LeaderReady"}
    with RegisteringDaemon(tmp_path / "s", [[old]]):
        found = run(tmp_path / "s", "--ready")
    assert found.exit_code == 2
    assert "too old" in found.stderr


@pytest.mark.parametrize("is_terminal", [True, False])
def test_a_long_wait_shows_each_new_reason_only_on_a_terminal(is_terminal, capsys, monkeypatch):
    monkeypatch.setattr("sys.stderr.isatty", lambda: is_terminal)
    progress = Progress(0)
    for now_s, reason in ((1, "x"), (3, "y"), (4, "x"), (9, "y"), (10, "z")):
        progress.show(reason, now_s)
    assert capsys.readouterr() == ("", "waiting: y\nwaiting: z\n" * is_terminal)
