"""`check --json`: the facts of the text output, with the same exit codes."""

import json

import pytest

from tests.unit.watchdog.cli.runs import configured, run

FIELDS = "schema ok file exit_code errors warnings notices not_checked cluster budget"


def check(file, *more):
    result = run("check", "--json", "--config", file, "--node", "a", *more)
    body = json.loads(result.output)
    assert list(body) == FIELDS.split()
    assert (body["exit_code"], body["ok"]) == (result.exit_code, result.exit_code == 0)
    return body


def test_a_valid_file_has_the_figures_of_the_text(tmp_path):
    file = configured(tmp_path)
    body, text = check(file), run("check", "--config", file, "--node", "a", "-v").output
    assert body["ok"]
    assert body["cluster"].pop("key_fingerprint") in text
    assert body["cluster"] == {
        "name": "c",
        "nodes": ["a", "b", "w"],
        "two_node": None,
        "local_node": "a",
        "quorum_weight": 2,
        "total_weight": 3,
    }
    best, typical, worst = (
        body["budget"][f"failover_{x}_ms"] for x in ("best", "typical", "worst")
    )
    assert best < typical < worst == pytest.approx(1850, abs=5)
    assert all(line in text for line in body["budget"]["explanation"])


def test_errors_have_their_location_and_remedy(tmp_path):
    file = configured(tmp_path, 'ordr = "vip-first"\nuser = 5\n')
    body = check(file)
    assert (body["exit_code"], body["cluster"], body["budget"]) == (2, None, None)
    assert [error["where"] for error in body["errors"]] == [f"{file}:12", f"{file}:13"]
    assert list(body["errors"][0]) == ["where", "what", "why", "hint"]
    assert "`order`" in body["errors"][0]["hint"]


def test_a_missing_file_is_reported_as_json_too(tmp_path):
    body = check(f"{tmp_path}/none.conf")
    assert body["exit_code"] == 3
    assert "cannot be read" in body["errors"][0]["what"]


def test_a_warning_fails_only_with_strict(tmp_path):
    file = configured(tmp_path, 'de_escalation_timeout = "1s"\n')
    assert check(file)["ok"]
    body = check(file, "--strict")
    assert body["exit_code"] == 1
    assert "has no effect" in body["warnings"][0]["what"]


def test_json_is_refused_for_a_subcommand_that_would_ignore_it():
    result = run("check", "--json", "reset", "x")
    assert result.exit_code == 2
    assert "--json applies to `check` alone" in result.stderr
