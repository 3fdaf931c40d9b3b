"""A standby that is downgraded during a synchronous fallback still obeys the witness."""

import subprocess
import sys

import pytest

from harness.release import V0_4_0, export
from tests.unit.watchdog.resources.postgresql.rules.machine.situations import standby
from tests.unit.watchdog.resources.postgresql.rules.machine.test_fallback import (
    CURRENT,
    OUTDATED,
    with_witness,
)
from watchdog.resources.postgresql.rules.machine.report import report_of

pytestmark = pytest.mark.needs("history")

CHOOSE = """
from watchdog.resources.postgresql.rules import choice, payload
witness = payload.read(input(), "w")
last = choice.LastPrimary(witness.record, policies=[witness.policy])
for nodes in ("b", "ab"):
    answers = [choice.Candidate(x, last.record.system, last.record.timeline, 1) for x in nodes]
    print(choice.choose(answers, last, ("a", "b")).node)
"""


@pytest.mark.parametrize(("number", "chosen"), [(CURRENT, "b"), (OUTDATED, "None")])
def test_release_0_4_promotes_only_a_current_standby_or_the_last_primary(number, chosen, tmp_path):
    export(V0_4_0, tmp_path)
    sent = report_of(with_witness(standby(), has_server=False, fallback_no=number)).payload
    argv = [sys.executable, "-c", CHOOSE]
    output = subprocess.check_output(argv, input=sent, text=True, cwd=tmp_path)
    assert output.split() == [chosen, "a"]
