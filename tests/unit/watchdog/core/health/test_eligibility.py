"""Whether a node may lead."""

import pytest

from tests.unit.watchdog.core.support import (
    READY,
    TIMING,
    fit_parts,
    hear_all,
    members,
    ready,
    settings,
)
from watchdog.core.health.eligibility import HEALTHY_FOR_NS, PENALTY_MAX_NS, PENALTY_MIN_NS
from watchdog.status.reasons import ReasonCode
from watchdog.timing.instant import MS


def test_a_healthy_node_has_no_ineligibility_reason() -> None:
    """Each of the other tests changes one thing."""
    eligibility = fit_parts().eligibility
    assert eligibility.ineligibility_reason(READY) is None
    assert eligibility.may_lead(READY)
    assert eligibility.is_eligible(READY)


def test_a_witness_never_leads() -> None:
    given = settings(members=members("abc", a={"witness": True}))
    assert fit_parts(given=given).eligibility.ineligibility_reason(READY).code is ReasonCode.WITNESS


def test_a_node_without_state_or_in_its_sit_out_does_not_lead() -> None:
    """It must have recovered, and its sit-out must be over."""
    parts = fit_parts()
    parts.voter.restart_sitout(READY)
    assert parts.eligibility.ineligibility_reason(READY).code is ReasonCode.SITTING_OUT
    parts.voter.is_amnesiac = True
    assert parts.eligibility.ineligibility_reason(READY).code is ReasonCode.STATE_LOST


def test_an_unhealthy_node_does_not_lead_until_it_was_healthy_for_a_second() -> None:
    """So a health that flaps does not attract the VIP."""
    parts = fit_parts()
    eligibility = parts.eligibility
    eligibility.report_health(healthy=False, reason="postgres", now=READY)
    assert eligibility.ineligibility_reason(READY) == (ReasonCode.UNHEALTHY, "postgres")
    eligibility.report_health(healthy=False, reason="", now=READY)
    assert eligibility.ineligibility_reason(READY).code is ReasonCode.UNHEALTHY
    eligibility.report_health(healthy=True, reason="", now=ready(100))
    hear_all(parts, ready(1000))
    just_now = eligibility.ineligibility_reason(ready(100 + HEALTHY_FOR_NS / MS - 1))
    assert just_now.code is ReasonCode.RECOVERING
    assert eligibility.next_change_ns(ready(100)) == ready(100).boot_ns + HEALTHY_FOR_NS
    assert eligibility.may_lead(ready(100 + HEALTHY_FOR_NS / MS))


def test_health_that_never_failed_does_not_wait() -> None:
    eligibility = fit_parts().eligibility
    eligibility.report_health(healthy=True, reason="", now=READY)
    assert eligibility.may_lead(READY)


def test_a_failed_escalation_makes_ineligible_for_a_time_that_doubles() -> None:
    """From 1 s to 60 s. After 60 s without a failure it starts at 1 s again."""
    parts = fit_parts()
    eligibility = parts.eligibility
    lengths, now_ms = [], 0.0
    for _ in range(8):
        eligibility.start_penalty(ready(now_ms))
        end_ns = eligibility.next_change_ns(ready(now_ms))
        assert end_ns is not None
        lengths.append((end_ns - ready(now_ms).boot_ns) // 1_000_000_000)
        assert eligibility.ineligibility_reason(ready(now_ms)).code is ReasonCode.ESCALATION_FAILED
        now_ms = (end_ns - READY.boot_ns) / MS
        hear_all(parts, ready(now_ms))
        assert eligibility.may_lead(ready(now_ms))
    assert lengths == [1, 2, 4, 8, 16, 32, 60, 60]
    assert PENALTY_MAX_NS == 60_000 * MS
    eligibility.start_penalty(ready(now_ms + 60_001))
    assert eligibility.next_change_ns(ready(now_ms + 60_001)) == (
        ready(now_ms + 60_001).boot_ns + PENALTY_MIN_NS
    )


@pytest.mark.parametrize(
    ("field", "value", "reason"),
    [("has_uplink", False, ReasonCode.NETWORK_LOST), ("is_stopping", True, ReasonCode.STOP)],
)
def test_a_node_without_uplink_or_that_stops_does_not_lead(
    field: str, value: bool, reason: str
) -> None:
    """It could not keep what it won."""
    eligibility = fit_parts().eligibility
    setattr(eligibility, field, value)
    assert eligibility.ineligibility_reason(READY).code is reason


def test_a_bad_disk_does_not_lead() -> None:
    """Its votes and terms would not be durable."""
    parts = fit_parts()
    parts.store.failed_at = READY
    assert parts.eligibility.ineligibility_reason(READY).code is ReasonCode.STORAGE_BAD


def test_promises_too_short_for_this_nodes_hard_bound_make_it_ineligible() -> None:
    """HELLO says how long the other nodes promise."""
    parts = fit_parts()
    hear_all(parts, READY, promise_ms=TIMING.hard_ms)
    assert parts.eligibility.ineligibility_reason(READY).code is ReasonCode.PROMISES_TOO_SHORT


def test_a_node_without_a_quorum_gives_this_as_its_reason() -> None:
    """The cause is a cable, so the reason must not point to the timing."""
    parts = fit_parts()
    parts.roster.forget_hellos()
    assert parts.eligibility.ineligibility_reason(READY).code is ReasonCode.NO_QUORUM


@pytest.mark.parametrize("field", ["is_connected", "is_off"])
def test_a_healthy_node_is_not_eligible_until_its_guardian_is_off(field: str) -> None:
    """It may go on leading, but not campaign."""
    parts = fit_parts()
    setattr(parts.guardian, field, False)
    assert parts.eligibility.may_lead(READY)
    assert not parts.eligibility.is_eligible(READY)


def test_a_node_that_has_resigned_ranks_last_for_a_second() -> None:
    """This happens after a lost lease or a resignation."""
    given = settings(members=members("abc", a={"priority": 9}))
    eligibility = fit_parts(given=given).eligibility
    assert eligibility.order(READY) == (True, 9, 0)
    eligibility.stand_down(READY)
    assert eligibility.is_standing_down(READY)
    assert eligibility.order(READY) == (False, 9, 0)
    assert eligibility.may_lead(READY)
    end = ready(TIMING.standdown_ns / MS)
    assert eligibility.next_change_ns(READY) == end.boot_ns
    assert not eligibility.is_standing_down(end)
    assert eligibility.next_change_ns(end) is None
