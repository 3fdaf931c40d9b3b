"""What a standby answers to a coordinator whose keeper is silent."""

from tests.unit.watchdog.resources.postgresql.rules.machine.situations import (
    HELD,
    NEXT,
    NOW,
    RECORD,
    cases,
    standby,
    vary,
)
from tests.unit.watchdog.resources.postgresql.rules.machine.test_disks import (
    FIT,
    KEEPER_DOWN,
    SYNCHRONOUS,
    WORKING,
)
from watchdog.resources.postgresql.rules.machine import commands, events, succession
from watchdog.resources.postgresql.rules.machine.step import step
from watchdog.resources.postgresql.rules.payload import PairReport
from watchdog.resources.postgresql.rules.server import ServerRole
from watchdog.resources.postgresql.rules.synchronous import CommitPolicy
from watchdog.status.postgresql import Unattended

READY = standby(
    a={"unattended": Unattended.RUNNING},
    c=FIT,
    polls={"streamed_ms": NOW},
    stored=SYNCHRONOUS,
    server={"disk": WORKING, "is_streaming": True},
    lag_max=1 << 30,
)
DISCONNECTED = {"server": {"is_streaming": False}}
ASYNCHRONOUS = {"a": {"policy": CommitPolicy()}}
ANY_LOSS = ASYNCHRONOUS | {"policy": CommitPolicy(), "lag_max": None}
TWO_SERVERS = ANY_LOSS | {"members": ("a", "b"), "c": None}


@cases(
    ("changes", "is_offered"),
    ready=({}, True),
    keeper_reports=({"a": {"unattended": None}}, False),
    disconnected_from_a_working_primary=(DISCONNECTED, False),
    disconnected_by_the_failure=(DISCONNECTED | {"a": {"unattended": Unattended.FAILING}}, True),
    unknown_lag=(ASYNCHRONOUS, False),
    lowered_for_a_role=({"has_lowered_default": True}, False),
    lowered_only_on_this_standby=({"server": {"policy": CommitPolicy(waits=False)}}, True),
    any_lag_is_allowed=(ASYNCHRONOUS | {"lag_max": None}, True),
    outdated=({"fallback_no": 1}, False),
    primary_could_be_started=({"a": {"unlock_notice": 5}}, False),
    drained=({"eligible": False}, False),
    stalled_disk=({"server": {"disk": WORKING._replace(stalled_ms=20_000)}}, False),
    missing_standby=({"c": None}, False),
    hung_standby=({"c": {"is_unanswered": True}}, False),
    standby_without_a_keeper=({"c": {"published": KEEPER_DOWN}}, False),
    standby_without_a_working_disk=(ANY_LOSS | {"c": {"disk": None}}, False),
    quorum_with_a_witness=(TWO_SERVERS | {"w": {}}, True),
    no_quorum_without_the_silent_keeper=(TWO_SERVERS, False),
    claim_is_not_stored_here=({"a": {"record": {"epoch": NEXT}}}, False),
    latest_poll_has_failed=({"poll": {"role": ServerRole.STARTING}}, False),
    restored_data=({"hold": HELD}, False),
    primary_ran_alone=({"a": {"pair": PairReport(is_alone=True)}}, False),
)
def test_a_standby_offers_only_a_failover_that_would_succeed(changes, is_offered):
    assert succession.replaced_epoch(vary(READY, **changes)) == RECORD.epoch * is_offered


@cases(
    ("streams_s", "works_s", "is_offered"),
    with_the_failure=(1, 8, True),
    long_before=(1, 13, False),
    before_this_keeper_started=(0, 1, False),
    at_the_limit=(1, 12, True),
)
def test_a_standby_that_was_disconnected_earlier_makes_no_offer(streams_s, works_s, is_offered):
    state = vary(READY, polls=standby().polls)
    for second in range(60):
        state = vary(state, a={"unattended": Unattended.FAILING if second >= works_s else None})
        server = READY.view.server._replace(is_streaming=second < streams_s)
        state = step(state, events.Polled(server, NOW + 1000 * second))
    assert succession.replaced_epoch(state) == RECORD.epoch * is_offered


def test_takeover_does_not_advise_a_switchover_that_needs_the_silent_keeper():
    assert "stop quorumdog" in commands.take_over(READY).text
