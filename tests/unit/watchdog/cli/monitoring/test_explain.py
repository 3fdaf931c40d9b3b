"""`quorumdog explain`."""

import pytest
from click.testing import CliRunner

from tests.compatibility import problems, situations
from watchdog.cli.group import main
from watchdog.cli.monitoring.status_text import render
from watchdog.conditions.catalog import CONDITIONS


def explain(*words):
    return CliRunner().invoke(main, ["explain", *words])


@pytest.mark.parametrize(
    ("word", "start"),
    [
        ("disk_slow", "disk_slow: "),
        ("Disk-Slow", "disk_slow: "),
        ('name="NOT_READY"', "cannot_escalate (alarm NOT_READY): "),
        ("replay_paused", "postgresql_replay_paused: "),
        ("postgresql_replay_paused", "postgresql_replay_paused: "),
        ("reason_code=lease_lost", "lease_lost (reason code): "),
        ("event=self_fence", "self_fence (log event): "),
    ],
)
def test_each_spelling_of_a_code_is_explained(word, start):
    result = explain(word)
    assert (result.exit_code, result.stdout[: len(start)]) == (0, start)


def test_a_name_with_two_meanings_shows_both():
    assert "\npostgresql_disk_full: " in explain("disk_full").stdout


def test_a_remedy_that_is_not_always_safe_for_its_message_is_left_to_status():
    assert "form --without" not in explain("no_coordinator").stdout


def test_every_released_code_is_explained():
    vocabularies = problems.released("0.4.0").vocabularies.values()
    assert explain(*set().union(*vocabularies)).exit_code == 0


def test_without_a_code_all_problem_codes_are_listed():
    assert CONDITIONS.keys() <= {*explain().stdout.replace(",", "").split()}


@pytest.mark.parametrize(
    ("word", "hint"),
    [("unreachble", "`unreachable`"), ("", "`quorumdog explain`"), ("\x1b[2J", "lists")],
)
def test_an_unknown_code_gets_a_hint_and_the_others_are_still_explained(word, hint):
    result = explain(word, "drained")
    assert result.exit_code == 2
    assert hint in result.stderr
    assert "\x1b" not in result.stderr
    assert result.stdout.startswith("drained: ")


@pytest.mark.parametrize(
    ("situation", "codes"),
    [
        ("cluster healthy, coordinator", []),
        ("cluster process warning, coordinator", []),
        ("cluster removed, standby", ["not_a_member"]),
        ("story standby crashed", ["unreachable"]),
        ("story quorum lost", ["no_coordinator unreachable"]),
    ],
)
def test_status_prints_the_command_that_explains_its_problems(situation, codes):
    lines = render(situations.scene_of(situation).reply(), 100).splitlines()
    found = [line for line in lines if line.startswith("details:")]
    assert found == [f"details: `quorumdog explain {words}`" for words in codes]


def test_no_quorum_points_to_the_outage_before_it_advises_a_witness():
    first, second, *_ = (" ".join(x.split()) for x in explain("no_quorum").stdout.split("\n\n"))
    assert "`quorumdog explain no_coordinator`" in first
    assert "`quorumdog form --help`" in first
    assert second.startswith("no_quorum: ")


def test_status_prints_a_problem_once_if_several_nodes_report_it_in_the_same_words():
    body = situations.scene_of("story standby crashed").reply()
    same = body["failover"]["problems"][0] | {"code": "ineligible", "text": "no vote"}
    body["failover"]["problems"] += [same | {"node": node} for node in "abc"]
    assert render(body, 100).count("no vote") == 1
