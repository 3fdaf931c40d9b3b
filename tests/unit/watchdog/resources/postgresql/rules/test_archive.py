"""When a failover may do without a WAL archive that does not respond."""

import pytest

from watchdog.resources.postgresql.rules.archive import (
    UNOBSERVED_KEY,
    WAIT_MS,
    ArchiveWait,
    PositionWatch,
)
from watchdog.resources.postgresql.rules.choice import Candidate, CandidateChoice, LastPrimary
from watchdog.resources.postgresql.rules.payload import DetachedState, KeeperPayload, KeeperView
from watchdog.resources.postgresql.rules.server import (
    KeeperRecord,
    PrimaryRecord,
    ServerRole,
    ServerState,
)
from watchdog.resources.postgresql.rules.synchronous import SynchronousStandbys
from watchdog.status import postgresql

RECORD = PrimaryRecord(1, 7, 1, "a")
LAST = LastPrimary(RECORD, position=100)
CHOSEN = CandidateChoice("b", "it is ahead")
UNOBSERVED = {UNOBSERVED_KEY: True}
KEEPER_DOWN = {
    postgresql.KEY: postgresql.encode([postgresql.NodeProblem("a", "keeper_down", "", "")])
}


def view_of_b(now_ms, *, is_suspended=True):
    server = ServerState(ServerRole.STANDBY, is_archive_suspended=is_suspended)
    return KeeperView("b", server, KeeperRecord(RECORD), now_ms=now_ms)


def after_losing_a(*reports):
    view = view_of_b(0, is_suspended=False)
    wait, running = ArchiveWait(view), DetachedState(1, Candidate("a", 7, 1, 0))
    for published in reports:
        payload = KeeperPayload(RECORD, answered=running, published=published)
        wait.update(view._replace(payloads={"a": payload}))
    wait.update(view_of_b(1))
    return wait


@pytest.mark.parametrize(
    ("reports", "position"),
    [([{}, UNOBSERVED], 100), ([{}, KEEPER_DOWN], 100), ([], 100), ([{}], 0)],
)
def test_an_unmeasured_loss_needs_the_archive_or_consent(reports, position):
    wait, last = after_losing_a(*reports), LAST._replace(position=position)
    wait.update(view_of_b(WAIT_MS))
    assert wait.review(CHOSEN, last, 64) is None
    wait.update(view_of_b(WAIT_MS + 1))
    refusal = wait.review(CHOSEN, last, 64)
    assert refusal.node is None
    assert "takeover --accept-loss" in refusal.why
    wait.update(view_of_b(WAIT_MS + 2, is_suspended=False))
    assert wait.review(CHOSEN, last, 64) == CHOSEN


def test_a_hung_archive_does_not_delay_a_failover_whose_loss_is_measured():
    assert after_losing_a(UNOBSERVED, {}).review(CHOSEN, LAST, 64) == CHOSEN


@pytest.mark.parametrize(
    ("choice", "last", "lag_max"),
    [
        (CHOSEN, LAST, None),
        (CHOSEN._replace(lost=0), LAST, 64),
        (CHOSEN._replace(node="c"), LAST, 64),
        (CHOSEN, LAST._replace(synchronous=SynchronousStandbys(1, ("b",))), 64),
        (CHOSEN, LAST._replace(record=RECORD._replace(node="b")), 64),
    ],
)
def test_a_failover_that_needs_no_measurement_needs_no_archive(choice, last, lag_max):
    assert after_losing_a(UNOBSERVED).review(choice, last, lag_max) == choice


@pytest.mark.parametrize(
    ("roles", "is_unobserved"),
    [
        ("primary starting absent absent absent starting", False),
        ("primary refusing refusing absent standby", True),
        ("unknown unknown unknown", True),
        ("primary starting starting primary", False),
    ],
)
def test_a_position_is_outdated_only_if_the_server_ran_on_unseen(roles, is_unobserved):
    watch = PositionWatch()
    for count, role in enumerate(roles.split()):
        watch.on_poll(ServerState(ServerRole(role)), 2 * count)
    assert watch.is_unobserved == is_unobserved
