"""When the primary of a pair may run without its standby, and when a server may be promoted.

A running primary of a pair, whose peer may have been promoted without its knowledge.
"""

import pytest

from tests.unit.watchdog.resources.postgresql.rules.test_claim import (
    A_CLAIMS,
    A_WRITES,
    PRIMARY,
    make_keeper,
    payload_of,
    settle,
)
from watchdog.child.resource_api import ClusterView, PeerFence, PeerView
from watchdog.resources.postgresql.rules import payload
from watchdog.resources.postgresql.rules.actions import OverrideStandbys
from watchdog.resources.postgresql.rules.machine import (
    events,
)
from watchdog.resources.postgresql.rules.machine.pair_primary import PairPrimary
from watchdog.resources.postgresql.rules.machine.pair_proof import PairProof
from watchdog.resources.postgresql.rules.machine.view import KeeperConfig, KeeperView, TakeoverTimes
from watchdog.resources.postgresql.rules.payload import (
    NO_RECORD,
    KeeperPayload,
    PairReport,
    Token,
    pair_report_of,
)
from watchdog.resources.postgresql.rules.server import (
    KeeperRecord,
    PrimaryRecord,
    ServerRole,
    ServerState,
)
from watchdog.resources.postgresql.rules.synchronous import CommitPolicy

NO_VOTE = ClusterView(need=2, weight=1, two_node="manual", pair_peer="b")
VOTE = NO_VOTE._replace(need=1, vote_source="operator", vote_since_ms=500)
LEADING = VOTE._replace(epoch=9, coordinator="a")


def with_peer(view: ClusterView, payload: str) -> ClusterView:
    return view._replace(need=2, others=(PeerView("b", 1, payload),))


def test_an_old_primary_gets_no_vip_alone_until_the_operator_accepts_the_loss() -> None:
    keeper = make_keeper(PRIMARY, record=A_WRITES, facts=LEADING)
    report = settle(keeper)
    assert "b may have been promoted" in report.ineligible.text
    assert report.ready_epoch == 0
    assert keeper.take_over(is_accepted=False)[0]
    assert settle(keeper).ineligible
    assert keeper.take_over(is_accepted=True)[0]
    assert settle(keeper).ready_epoch == 9
    keeper.on_cluster_view(NO_VOTE)
    assert "`quorumdog form --without b` and" in settle(keeper).ineligible.text


def test_an_old_primary_claims_nothing_before_the_keeper_of_its_peer_has_reported() -> None:
    keeper = make_keeper(PRIMARY, record=A_WRITES, facts=with_peer(LEADING, ""))
    assert keeper.to_save() is None or keeper.to_save().record == A_WRITES


@pytest.mark.parametrize("payload", [payload_of(A_WRITES), NO_RECORD])
def test_a_primary_that_has_met_its_peer_is_eligible_while_it_keeps_the_vote(payload: str) -> None:
    keeper = make_keeper(PRIMARY, record=A_WRITES, facts=with_peer(VOTE, payload))
    keeper.on_cluster_view(VOTE)
    assert settle(keeper).ineligible is None
    keeper.on_cluster_view(VOTE._replace(vote_since_ms=9000))
    assert settle(keeper).ineligible


def test_a_new_keeper_of_a_lone_primary_keeps_the_vip() -> None:
    assert settle(make_keeper(PRIMARY, record=A_CLAIMS, facts=LEADING)).ready_epoch == 9


RECORD = PrimaryRecord(5, 77, 1, "a")
PROMISE_MS = 20_000
FALL_BACK = OverrideStandbys("")


class Primary:
    """The keeper of `a`, which is polled once a second and executes its actions at once."""

    def __init__(self, names: str = "b", *, may_fall_back: bool = True) -> None:
        self.server = ServerState(ServerRole.PRIMARY, "", 77, 1, 100, policy=CommitPolicy(names))
        self.stored = KeeperRecord(RECORD, promise_ms=PROMISE_MS)
        self.cluster = ClusterView(5, "a", two_node="fence", pair_peer="b", incarnation="A")
        self.now_ms, self.can_save, self.actions = 100_000, True, []
        self.config = KeeperConfig("a", lag_max=1000, may_fall_back=may_fall_back)
        self.restart()
        self.run(3, self.streaming)

    def restart(self) -> None:
        self.view = KeeperView(self.config, stored=self.stored)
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
        self.view, is_polled = KeeperView(self.config, *facts), isinstance(event, events.Polled)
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


def obstacle(
    *reports: PairReport,
    now_ms: int = 60_000,
    node: str = "b",
    names="",
    lag_max=1000,
    waits=True,
    **cluster,
) -> str:
    """The verdict of `node` after it has received `reports`, and then nothing."""
    peer = "a" if node == "b" else "b"
    facts = ClusterView(two_node="manual", pair_peer=peer, incarnation="B")._replace(**cluster)
    stored = KeeperRecord(RECORD, policy=CommitPolicy(names, waits))
    config = KeeperConfig(node, lag_max=lag_max, times=TakeoverTimes(1000, 5000, 10_000))
    view = KeeperView(config, stored=stored, cluster=facts, now_ms=now_ms)
    proof = PairProof()
    for report in reports:
        proof = proof.after(view._replace(payloads={peer: KeeperPayload(RECORD, pair=report)}))
    blocker = proof.after(view).blocker(view, RECORD)
    return blocker.text if blocker else ""


PROMISE = PairReport(Token("A", 1), Token("B", 1000), promise_ms=PROMISE_MS)


def test_a_promise_counts_if_the_vote_came_before_it_expired() -> None:
    assert obstacle(PROMISE, vote_source="peer_exit", vote_since_ms=20_999) == ""
    assert "--accept-loss" in obstacle(PROMISE, vote_source="peer_exit", vote_since_ms=21_000)


def test_a_promise_is_void_once_withdrawn_or_for_another_node_process() -> None:
    vote = {"vote_source": "peer_exit", "vote_since_ms": 2000}
    assert "--accept-loss" in obstacle(PROMISE, PairReport(is_alone=True), **vote)
    assert "--accept-loss" in obstacle(PROMISE, incarnation="C", **vote)


def test_a_fence_begins_only_if_it_can_finish_within_the_promise() -> None:
    assert obstacle(PROMISE, two_node="fence", now_ms=9000) == ""
    assert obstacle(PROMISE, two_node="fence", now_ms=11_000) != ""
    assert obstacle(PROMISE, two_node="fence", now_ms=11_000, peer_fence=PeerFence(1, "off")) == ""


def test_an_expired_promise_needs_the_loss_accepted_unless_any_loss_is_allowed() -> None:
    vote = {"vote_source": "operator", "vote_since_ms": 50_000}
    assert "--accept-loss" in obstacle(PROMISE, **vote)
    assert "--accept-loss" in obstacle(PROMISE, names="b", **vote)
    assert "--accept-loss" in obstacle(PROMISE, names="b", lag_max=None, **vote)
    assert obstacle(PROMISE, lag_max=None).endswith("run `quorumdog form --without a` here")
    assert obstacle(PROMISE, lag_max=None, **vote) == ""
    assert obstacle(PROMISE, lag_max=None, vote_source="fence", vote_since_ms=50_000) != ""


def test_one_asynchronous_role_does_not_put_the_commits_of_the_others_at_risk() -> None:
    vote = {"vote_source": "operator", "vote_since_ms": 50_000}
    assert "--accept-loss" in obstacle(PROMISE, names="b", waits=False, lag_max=None, **vote)


@pytest.mark.parametrize(("node", "lag_max"), [("a", 1000), ("b", 1000), ("b", None)])
def test_an_isolated_node_is_not_told_to_take_over(node: str, lag_max: int | None) -> None:
    assert "form --without" in obstacle(PROMISE, node=node, lag_max=lag_max)
    text = obstacle(PROMISE, node=node, lag_max=lag_max, isolated=True)
    assert "quorumdog" not in text
    assert "this node's network" in text


@pytest.mark.parametrize("source", ["operator", "peer_exit", "grant"])
def test_a_former_primary_needs_its_peers_confirmation_from_after_it_got_the_vote(
    source: str,
) -> None:
    report = PairReport(echo=Token("B", 5000))
    assert obstacle(report, node="a", vote_source=source, vote_since_ms=5000) == ""
    why = obstacle(report, node="a", vote_source=source, vote_since_ms=5001)
    assert "b may have been promoted" in why


def test_the_pair_report_travels_in_the_payload_and_an_invalid_one_is_ignored() -> None:
    assert payload.read(payload.write(KeeperPayload(RECORD, pair=PROMISE)), "a").pair == PROMISE
    assert pair_report_of([["A", 1], ["B", "1"], 0, 0, 0, False]) is None
