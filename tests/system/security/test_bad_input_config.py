"""`run` reports all configuration errors at once, with line numbers, and leaves nothing behind.

The unit tests of `watchdog.config` have every key, type and value. These tests are about `run`.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import Final

import pytest

from tests.system.security.testbed import NodeSettings, SecurityTestbed, opened
from watchdog.cli.demo import lab as labs

MEMBERS: Final = ("alpha", "bravo", "charlie")
SUBJECT: Final = "alpha"


@pytest.fixture(scope="module")
def testbed() -> Iterator[SecurityTestbed]:
    """Namespaces in which nothing runs."""
    with opened(MEMBERS, NodeSettings(MEMBERS)) as made:
        yield made


def refused(testbed: SecurityTestbed, shape: NodeSettings) -> str:
    """The output of a start with this file. It must leave neither process nor directory."""
    code, text = testbed.refused(SUBJECT, shape=shape)
    assert code == 2, text
    assert "Traceback" not in text
    assert "nothing was done" in text
    assert not testbed.state(SUBJECT).parent.exists()
    assert not (testbed.home(SUBJECT) / "run").exists()
    assert labs.pids(testbed.lab.places[SUBJECT].namespace) == []
    return text


def test_all_errors_are_reported_at_once_with_their_lines(testbed: SecurityTestbed) -> None:
    """A wrong key, a wrong type and a wrong value, in three tables."""
    options = 'prot = 9001\nfailback = "sometimes"\nlog_format = 7'
    hooks = '[hooks]\nescalation = "relative/path"\nescalation_timeout = "soon"'
    text = refused(testbed, replace(testbed.shape, options=options, hooks=hooks))
    file = testbed.home(SUBJECT) / "quorumdog.conf"
    numbers = {
        key: number
        for number, line in enumerate(file.read_text(encoding="utf-8").splitlines(), 1)
        for key in ("prot", "failback", "log_format", "escalation", "escalation_timeout")
        if line.startswith(f"{key} ")
    }
    assert len(numbers) == 5
    for number in numbers.values():
        assert f"{file}:{number}:" in text, text
    assert "did you mean `port`?" in text
    assert "5 errors" in text


def test_timing_that_breaks_an_inequality_is_refused_with_the_numbers(
    testbed: SecurityTestbed,
) -> None:
    """A promise shorter than `hard` could cause two holders."""
    text = refused(testbed, replace(testbed.shape, hooks='[timing]\npromise = "300ms"'))
    assert "I3" in text
    assert "300" in text


def test_the_extreme_profile_is_refused_without_rt(testbed: SecurityTestbed) -> None:
    """Its beacons are too frequent for late wake-ups."""
    text = refused(testbed, replace(testbed.shape, timing="extreme", scheduling="nice"))
    assert "timing `extreme` needs" in text
    assert 'scheduling = "rt"' in text


def test_two_nodes_at_one_address_are_refused(testbed: SecurityTestbed) -> None:
    """As after copying a table without editing it."""
    file = testbed.write(SUBJECT)
    double = file.read_text(encoding="utf-8").replace(
        testbed.lab.places["bravo"].address, testbed.lab.places["charlie"].address
    )
    file.write_text(double, encoding="utf-8")
    code, text = testbed.ended(testbed.command(SUBJECT, "run", "--node", SUBJECT))
    assert code == 2
    assert testbed.lab.places["charlie"].address in text
    assert "bravo" in text
