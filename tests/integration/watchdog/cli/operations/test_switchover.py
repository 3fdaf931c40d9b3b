"""`quorumdog switchover`: the request, and what --wait waits for."""

from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from ipc.messages import Reply, bad, ok
from tests.integration.scripted import Script, ScriptedDaemon
from tests.unit.watchdog.status.test_services import with_app
from tests.unit.watchdog.status.test_switchover import led_by_a
from watchdog.cli.group import main
from watchdog.cli.operations import maintenance


def run(socket: Path, *arguments: str) -> Result:
    return CliRunner().invoke(main, ["switchover", "--socket", str(socket), *arguments])


class Cluster:
    """Reports alpha as coordinator for the first `late` requests after the switchover."""

    def __init__(self, late: int = 0) -> None:
        self.late = late
        self.has_moved = False

    def __call__(self, body: dict[str, object]) -> Reply:
        if body["verb"] == "switchover":
            self.has_moved = not body["dry_run"]
            return ok({"MESSAGE": "handing over to beta"})
        if not self.has_moved:
            return ok({"coordinator": "alpha"})
        self.late -= 1
        return ok({"coordinator": None if self.late >= 0 else "beta"})


def test_request_carries_target_reason_and_dry_run(tmp_path: Path) -> None:
    with ScriptedDaemon(tmp_path / "s", Cluster()) as daemon:
        found = run(tmp_path / "s", "--to", "beta", "--reason", "kernel", "--dry-run")
    assert (found.exit_code, found.stdout) == (0, "handing over to beta\n")
    assert daemon.heard[-1] == {
        "verb": "switchover",
        "to": "beta",
        "reason": "kernel",
        "dry_run": True,
    }


def test_wait_returns_when_another_coordinator_is_known(tmp_path: Path) -> None:
    """The wait continues while there is no coordinator."""
    with ScriptedDaemon(tmp_path / "s", Cluster(late=3)):
        found = run(tmp_path / "s", "--wait")
    assert found.exit_code == 0
    assert found.stdout == "handing over to beta\ncoordinator is beta\n"


def test_an_unexpected_successor_is_exit_1(tmp_path: Path) -> None:
    """A script must not continue as if beta were the coordinator."""
    with ScriptedDaemon(tmp_path / "s", Cluster()):
        found = run(tmp_path / "s", "--to", "gamma", "--wait")
        assert run(tmp_path / "s", "--to", "beta").exit_code == 0
    assert found.exit_code == 1
    assert "beta became the coordinator instead of gamma" in found.stderr


def test_refusal_is_exit_1_with_the_reason(tmp_path: Path) -> None:

    def script(body: dict[str, object]) -> Reply:
        if body["verb"] == "status":
            return ok({"coordinator": "alpha"})
        return bad("beta is not eligible: standing down")

    with ScriptedDaemon(tmp_path / "s", script):
        found = run(tmp_path / "s", "--to", "beta", "--wait")
    assert found.exit_code == 1
    assert found.stderr == "quorumdog: switchover refused: beta is not eligible: standing down\n"


def after(*looks: dict[str, object]) -> Script:
    """Return a daemon that sends these statuses after the switchover, repeating the last."""
    left = [{"coordinator": "alpha"}, *looks]

    def script(body: dict[str, object]) -> Reply:
        if body["verb"] == "switchover":
            return ok({"MESSAGE": "handing over to beta"})
        return ok(left.pop(0) if len(left) > 1 else left[0])

    return script


RUNS = {"coordinator": "beta", "coordinator_ready": False, "hook_timeout_s": 60.0}


def test_wait_returns_when_the_escalation_hook_has_succeeded(tmp_path: Path) -> None:
    """In a cloud the address is routed to the old node until then."""
    done = RUNS | {"coordinator_ready": True}
    with ScriptedDaemon(tmp_path / "s", after(RUNS, RUNS, RUNS, done)) as daemon:
        found = run(tmp_path / "s", "--wait")
    assert found.exit_code == 0
    assert len(daemon.heard) == 6


def test_a_hook_that_fails_is_exit_1_with_the_reason(tmp_path: Path) -> None:
    """The script must not continue as if the service had moved."""
    move = {"from": "beta", "to": "alpha", "at": "", "reason": "hook_failed"}
    with ScriptedDaemon(
        tmp_path / "s", after(RUNS, RUNS, {"coordinator": "alpha", "last_move": move})
    ):
        found = run(tmp_path / "s", "--to", "beta", "--wait")
    assert found.exit_code == 1
    assert "beta stepped down again: hook_failed" in found.stderr


def test_wait_reports_a_successor_that_stepped_down_between_two_polls(tmp_path: Path) -> None:
    move = {"from": "beta", "to": "alpha", "at": "", "reason": "hook_failed"}
    with ScriptedDaemon(tmp_path / "s", after({"coordinator": "alpha", "last_move": move})):
        found = run(tmp_path / "s", "--to", "beta", "--wait")
    assert found.exit_code == 1
    assert "beta stepped down again: hook_failed" in found.stderr


def test_wait_fails_when_the_same_node_is_elected_again(tmp_path: Path) -> None:
    """The target became ineligible while the coordinator was stopping its services."""
    with ScriptedDaemon(tmp_path / "s", after({"coordinator": "alpha", "term": 99})):
        found = run(tmp_path / "s", "--to", "beta", "--wait")
    assert found.exit_code == 1
    assert "alpha was elected again" in found.stderr


def test_wait_continues_when_a_new_term_precedes_its_coordinator(tmp_path: Path) -> None:
    voted = {"coordinator": "alpha", "term": 99}
    with ScriptedDaemon(tmp_path / "s", after(voted, voted | {"coordinator": "beta"})):
        assert run(tmp_path / "s", "--to", "beta", "--wait").exit_code == 0


def test_wait_fails_with_the_reason_when_the_handover_fails(tmp_path: Path) -> None:
    """PostgreSQL could not shut down cleanly, or no standby could take over."""
    why = "the switchover was cancelled, and alpha remains coordinator: beta lacks WAL"
    stays = {
        "coordinator": "alpha",
        "nodes": [{"name": "alpha", "alarms": ["HANDOVER_FAILED"]}],
        "alarms": [{"name": "HANDOVER_FAILED", "text": why}],
    }
    with ScriptedDaemon(tmp_path / "s", after(stays)):
        found = run(tmp_path / "s", "--wait")
    assert found.exit_code == 1
    assert "beta lacks WAL" in found.stderr


def test_a_scheduled_switchover_is_stored_and_not_waited_for(tmp_path: Path) -> None:
    """An older daemon rejects the request instead of switching over immediately."""

    def script(body: dict[str, object]) -> Reply:
        is_status = body["verb"] == "status"
        return ok({"coordinator": "alpha"} if is_status else {"MESSAGE": "switchover planned"})

    with ScriptedDaemon(tmp_path / "s", script) as daemon:
        found = run(tmp_path / "s", "--to", "beta", "--at", "02:30")
        assert found.stdout.startswith("switchover planned at ")
        assert "`quorumdog switchover --cancel` cancels it" in found.stdout
        assert (daemon.heard[-1]["verb"], daemon.heard[-1]["to"]) == ("plan_switchover", "beta")
        in_ms = daemon.heard[-1]["in_ms"]
        assert isinstance(in_ms, int)
        assert 0 < in_ms <= 25 * 3_600_000
        dry = run(tmp_path / "s", "--to", "beta", "--at", "02:30", "--dry-run")
        assert "if nothing changes" in dry.stdout
        assert daemon.heard[-1]["verb"] == "switchover"
        assert daemon.heard[-1]["dry_run"] is True
        assert run(tmp_path / "s", "--cancel").exit_code == 0
        assert daemon.heard[-1]["cancel"] is True


@pytest.mark.parametrize(
    ("targets", "refusal"),
    [(["beta"], ""), ([], ""), (["gamma"], "is to gamma at "), ([None], "the best other node")],
)
def test_cancelling_with_a_target_leaves_a_switchover_to_another_node_alone(
    tmp_path: Path, targets: list[str | None], refusal: str
) -> None:
    rows = [{"kind": "switchover", "node": x, "until": "2026-03-02T12:00:00Z"} for x in targets]
    reply = ok({"coordinator": "alpha", "planned_work": rows, "MESSAGE": "cancelled"})
    with ScriptedDaemon(tmp_path / "s", lambda body: reply) as daemon:
        found = run(tmp_path / "s", "beta", "--cancel")
    assert found.exit_code == (1 if refusal else 0)
    assert refusal in found.stderr
    assert daemon.heard[-1]["verb"] == ("status" if refusal else "plan_switchover")


def test_an_invalid_time_is_rejected_locally(tmp_path: Path) -> None:
    """In the past, or with another option."""
    for words in (["--at", "2020-01-01 02:30"], ["--at", "2h", "--wait"], ["--cancel", "--wait"]):
        assert run(tmp_path / "nothing", *words).exit_code == 2


def test_waiting_ends_when_a_service_has_failed_on_the_new_coordinator(tmp_path: Path) -> None:
    """Its next start may be ten minutes away."""
    failed = with_app(state="stopped", place={"barred_s": 600, "why": "no licence"})
    bodies = iter([failed | {"coordinator": "beta"}])
    with ScriptedDaemon(
        tmp_path / "s", lambda _: ok(next(bodies, failed | {"coordinator_ready": False}))
    ):
        found = CliRunner().invoke(main, ["switchover", "--wait", "--socket", str(tmp_path / "s")])
    assert found.exit_code == 1
    assert "is the coordinator, but service app has failed on alpha: no licence" in found.stderr


def test_an_empty_name_moves_nothing(tmp_path: Path) -> None:
    """It comes from a shell variable that is not set."""
    with ScriptedDaemon(tmp_path / "s", Cluster()) as daemon:
        for words in ([""], ["", "--at", "02:30"]):
            found = run(tmp_path / "s", *words)
            assert found.exit_code == 2
            assert "the node name is empty" in found.stderr
    assert daemon.heard == []


def test_an_empty_option_selects_the_best_node_with_a_warning(tmp_path: Path) -> None:
    """0.1.0 accepted it."""
    with ScriptedDaemon(tmp_path / "s", Cluster()) as daemon:
        found = run(tmp_path / "s", "--to", "")
    assert (found.exit_code, daemon.heard[-1]["to"]) == (0, None)
    assert "--to is empty" in found.stderr


def test_a_switchover_waits_until_the_target_has_rejoined(tmp_path: Path) -> None:
    bodies = iter([led_by_a(b="not_following")] * 2)
    with ScriptedDaemon(tmp_path / "s", lambda _: ok(next(bodies, led_by_a()))) as daemon:
        assert run(tmp_path / "s", "b").exit_code == 0
    assert [one["verb"] for one in daemon.heard] == ["status"] * 3 + ["switchover"]


def test_a_drain_needs_force_if_no_standby_would_work(tmp_path: Path) -> None:
    body = led_by_a(b="drill_failed", c="drill_failed")
    words = ["drain", "a", "--forever", "--socket", str(tmp_path / "s")]

    def script(request: dict[str, object]) -> Reply:
        body["coordinator"] = "b" if request["verb"] == "drain" else body["coordinator"]
        return ok(body)

    with ScriptedDaemon(tmp_path / "s", script):
        assert "drill_failed\n  fix it" in CliRunner().invoke(main, words).stderr
        assert body["coordinator"] == "a"
        assert CliRunner().invoke(main, [*words, "--force"]).exit_code == 0


def test_a_failover_slot_without_a_copy_on_a_standby_is_named_too():
    assert maintenance.warn_of_lost_slots(with_logical_slot("postgresql_failover_slot_not_synced"))


def with_logical_slot(code="postgresql_logical_slots"):
    problem = {"node": "a", "code": code, "severity": "warning"}
    return led_by_a() | {"failover": {"problems": [problem | {"text": "loses cdc", "remedy": ""}]}}


@pytest.mark.parametrize(
    ("is_terminal", "words", "typed", "code"),
    [
        (False, "", "", 0),
        (True, "", "y\n", 0),
        (True, "--yes", "", 0),
        (True, "--dry-run", "", 0),
        (True, "", "\n", 1),
        (True, "--at 02:30", "", 1),
    ],
)
def test_logical_slots_are_named_and_only_a_terminal_is_asked(
    tmp_path, monkeypatch, is_terminal, words, typed, code
):
    monkeypatch.setattr(maintenance, "is_interactive", lambda: is_terminal)
    with ScriptedDaemon(tmp_path / "s", lambda _: ok(with_logical_slot())) as daemon:
        command = ["switchover", "--socket", str(tmp_path / "s"), *words.split()]
        found = CliRunner().invoke(main, command, typed)
    assert "loses cdc" in found.stderr
    assert (found.exit_code, daemon.heard[-1]["verb"]) == (code, "status" if code else "switchover")
