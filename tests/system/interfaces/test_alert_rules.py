"""Tests the Prometheus alert rules with `promtool` on sample time series."""

import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support import REPOSITORY
from watchdog.web.series import SERIES

RULES = REPOSITORY / "packaging/prometheus/quorumdog.rules.yml"
WORK = "quorumdog_planned_work_age_seconds"
FAILOVER = "quorumdog_failover_state"


def series(name: str, values: str, /, **labels: str) -> dict[str, str]:
    """A sample every 5 s, as `promtool` writes it: `1x20` is 1 and then 20 times 1."""
    found = ",".join(f'{key}="{value}"' for key, value in {"job": "quorumdog", **labels}.items())
    return {"series": f"{name}{{{found}}}", "values": values}


def up(leads: str = "1x200") -> list[dict[str, str]]:
    """Three nodes; a leads."""
    found = [series("up", "1x200", instance=name) for name in "abc"]
    leading = {"a": leads, "b": "0x200", "c": "0x200"}
    found += [series("quorumdog_is_coordinator", leading[name], instance=name) for name in "abc"]
    found += [series("quorumdog_escalated", leading[name], instance=name) for name in "abc"]
    found += [series("quorumdog_peer_reachable", "1x200", instance="a", peer="c")]
    return found


def outage(code: str, values: str = "1x200") -> list[dict[str, str]]:
    labels = {"instance": "b", "node": "a", "code": code, "severity": "outage"}
    return [*up(), series("quorumdog_problem", values, **labels)]


def run(tmp_path: Path, tests: list[dict[str, object]]) -> None:
    """Run the tests with these series."""
    assert shutil.which("promtool"), "promtool is missing: apt install prometheus"
    file = tmp_path / "test.yml"  # JSON is YAML, too
    whole = {"rule_files": [str(RULES)], "evaluation_interval": "5s", "tests": tests}
    file.write_text(json.dumps(whole), encoding="utf-8")
    command = ["promtool", "test", "rules", str(file)]
    found = subprocess.run(command, capture_output=True, text=True, check=False, timeout=60)
    assert found.returncode == 0, found.stdout + found.stderr


DEAD = [series("up", "0x200", instance=name) for name in "abc"]
UNHEARD = series("quorumdog_peer_reachable", "0x200", instance="b", peer="c")
DRAINED = series(WORK, "0+5x200", instance="a", kind="drain", node="c")
CASES = {
    "all is well": (up(), "5m", ""),
    "no node leads": (up("1x10 0x100"), "70s", "QuorumdogNoCoordinator"),
    "a switchover takes a moment": (up("1x10 0 1x100"), "55s", ""),
    "no node answers": (DEAD, "1m", "QuorumdogNoCoordinator"),
    "the coordinator does not serve": (outage("service_unreachable"), "1m", "QuorumdogOutage"),
    "a takeover ends in time": (outage("taking_over", "1x3 stale"), "35s", ""),
    "a node that is cut off knows no coordinator": (outage("no_coordinator"), "2m", ""),
    "two holders": (
        [*up(), series("quorumdog_escalated", "1x200", instance="d")],
        "1m",
        "QuorumdogTwoHolders",
    ),
    "a node is not heard by one of the others": ([*up(), UNHEARD], "2m", "QuorumdogNodeMissing"),
    "a drained node may be off": ([*up(), UNHEARD, DRAINED], "2m", ""),
    "an alarm": (
        [*up(), series("quorumdog_alarm", "1x200", instance="a", name="VIP_CONFLICT")],
        "5s",
        "QuorumdogAlarm",
    ),
    "no lifecheck": (
        [
            *up(),
            series("quorumdog_lifecheck_expected", "1x200", instance="a"),
            series("quorumdog_lifecheck_running", "0x200", instance="a"),
        ],
        "2m",
        "QuorumdogNotWatched",
    ),
    "a standby cannot take over": (
        [*up(), series("quorumdog_postgresql_problem", "1x200", node="b", code="replay_paused")],
        "2m",
        "QuorumdogPostgresqlNotReady",
    ),
    "no node could take over": (
        [*up(), series(FAILOVER, "1x200", instance="b", state="not_ready")],
        "2m",
        "QuorumdogFailoverNotReady",
    ),
    "the former coordinator rejoins": (
        [*up(), series(FAILOVER, "0x10 1x4 0x100", instance="b", state="not_ready")],
        "70s",
        "",
    ),
    "a drain prevents a failover": (
        [*up(), series(FAILOVER, "1x200", instance="b", state="maintenance")],
        "2m",
        "",
    ),
    "a disk stays slow": (
        [*up(), series("quorumdog_failover_problem", "1x200", node="b", code="disk_slow")],
        "16m",
        "QuorumdogDiskSlowOrFull",
    ),
    "forgotten work": (
        [*up(), series(WORK, "14395+5x200", instance="a", kind="pause", node="")],
        "1m",
        "QuorumdogPlannedWorkLasts",
    ),
    "a switchover may be planned for next week": (
        [*up(), series(WORK, "99999+5x200", instance="a", kind="switchover", node="b")],
        "1m",
        "",
    ),
}


@pytest.mark.parametrize(("given", "at", "alert"), CASES.values(), ids=CASES)
def test_an_alert_fires_for_its_fault_alone(
    tmp_path: Path, given: list[dict[str, str]], at: str, alert: str
) -> None:
    """One that fires without a fault is soon switched off."""
    firing = [{"labels": f'{{alertname="{alert}"}}', "value": 1}] if alert else []
    question = {
        "expr": 'group by (alertname) (ALERTS{alertstate="firing"})',
        "eval_time": at,
        "exp_samples": firing,
    }
    run(tmp_path, [{"interval": "5s", "input_series": given, "promql_expr_test": [question]}])


def test_the_text_names_node_and_duration(tmp_path: Path) -> None:
    """The rest of it is the same for all."""
    wanted = {
        "exp_labels": {"job": "quorumdog", "kind": "drain", "node": "c", "severity": "warning"},
        "exp_annotations": {
            "summary": "quorumdog: drain of c for 4h 0m 55s",
            "description": "It may have been forgotten. `quorumdog status` shows how to cancel it.",
        },
    }
    question = {"eval_time": "1m", "alertname": "QuorumdogPlannedWorkLasts", "exp_alerts": [wanted]}
    given = [series(WORK, "14395+5x200", instance="a", kind="drain", node="c")]
    run(tmp_path, [{"interval": "5s", "input_series": given, "alert_rule_test": [question]}])


def test_the_rules_use_only_series_that_exist() -> None:
    """A rule with a misspelt name would never fire."""
    text = re.sub(r"#.*", "", RULES.read_text(encoding="utf-8"))
    used = set(re.findall(r"\bquorumdog_([a-z_]+)", text))
    assert used
    assert used <= SERIES.keys()
