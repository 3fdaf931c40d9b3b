"""The text of a self-test's finding is a field of its condition, so nothing decodes it."""

import pytest

from tests.compatibility import codes
from tests.unit.watchdog.core.readiness.test_one_verdict import agreed, configured
from tests.unit.watchdog.core.test_failover import THREE
from watchdog.conditions.catalog import CONDITIONS
from watchdog.core import events
from watchdog.status import health


@pytest.mark.parametrize("code", sorted(codes.self_test()))
def test_a_finding_of_the_self_test_is_shown_without_the_decoder(code, monkeypatch):
    monkeypatch.setattr("watchdog.status.findings.legacy_problems", None)
    cluster, detail = configured(THREE), "/not here; see this node: input/output error"
    cluster.post("b", events.SelfTested(((code, detail),)))
    (problem,) = health.problems(agreed(cluster))
    expected = CONDITIONS[code].at("b", detail=detail)
    assert (problem["text"], problem["remedy"]) == (str(expected.text), str(expected.remedy))
