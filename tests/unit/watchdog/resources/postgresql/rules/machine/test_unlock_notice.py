"""No standby replaces a primary that could still be started as one."""

from tests.unit.watchdog.resources.postgresql.rules.machine.situations import (
    CRASHED,
    NOW,
    PRIMARY,
    RECORD,
    SILENT,
    STANDBY,
    UNREADABLE,
    cases,
    elected,
    leader,
    pair,
    standby,
    successor,
    vary,
)
from watchdog.resources.postgresql.rules.machine import selection, unlock_notice
from watchdog.resources.postgresql.rules.machine.events import Polled, UnlockWanted
from watchdog.resources.postgresql.rules.machine.state import initial_state
from watchdog.resources.postgresql.rules.server import DataOrigin

ECHO = {"unlock_notice": NOW, "is_stopped": True}
STOPPING = leader(is_stopped=True, b={"unlock_notice": 0}, c=None)


@cases(
    ("state", "is_lifted"),
    no_echo=(STOPPING, False),
    echo=(vary(STOPPING, b=ECHO), True),
    earlier_echo=(vary(STOPPING, b=ECHO | {"unlock_notice": 1}), False),
    peer_could_forget=(vary(STOPPING, b=ECHO | {"is_stopped": False}), False),
    this_node_could_forget=(vary(STOPPING, b=ECHO, is_stopped=False), False),
    older_peer=(vary(STOPPING, b={"unlock_notice": None}), True),
    pair=(pair(STOPPING, b=ECHO), True),
    pair_with_a_promise=(pair(STOPPING, b=None, need=1, is_alone=True, promise_ms=9), False),
    released_pair=(pair(STOPPING, b=None, is_alone=True), True),
    pair_whose_standby_could_take_over=(pair(STOPPING, b=None, need=1), False),
)
def test_the_lock_is_lifted_only_once_every_failover_would_know(state, is_lifted):
    assert unlock_notice.is_echoed(NOW, state.view) == is_lifted


@cases(
    ("server", "notice"),
    locked_again=(PRIMARY, None),
    polled_before_the_stop=(PRIMARY._replace(is_unlocked=True), NOW),
    standby=(STANDBY._replace(is_unlocked=True), None),
    starting=(SILENT, NOW),
    marked_as_a_standby=(CRASHED, None),
    unreadable=(CRASHED._replace(unreadable=UNREADABLE), NOW),
    unmarked=(CRASHED._replace(origin=DataOrigin(starts_as_primary=True)), NOW),
    unmounted=(CRASHED._replace(origin=DataOrigin(is_incomplete=True)), NOW),
    being_restored=(CRASHED._replace(origin=DataOrigin(is_restoring=True)), NOW),
)
def test_the_notice_lasts_until_no_start_gives_a_primary(server, notice):
    assert unlock_notice.after(NOW, Polled(server, NOW, is_bound=True), STOPPING.view) == notice


@cases(
    ("state", "promotes"),
    remembered_here=(elected(unlock_notice=NOW), False),
    remembered_by_a_witness=(elected(w=ECHO), False),
    about_a_former_primary=(elected(w=ECHO | {"record": RECORD._replace(timeline=1)}), True),
    switchover=(successor(a=ECHO), False),
    withdrawn=(successor(c=ECHO), True),
    overruled_by_an_operator=(elected(unlock_notice=NOW, may_lose=RECORD), True),
)
def test_a_promotion_waits_for_the_withdrawal(state, promotes):
    assert (selection.due_promotion(state) is not None) == promotes


def test_a_former_primary_does_not_wait_for_its_own_notice():
    assert not unlock_notice.is_pending(NOW, vary(STOPPING, b=ECHO).view, RECORD)


@cases("is_automatic", server=True, witness=False)
def test_a_keeper_that_starts_during_a_pause_assumes_a_notice(is_automatic):
    view = elected(is_stopped=True, is_automatic=is_automatic).view
    assert initial_state(view.config, view.stored).unlock_notice


def test_a_standby_forgets_a_withdrawn_notice_so_that_its_pause_can_end():
    view = successor(a={"unlock_notice": 0}).view
    assert unlock_notice.after(NOW, Polled(STANDBY, NOW), view) is None


@cases("state", known=leader(epoch=0, coordinator=None), view_is_stale=leader())
def test_a_primary_without_a_lease_keeps_the_notice_although_it_is_locked(state):
    view = state.view
    assert unlock_notice.after(7, Polled(view.server, view.now_ms), view) == 7


@cases("notice", none=None, assumed=unlock_notice.ASSUMED)
def test_the_lock_stays_until_this_process_has_published_a_notice(notice):
    assert not unlock_notice.is_echoed(notice, vary(STOPPING, b={"unlock_notice": None}).view)


@cases(
    ("before", "notice"),
    first_request=(None, NOW),
    after_a_restart=(unlock_notice.ASSUMED, NOW),
    repeated_request=(7, 7),
)
def test_a_request_to_unlock_publishes_one_notice_for_the_peers_to_echo(before, notice):
    assert unlock_notice.after(before, UnlockWanted(NOW), STOPPING.view) == notice


def test_a_standby_echoes_the_notice_of_the_primary():
    assert unlock_notice.after(None, Polled(STANDBY, NOW), standby(a=ECHO).view) == NOW


@cases("server", standby=STANDBY, marked_as_a_standby=CRASHED)
def test_a_former_primary_needs_no_lease_to_withdraw_its_notice(server):
    view = leader(epoch=0, coordinator=None).view
    assert unlock_notice.after(7, Polled(server, NOW), view) is None


def test_no_notice_outlasts_a_poll_with_failover_off():
    view = leader(is_automatic=False).view
    assert unlock_notice.after(unlock_notice.ASSUMED, Polled(PRIMARY, NOW), view) is None
