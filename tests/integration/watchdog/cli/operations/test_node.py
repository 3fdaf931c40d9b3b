"""Argument parsing of `quorumdog node`.

The steps of `quorumdog node`, against a daemon that changes its members at once.
"""

from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from ipc.messages import Reply, bad, ok
from ipc.requests import parse_verb
from tests.integration.scripted import ScriptedDaemon
from tests.unit.watchdog.shell import samples
from watchdog.cli.group import main
from watchdog.shell.handlers.member_edit import EditError, prepare
from watchdog.shell.views.status import ProcessState, view


@pytest.mark.parametrize(
    ("words", "said"),
    [
        ("add d 10.0.0.14", "'d': write NAME=ADDRESS"),
        ("replace c=", "'c=': write NAME=ADDRESS"),
        ("add d=10.0.0.14 d=10.0.0.15", "d is named twice"),
        ("remove c c", "c is named twice"),
        ("remove", "Missing argument"),
        ("remove c --timeout soon", "write a duration"),
        ("drain", "for maintenance: `quorumdog drain`"),
    ],
)
def test_invalid_arguments_are_rejected_before_contacting_the_daemon(words: str, said: str) -> None:
    """The error says what to type."""
    found = CliRunner().invoke(main, ["node", *words.split(), "--socket", "/nonexistent"])
    assert found.exit_code == 2
    assert said in found.stderr


@pytest.mark.parametrize("verb", ["add", "replace"])
def test_the_broadcast_address_of_a_local_network_is_refused(verb: str) -> None:
    """Loopback is the network that every machine has."""
    words = ["node", verb, "d=127.255.255.255", "--socket", "/nonexistent"]
    found = CliRunner().invoke(main, words)
    assert found.exit_code == 1
    assert "is the broadcast address of 127.0.0.0/8" in found.stderr


class FakeCluster:
    """alpha leads. beta has an earlier version for the first `old_for` requests."""

    def __init__(self, old_for: int = 0) -> None:
        self.core = samples.core_status()
        self.done: list[str] = []
        self._old_for = old_for

    def answer(self, body: dict) -> Reply:
        """Reply to a request as the control socket would."""
        self._old_for -= 1
        self.core["membership"]["earlier_version"] = ["beta"] if self._old_for >= 0 else []
        if body["verb"] == "status":
            return ok(view(samples.plan(), self.core, ProcessState({}, {}, "rt"), None))
        if body["verb"] == "switchover":
            assert parse_verb(body).for_removal
            self.core["coordinator"] = body["to"]
            self.done.append("switchover")
            return ok()
        try:
            order = prepare(parse_verb(body), samples.plan(), self.core)
        except EditError as error:
            return bad(str(error))
        if not (body["dry_run"] or order.body["unchanged"]):
            self.core["membership"] |= {"seats": order.body["seats"], "stored": True}
            self.done.append("change")
        return ok(order.body)

    def run(self, folder: Path, words: str) -> Result:
        """Run `quorumdog node`."""
        (folder / "s").unlink(missing_ok=True)
        with ScriptedDaemon(folder / "s", self.answer):
            return CliRunner().invoke(main, ["node", *words.split(), "--socket", str(folder / "s")])


def test_a_coordinator_hands_over_before_it_is_removed(tmp_path: Path) -> None:
    """It can be named by its address, as for a switchover."""
    cluster = FakeCluster()
    found = cluster.run(tmp_path, "remove 10.0.0.11 --tie-breaker beta")
    assert (found.exit_code, cluster.done) == (0, ["switchover", "change"])
    assert "alpha at 10.0.0.11 is refused from now on" in found.stdout
    assert 'tie_breaker = "beta"' in found.stdout


def test_nothing_moves_for_a_change_that_is_refused(tmp_path: Path) -> None:
    """All checks come before the handover."""
    cluster = FakeCluster()
    found = cluster.run(tmp_path, "replace alpha=10.0.0.12")
    assert (found.exit_code, cluster.done) == (1, [])
    assert "the address of beta already" in found.stderr


def test_a_dry_run_prints_all_steps_and_changes_nothing(tmp_path: Path) -> None:
    """It prints the lines too, so that the new machine can be prepared."""
    cluster = FakeCluster(old_for=9)
    found = cluster.run(tmp_path, "replace alpha=10.0.0.21 --dry-run")
    assert (found.exit_code, cluster.done) == (0, [])
    for words in ("upgrade of beta", "hand over to beta", 'alpha = { address = "10.0.0.21"'):
        assert words in found.stdout


def test_a_change_waits_for_the_upgrade_of_a_node(tmp_path: Path) -> None:
    """The output names the node."""
    cluster = FakeCluster(old_for=4)
    found = cluster.run(tmp_path, "remove gamma")
    assert (found.exit_code, cluster.done) == (0, ["change"])
    assert "an earlier version runs on beta" in found.stdout


def test_without_the_upgrade_nothing_is_changed(tmp_path: Path) -> None:
    """No pending command remains that could take effect days later."""
    cluster = FakeCluster(old_for=1000)
    found = cluster.run(tmp_path, "remove alpha --timeout 1ms")
    assert (found.exit_code, cluster.done) == (1, [])
    assert "beta must be upgraded first" in found.stderr


def test_a_machine_that_does_not_start_in_time_stays_added(tmp_path: Path) -> None:
    """The exit code tells a script that it has no vote yet."""
    found = FakeCluster().run(tmp_path, "add d=10.0.0.14 --wait --timeout 1ms")
    assert found.exit_code == 1
    assert "the change is made, but d has no vote" in found.stderr


@pytest.mark.parametrize(
    "words",
    [
        "add d=10.0.0.14",
        "add d=10.0.0.14 --witness --tie-breaker beta",
        "remove gamma",
        "remove alpha",
        "replace gamma=10.0.0.24",
        "tie-breaker beta",
    ],
)
def test_a_repeated_command_succeeds_and_changes_nothing(tmp_path: Path, words: str) -> None:
    """It prints the lines for the file again, which an interrupted command may not have done."""
    cluster = FakeCluster()
    if "gamma=" in words:
        cluster.core["nodes"][2]["reachable"] = False
    assert cluster.run(tmp_path, words).exit_code == 0
    done = list(cluster.done)
    again = cluster.run(tmp_path, words)
    assert (again.exit_code, cluster.done) == (0, done)
    assert "nothing to change" in again.stdout
    assert "[nodes]" in again.stdout


@pytest.mark.parametrize("words", ["remove btea", "remove gamma", "remove btea --dry-run"])
def test_after_a_change_an_unknown_name_is_a_warning_on_stderr(tmp_path: Path, words: str) -> None:
    cluster = FakeCluster()
    assert cluster.run(tmp_path, "remove gamma").stderr == ""
    done = list(cluster.done)
    again = cluster.run(tmp_path, words)
    assert (again.exit_code, cluster.done) == (0, done)
    assert f"no member is called {words.split()[1]}, so nothing was removed" in again.stderr
    assert "The members are: alpha, beta" in again.stderr


def test_an_interrupted_wait_can_be_repeated(tmp_path: Path) -> None:
    cluster, words = FakeCluster(), "add d=10.0.0.14 --wait --timeout 1ms"
    for _ in range(2):
        assert "d has no vote" in cluster.run(tmp_path, words).stderr
    cluster.core["membership"]["seats"][-1]["joining"] = False
    found = cluster.run(tmp_path, words)
    assert (found.exit_code, cluster.done) == (0, ["change"])
    assert "d has joined and has its vote" in found.stdout


@pytest.mark.parametrize("words", ["remove alpha", "replace alpha=10.0.0.21"])
def test_a_node_that_has_left_may_only_repeat_its_own_removal(tmp_path: Path, words: str) -> None:
    cluster = FakeCluster()
    cluster.run(tmp_path, words)
    cluster.core["membership"]["standing"] = "removed"
    cluster.core["quorum"]["ok"] = False
    assert cluster.run(tmp_path, f"{words} --timeout 1ms").exit_code == 0
    assert (
        "not a member of the cluster"
        in cluster.run(tmp_path, "remove alpha --tie-breaker beta").stderr
    )


def test_a_node_without_a_quorum_does_not_confirm_a_change(tmp_path: Path) -> None:
    """Its member list may be outdated."""
    cluster = FakeCluster()
    cluster.core["quorum"]["ok"] = False
    assert "has no quorum" in cluster.run(tmp_path, "remove d").stderr


@pytest.mark.parametrize(
    ("earlier", "words"),
    [
        ("", "remove gama"),
        ("", "remove gama --dry-run"),
        ("add d=10.0.0.14", "remove d gama"),
        ("add d=10.0.0.14", "remove gama --tie-breaker beta"),
    ],
)
def test_a_misspelled_name_fails_if_the_command_cannot_be_a_repetition(
    tmp_path: Path, earlier: str, words: str
) -> None:
    """No command has changed the members yet, or another part of this one is not in effect."""
    cluster = FakeCluster()
    if earlier:
        assert cluster.run(tmp_path, earlier).exit_code == 0
    done = list(cluster.done)
    found = cluster.run(tmp_path, words)
    assert (found.exit_code, cluster.done) == (1, done)
    assert "no member is called gama" in found.stderr
