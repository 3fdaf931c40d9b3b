"""Conditions travel as a code, a variant and fields. Only one decoder reads their English."""

import ast
import json
import re

import pytest

from tests.conventions.sources import dotted, none, parse, product
from watchdog.conditions import catalog, occurrence, postgresql_advice
from watchdog.conditions.alarms import name_of
from watchdog.conditions.postgresql_codes import PostgresqlCode
from watchdog.conditions.text import render
from watchdog.status import findings
from watchdog.status.postgresql import NodeProblem

RELAYS = {
    "watchdog/core/node.py": "set_alarm",
    "watchdog/core/resources.py": "alarm",
    "watchdog/core/handlers/guardian.py": "warned",
}
"""These pass on the alarm in an event, which has only a text if an older version made it."""
DECODING = ("watchdog/status/findings.py",)
QUOTING = {
    "the guardian": "NOT_READY FIREWALL_FILE_UNSAFE",
    "an older guardian's inspection of the files": "KEY_FILE_UNUSABLE",
}
"""The alarms that travel as text, by the source of the sentence that they quote. Add no others."""
ADVICE = re.compile(
    r"[;:.] (run|set|check|see|stop|switch|turn|give|upgrade|restart|correct|remove|if|when) "
    r"|\{advice\}",
    re.IGNORECASE,
)


def samples(subjects):
    for subject in subjects:
        for name, one in catalog.declared_in(subject).items():
            yield name, one.report(**{"node": "b", **subject.SAMPLES})


def faults(module):
    for node in module.nodes:
        match node:
            case ast.Call(func=function):
                name = dotted(function)
                raw = re.search(r"(?:out|all_alarms)\.(alarm|set_alarm|warned|raised)$", name)
                is_raw = raw and raw[1] != RELAYS.get(module.path)
                if is_raw or name.endswith("AlarmReported"):
                    yield f"{module.path}:{node.lineno}: raise a variant from the catalogue"
            case ast.Import() | ast.ImportFrom() if module.path not in DECODING:
                if "legacy_problems" in module.text and "legacy_problems" in ast.unparse(node):
                    yield f"{module.path}:{node.lineno}: use `findings`, which prefers the fields"


def test_no_alarm_is_raised_with_a_text_and_only_the_decoder_reads_one():
    none(x for one in product() if one.path != "watchdog/core/effects.py" for x in faults(one))


@pytest.mark.parametrize(
    "text",
    [
        "parts.out.alarm(AlarmName.HOOK_FAILED, why)",
        "self._ctx.out.set_alarm(name, why)",
        "events.AlarmReported(name, why)",
        "from watchdog.status import legacy_problems",
    ],
)
def test_the_check_rejects_a_bad_sample(text):
    assert [*faults(parse("watchdog/core/x.py", text))]


def test_only_the_listed_alarms_quote_a_sentence():
    found = {name for name, one in samples(catalog.ALARM_SUBJECTS) if not one.occurrence.code}
    assert found == {*" ".join(QUOTING.values()).split()}


def test_no_cause_contains_a_remedy():
    """`status` would show the remedy of the main condition as a second one."""
    none(
        name
        for subject in (*catalog.ALARM_SUBJECTS, postgresql_advice)
        for name, one in catalog.declared_in(subject).items()
        if ADVICE.search(one.cause) and not one.remedy
    )


@pytest.mark.parametrize("has_fields", [True, False])
def test_status_leaves_the_remedy_of_an_alarm_out_of_its_cause(has_fields):
    for name, report in samples(catalog.ALARM_SUBJECTS):
        if report.remedy:
            sent = report.occurrence if has_fields else occurrence.TEXT_ONLY
            shown = findings.problem("b", catalog.CONDITIONS[report.code], report.text, sent)
            assert report.remedy[1:12] not in str(shown.text), name


def test_a_receiver_renders_each_variant_as_its_sender_does():
    for name, report in samples(catalog.SUBJECTS):
        if report.occurrence.code:
            received = occurrence.decode(json.loads(json.dumps(report.occurrence.encoded())))
            variant, fields = catalog.variant_of(received), dict(received.fields)
            texts = render(variant.cause, fields), render(variant.remedy, fields)
            assert texts == (report.cause, report.remedy), name


def test_an_alarm_reads_the_same_with_and_without_its_fields():
    """This finds a "here" that should be `{here}`, and a remedy that is declared as the cause."""
    for name, report in samples(catalog.ALARM_SUBJECTS):
        shown, decoded = (
            findings.of_alarm("b", name_of(report), report.text, one)
            for one in (report.occurrence, occurrence.TEXT_ONLY)
        )
        assert shown == decoded, name


def test_a_problem_of_postgresql_reads_the_same_with_and_without_its_fields():
    none(
        name
        for name, report in samples(catalog.SUBJECTS)
        if isinstance(report.code, PostgresqlCode)
        and findings.server_texts(NodeProblem.of("b", report))
        != findings.server_texts(NodeProblem("b", *report[:3]))
    )
