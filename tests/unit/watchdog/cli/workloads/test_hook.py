"""`hook test`: an example event, in the form in which the guardian passes a real one."""

from pathlib import Path
from typing import Any

import pytest

from tests.unit.watchdog.cli.runs import configured, run
from tests.unit.watchdog.config.samples import loaded
from watchdog.cli.workloads.hook import event_of
from watchdog.config.plan import resolve
from watchdog.guardian.programs import hook_start


def plan(folder: Path) -> dict[str, Any]:
    """Return the plan of alpha."""
    return resolve(loaded(folder), "alpha")


@pytest.mark.parametrize("kind", ["escalation", "de_escalation", "state_change"])
def test_the_event_has_the_same_fields_as_a_real_one(kind: str, tmp_path: Path) -> None:
    """A hook that works in the test must find the same names later."""
    event = event_of(plan(tmp_path), kind)
    assert set(event) == {
        *hook_start.HookData._fields,
        "schema",
        "cluster",
        "node",
        "vips",
        "interfaces",
    }


def test_environment_and_event_have_the_same_content(tmp_path: Path) -> None:
    """Shell scripts read the environment; programs read the event."""
    event = event_of(plan(tmp_path), "state_change")
    environment = hook_start.environment(event)
    assert environment["QUORUMDOG_EVENT"] == "state_change"
    assert environment["QUORUMDOG_VIPS"] == "10.0.0.100/24"
    assert environment["QUORUMDOG_DEADLINE_MS"] == "10000"
    variables = {f"QUORUMDOG_{name.upper()}": str(value) for name, value in event.items()}
    assert {**variables, **environment}.keys() - environment.keys() == {"QUORUMDOG_SCHEMA"}


def test_dry_run_prints_and_runs_nothing(tmp_path: Path) -> None:
    """It shows the command, its input and its user."""
    file = configured(tmp_path)
    result = run("hook", "test", "escalation", "--dry-run", "--config", file, "--node", "a")
    assert result.exit_code == 0
    assert "argv: /bin/sh -c env; cat; exit 3" in result.output
    assert "  QUORUMDOG_NODE=a" in result.output
    assert 'stdin: {"schema": 1, "event": "escalation"' in result.output


def test_the_name_of_the_hook_may_be_spelt_in_other_ways(tmp_path: Path) -> None:
    """Spellings that can only mean one hook are accepted."""
    file = configured(tmp_path)
    for kind in ("Escalation", "ESCALATION", "escalation"):
        words = ("hook", "test", "--config", file, "--node", "a", "--dry-run", kind)
        assert run(*words).exit_code == 0
    assert "no de_escalation hook" in run(*words[:-1], "de-escalation").output


def test_a_missing_hook_is_reported_by_name(tmp_path: Path) -> None:
    file = configured(tmp_path)
    result = run("hook", "test", "state_change", "--config", file, "--node", "a")
    assert result.exit_code == 1
    assert "no state_change hook is configured" in result.output
