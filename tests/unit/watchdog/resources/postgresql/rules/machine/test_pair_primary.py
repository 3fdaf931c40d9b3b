"""What the primary of a pair promises, and when it may run without its standby."""

from tests.unit.watchdog.resources.postgresql.rules.machine.situations import (
    CRASHED,
    NOW,
    POSITION,
    PRIMARY,
    RECORD,
    SILENT,
    cases,
    leader,
    vary,
)
from watchdog.child.resource_api import ElectionView
from watchdog.resources.postgresql.rules.actions import OverrideStandbys
from watchdog.resources.postgresql.rules.machine import events
from watchdog.resources.postgresql.rules.machine.pair_primary import (
    GRACE_MS,
    LAG_MS,
    SILENT_MS,
    PairPrimary,
    StandbyWatch,
)
from watchdog.resources.postgresql.rules.machine.view import KeeperConfig, KeeperInputs
from watchdog.resources.postgresql.rules.payload import KeeperPayload, PairReport, Token
from watchdog.resources.postgresql.rules.server import KeeperRecord, ServerRole
from watchdog.resources.postgresql.rules.synchronous import CommitPolicy

PROMISE_MS = 20_000
FALL_BACK = OverrideStandbys("")


class Primary:
    """The keeper of `a`, which is polled once a second and executes its actions at once."""

    def __init__(self, names: str = "b", *, may_fall_back: bool = True) -> None:
        self.server = PRIMARY._replace(policy=CommitPolicy(names))
        self.stored = KeeperRecord(RECORD, promise_ms=PROMISE_MS)
        self.cluster = ElectionView(5, "a", two_node="fence", pair_peer="b", incarnation="A")
        self.now_ms, self.can_save, self.actions = 100_000, True, []
        self.config = KeeperConfig("a", lag_max=1000, may_fall_back=may_fall_back)
        self.restart()
        self.run(3, self.streaming)

    def restart(self) -> None:
        self.view = KeeperInputs(self.config, stored=self.stored)
        self.rules = PairPrimary.recovered(self.view)

    @property
    def promise_ms(self) -> int:
        return self.rules.promise_ms(self.view)

    def streaming(self) -> PairReport:
        tokens = Token("B", self.now_ms), Token("A", self.now_ms - 1000)
        return PairReport(*tokens, PROMISE_MS, self.server.position)

    def run(self, seconds: int, report=lambda: None, written: int = 10) -> None:
        for _ in range(seconds):
            self.now_ms += 1000
            self.server = self.server._replace(position=self.server.position + written)
            sent = report()
            self._update(sent, events.Polled(self.server, self.now_ms))
            if self.can_save:
                is_alone = self.rules.is_alone_under(self.view, RECORD)
                promise_ms = self.rules.longest_promise_ms(self.view)
                self.stored = self.stored._replace(is_alone=is_alone, promise_ms=promise_ms)
                self._update(sent, events.Saved(self.stored))
            if action := self.rules.due_action(self.view):
                self._update(sent, events.ActionBegun(action))
                self.server = self.server._replace(names_override=action.names)
                self._update(sent, events.ActionDone(action))
                self.actions.append(action)

    def _update(self, sent: PairReport | None, event) -> None:
        payloads = {"b": KeeperPayload(RECORD, pair=sent)} if sent else {}
        facts = self.server, self.server, self.stored, self.cluster, payloads, self.now_ms
        self.view, is_polled = KeeperInputs(self.config, *facts), isinstance(event, events.Polled)
        self.rules = self.rules.after(
            event, self.view, Token("A", self.now_ms), is_polled=is_polled
        )


def test_a_primary_falls_back_only_after_its_promise_has_expired() -> None:
    primary = Primary()
    assert primary.promise_ms == PROMISE_MS
    primary.run(22)
    assert (primary.actions, primary.promise_ms) == ([], 0)
    primary.run(2)
    assert primary.actions == [FALL_BACK]


def test_a_new_keeper_honours_the_promise_of_its_predecessor() -> None:
    primary = Primary()
    primary.run(5)
    primary.restart()
    primary.run(22)
    assert primary.actions == []
    primary.run(2)
    primary.restart()
    primary.run(5)
    assert primary.actions == [FALL_BACK]


def test_a_promise_that_grows_for_the_same_token_is_honoured_in_full() -> None:
    primary = Primary()
    last = primary.streaming()._replace(wanted_ms=3 * PROMISE_MS)
    primary.can_save = False
    primary.run(2, lambda: last)
    primary.can_save = True
    primary.run(1, lambda: last)
    assert primary.promise_ms == 3 * PROMISE_MS
    primary.run(60)
    assert primary.actions == []


def test_the_exit_of_the_standby_ends_the_promise_once_that_is_stored() -> None:
    primary = Primary()
    primary.cluster, primary.can_save = primary.cluster._replace(peer_exited=True), False
    primary.run(60)
    assert primary.actions == []
    primary.can_save = True
    primary.run(1)
    assert primary.actions == [FALL_BACK]


def test_only_an_echo_of_the_withdrawal_ends_the_promise_early() -> None:
    primary = Primary()
    old_echo = Token("A", primary.now_ms)
    primary.run(10, lambda: primary.streaming()._replace(streamed=0, echo=old_echo))
    assert primary.actions == []
    primary.run(1, lambda: primary.streaming()._replace(streamed=0))
    assert primary.actions == [FALL_BACK]


def test_promises_resume_when_the_standby_has_all_commits_of_the_fallback() -> None:
    primary = Primary()
    primary.run(30)
    while len(primary.actions) < 3:
        primary.run(1, primary.streaming)
    assert primary.actions[1:] == [OverrideStandbys(None), OverrideStandbys(None, is_awaited=True)]
    last = primary.server.position
    primary.run(4, lambda: primary.streaming()._replace(streamed=last))
    assert primary.promise_ms == 0
    primary.run(2, primary.streaming)
    assert primary.promise_ms == PROMISE_MS


def test_without_synchronous_fallback_commits_keep_waiting() -> None:
    primary = Primary(may_fall_back=False)
    primary.run(60)
    assert (primary.actions, primary.stored.is_alone) == ([], True)


def test_asynchronous_commits_wait_only_beyond_the_lag_limit_and_during_the_promise() -> None:
    primary = Primary("")
    primary.run(10)
    assert primary.actions == []
    primary.run(12, written=1000)
    assert primary.actions == [OverrideStandbys('"b"')]
    primary.run(2)
    assert primary.server.names_override is None


def test_a_primary_whose_commits_cannot_be_held_promises_briefly() -> None:
    primary = Primary("")
    primary.server = primary.server._replace(policy=CommitPolicy(waits=False))
    primary.run(1, primary.streaming)
    assert primary.promise_ms == 5000


# --- single decisions

HEARD = PairReport(Token("B", NOW), Token("A", NOW - 1000), PROMISE_MS, streamed=POSITION)
PAIRED = leader(
    c=None,
    b={"pair": HEARD},
    two_node="fence",
    pair_peer="b",
    lag_max=1000,
    may_fall_back=True,
    server={"policy": CommitPolicy("b")},
    promise_ms=PROMISE_MS,
    token=Token("A", NOW),
    pair=PairPrimary(
        RECORD,
        standby=StandbyWatch(HEARD, NOW, POSITION),
        promised=(HEARD.token, PROMISE_MS),
        promised_with=Token("A", NOW),
        expires_ms=NOW + PROMISE_MS,
    ),
)
ALONE = vary(PAIRED, pair={"wants_alone": True, "expires_ms": 0}, is_alone=True)


def after(state, event):
    is_polled = isinstance(event, events.Polled)
    return state._replace(
        pair=state.pair.after(event, state.view, state.token, is_polled=is_polled)
    )


def polled(state, after_ms=1, **changes):
    state = vary(state, now_ms=state.view.now_ms + after_ms, **changes)
    return after(state, events.Polled(state.view.poll, state.view.now_ms))


def keeps_up(state):
    return state.pair.standby.keeps_up(state.view)


def due(state):
    return state.pair.due_action(state.view)


def test_a_standby_lags_until_it_confirms_a_position_in_time():
    marked = polled(PAIRED, position=POSITION + 100)
    waiting = polled(marked, LAG_MS - 1, b={"pair": {"token": {"at_ms": 1}}})
    late = polled(waiting)
    confirmed_late = polled(late, b={"pair": {"streamed": POSITION + 100}})
    states = waiting, late, confirmed_late, polled(confirmed_late)
    assert [keeps_up(state) for state in states] == [True, False, False, True]


RECOVERED = {"flushed_by": (("B", POSITION + 200),)}


@cases(
    ("changes", "is_alone"),
    recovered=({}, False),
    still_behind=({"server": {"flushed_by": (("b", POSITION + 199),)}}, True),
    another_client=({"server": {"flushed_by": (("backup", POSITION + 200),)}}, True),
    not_replayed=({"server": {"policy": {"awaits_replay": True}}}, True),
    not_streaming=({"b": {"pair": {"streamed": 0}}}, True),
    unreachable=({"b": None}, True),
    promise_expired=({"pair": {"expires_ms": NOW}}, True),
)
def test_no_fallback_begins_once_the_primary_sees_that_its_standby_has_recovered(changes, is_alone):
    marked = polled(PAIRED, position=POSITION + 100)
    late = polled(marked, LAG_MS, position=POSITION + 200, b={"pair": {"token": {"at_ms": 1}}})
    state = polled(vary(late, server=RECOVERED | {"position": POSITION + 300}), GRACE_MS, **changes)
    assert after(state, events.Saved(state.view.stored)).pair.wants_alone == is_alone


def test_a_repeated_report_of_a_frozen_keeper_is_no_sign_of_life():
    assert keeps_up(polled(PAIRED, LAG_MS - 1))
    assert not keeps_up(polled(PAIRED, LAG_MS))


def test_the_last_report_of_an_unreachable_standby_confirms_nothing():
    assert not polled(polled(ALONE), b=None).pair.standby.has_barrier


@cases(
    ("state", "after_ms", "is_alone"),
    the_standby_is_gone=(PAIRED, GRACE_MS, True),
    only_just_gone=(PAIRED, GRACE_MS - 1, False),
    no_fallback=(vary(PAIRED, may_fall_back=False), GRACE_MS, False),
    asynchronous=(vary(PAIRED, server={"policy": {"names": ""}}), GRACE_MS, False),
    the_primary_has_crashed=(vary(PAIRED, server=CRASHED), PROMISE_MS, False),
    no_longer_a_pair=(vary(PAIRED, two_node=""), PROMISE_MS, False),
)
def test_a_primary_bars_its_standby_from_a_failover_only_if_it_must(state, after_ms, is_alone):
    assert polled(polled(state, b=None), after_ms).pair.wants_alone == is_alone


CAUGHT_UP = vary(ALONE, pair={"standby": {"has_barrier": True}})


@cases(
    "state",
    it_has_confirmed_no_position_since=ALONE,
    commits_are_still_asynchronous=vary(CAUGHT_UP, names_override=""),
    some_backends_may_be=vary(CAUGHT_UP, pair={"may_be_overridden": True}),
    it_has_stopped_streaming=vary(CAUGHT_UP, b={"pair": {"streamed": 0}}),
    the_primary_has_missed_a_poll=vary(CAUGHT_UP, poll=SILENT),
    the_withdrawal_is_still_being_stored=vary(CAUGHT_UP, is_alone=False),
    the_primary_has_a_new_timeline=vary(CAUGHT_UP, pair={"record": {"timeline": 1}}),
    an_override_replaces_the_configured_list=vary(CAUGHT_UP, names_override='"b"'),
)
def test_a_returned_standby_is_not_trusted_yet_if(state):
    assert not polled(CAUGHT_UP).pair.wants_alone
    assert polled(state).pair.wants_alone


def test_a_promoted_server_begins_alone_only_in_a_pair():
    new = PairPrimary()
    assert new.is_alone_under(PAIRED.view, RECORD)
    assert not new.is_alone_under(leader().view, RECORD)
    assert not polled(leader(pair=new)).pair.wants_alone


@cases("record", replaced=RECORD._replace(node="b"), no_record=None)
def test_a_node_without_the_primary_promises_nothing_and_is_not_alone(record):
    state = polled(ALONE, record=record, is_alone=False)
    pair, view = state.pair, state.view
    assert not pair.is_alone(view)
    assert not pair.is_alone_under(view, record)
    assert pair.promise_ms(view) == pair.longest_promise_ms(view) == 0


@cases(
    ("state", "promise_ms"),
    a_longer_one_is_not_stored_yet=(
        vary(PAIRED, pair={"standby": {"report": {"wanted_ms": 60_000}}}),
        PROMISE_MS,
    ),
    about_to_run_alone=(vary(PAIRED, pair={"wants_alone": True}), 0),
    still_stored_as_alone=(vary(PAIRED, is_alone=True), 0),
    no_longer_a_pair=(vary(PAIRED, two_node=""), 0),
    any_loss_is_allowed=(
        vary(PAIRED, lag_max=None, server={"policy": {"waits": False}}),
        PROMISE_MS,
    ),
)
def test_a_primary_promises_only_what_a_restarted_keeper_would_honour(state, promise_ms):
    assert state.pair.promise_ms(state.view) == promise_ms


def test_a_shorter_promise_is_stored_only_after_the_longer_ones_have_expired():
    state = polled(polled(PAIRED), 1000, b={"pair": {"wanted_ms": 1000}})
    views = (vary(state, now_ms=state.view.now_ms + 2 * PROMISE_MS + ms).view for ms in (0, 1))
    assert [state.pair.longest_promise_ms(view) for view in views] == [PROMISE_MS, 1000]


def test_a_keeper_that_restarts_during_a_fallback_has_no_promise_to_wait_for():
    assert ALONE.pair.longest_promise_ms(ALONE.view) == 0


def test_only_a_new_token_extends_the_promise():
    assert polled(polled(PAIRED)).pair.expires_ms == PAIRED.pair.expires_ms
    assert (
        polled(polled(PAIRED, b={"pair": {"token": {"at_ms": 1}}})).pair.expires_ms
        == NOW + 2 + 22_000
    )


@cases("first", before_the_elections_state=Token("", NOW), before_a_poll=Token("A", 0))
def test_a_restarted_keeper_falls_back_early_only_on_an_echo_of_its_own_token(first):
    state = polled(
        ALONE, pair=PairPrimary.recovered(ALONE.view), token=first, b={"pair": {"streamed": 0}}
    )
    state = polled(state, token=Token("A", NOW))
    assert due(state) is None
    later = Token("A", NOW + 1000)
    assert due(polled(state, token=later, b={"pair": {"echo": later}})) == FALL_BACK


def test_a_primary_does_not_fall_back_while_the_standbys_return_is_being_stored():
    assert due(vary(ALONE, pair={"wants_alone": False}, b=None)) is None


FALLEN_BACK = vary(ALONE, b=None, names_override="")


@cases(
    ("state", "action"),
    still_needed=(FALLEN_BACK, None),
    now_a_standby=(vary(FALLEN_BACK, role=ServerRole.STANDBY), OverrideStandbys(None)),
    replaced=(vary(FALLEN_BACK, pair={"record": None}), OverrideStandbys(None)),
    no_longer_a_pair=(vary(FALLEN_BACK, two_node=""), OverrideStandbys(None)),
)
def test_a_fallback_does_not_outlast_its_reason(state, action):
    assert due(state) == action


RETURNING = vary(ALONE, pair={"may_be_overridden": True})


@cases(
    "state",
    the_server_is_a_standby=vary(RETURNING, role=ServerRole.STANDBY),
    a_switchover_has_begun=vary(RETURNING, preparation=1),
    the_primary_is_not_alone=vary(PAIRED, pair={"may_be_overridden": True}),
    it_never_fell_back=ALONE,
    the_standby_is_gone=vary(RETURNING, b=None, may_fall_back=False),
    commits_are_held_back=vary(
        RETURNING,
        pair={"expires_ms": None},
        now_ms=NOW + SILENT_MS,
        server={"policy": {"names": ""}},
        position=3000,
        names_override='"b"',
    ),
)
def test_the_keeper_does_not_wait_for_synchronous_commits_if(state):
    assert due(RETURNING) == OverrideStandbys(None, is_awaited=True)
    assert due(state) is None


AHEAD = vary(
    PAIRED, server={"policy": {"names": ""}}, position=POSITION + 1001, now_ms=NOW + SILENT_MS
)


@cases(
    "state",
    the_lag_is_at_the_limit=vary(AHEAD, position=POSITION + 1000),
    there_is_no_limit=vary(AHEAD, lag_max=None),
    commits_wait_anyway=vary(AHEAD, server={"policy": {"names": "b"}}),
    the_standby_knows_its_lag=vary(AHEAD, now_ms=NOW + SILENT_MS - 1),
    the_promise_has_expired=vary(AHEAD, pair={"expires_ms": NOW}),
    an_unknown_lag_has_no_limit=vary(AHEAD, lag_max=None, is_reached_outdated=True),
    the_cluster_is_no_longer_a_pair=vary(AHEAD, two_node=""),
)
def test_asynchronous_commits_are_not_held_back_if(state):
    assert due(AHEAD) == OverrideStandbys('"b"')
    assert due(state) is None


def test_held_commits_are_released_only_once_running_alone_is_stored():
    assert due(vary(AHEAD, pair={"expires_ms": NOW}, names_override='"b"')) is None


def test_the_lag_counts_from_the_last_position_that_the_standby_confirmed():
    assert (
        due(
            polled(
                polled(AHEAD, b={"pair": {"streamed": POSITION + 1}}), b={"pair": {"streamed": 0}}
            )
        )
        is None
    )


def test_a_withdrawal_is_not_taken_back_before_it_is_stored():
    state = vary(CAUGHT_UP, is_alone=False, pair={"expires_ms": NOW + PROMISE_MS})
    assert polled(state).pair.wants_alone


def test_commits_do_not_wait_for_the_promise_to_a_standby_that_has_exited():
    state = vary(ALONE, b=None, pair={"expires_ms": NOW + PROMISE_MS})
    assert due(state) is None
    assert due(vary(state, peer_exited=True)) == FALL_BACK


def test_a_restarted_keeper_keeps_the_length_of_its_promises_until_the_standby_reports():
    assert PairPrimary.recovered(PAIRED.view).promise_ms(PAIRED.view) == PROMISE_MS


@cases(("lag", "limit_ms"), too_large=(1001, 3000), merely_unknown=(0, 6000))
def test_a_primary_that_does_not_hold_its_commits_is_killed_in_time(lag, limit_ms):
    state = vary(PAIRED, b=None, server={"policy": {"names": ""}}, pair={"unheld_ms": NOW})
    view = state.view._replace(reached=POSITION + lag, is_reached_outdated=True)
    pairs = (state.pair.enforcing(view, NOW + limit_ms - ms, 0, may_commit=True) for ms in (1, 0))
    assert [pair.must_stop for pair in pairs] == [False, True]


def test_commits_are_held_back_as_soon_as_the_configured_list_is_cleared():
    assert due(vary(AHEAD, stored={"policy": CommitPolicy("b")})) == OverrideStandbys('"b"')


@cases(("sync_ms", "limit_ms"), fast_disk=(0, 3000), slow_disk=(400, 5000))
def test_the_time_for_a_hold_begins_when_it_is_needed_and_allows_for_the_disk(sync_ms, limit_ms):
    view, now_ms = AHEAD.view, AHEAD.view.now_ms
    pair = AHEAD.pair.enforcing(view, now_ms, sync_ms, may_commit=True)
    pairs = (
        pair.enforcing(view, now_ms + limit_ms - ms, sync_ms, may_commit=True) for ms in (1, 0)
    )
    assert [one.must_stop for one in pairs] == [False, True]


def test_a_stopped_primary_is_not_blamed_for_commits_that_do_not_wait():
    state = vary(AHEAD, server=CRASHED, reached=POSITION + 1001, pair={"unheld_ms": NOW})
    assert not state.pair.enforcing(state.view, NOW + 10_000, 0, may_commit=False).must_stop


@cases(
    ("changes", "until_ms"),
    last_promise=({}, NOW + PROMISE_MS),
    just_renewed=({"pair": {"expires_ms": None}}, NOW + 22_000),
    no_limit=({"lag_max": None}, 0),
    no_longer_a_pair=({"two_node": ""}, 0),
)
def test_a_silent_keeper_costs_the_lead_only_while_a_promise_limits_the_loss(changes, until_ms):
    state = vary(PAIRED, **changes)
    assert state.pair.promised_until_ms(state.view) == until_ms


def test_a_fallback_that_no_poll_has_seen_still_needs_a_proof_of_its_end():
    state = after(ALONE, events.ActionBegun(FALL_BACK))
    assert polled(polled(state)).pair.wants_alone
    assert due(state) == OverrideStandbys(None, is_awaited=True)


@cases(("streamed", "is_alone"), lacks_commits=(POSITION - 1, True), has_all=(POSITION, False))
def test_a_fallback_ends_only_when_an_added_standby_has_its_commits_too(streamed, is_alone):
    added = {"pair": HEARD._replace(streamed=streamed)}
    state = vary(ALONE, two_node="", fallback_no=1, c=added)
    assert polled(polled(state), position=POSITION + 100).pair.wants_alone == is_alone
