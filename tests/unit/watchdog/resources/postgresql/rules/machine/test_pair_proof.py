"""The evidence that a node of a pair needs in order to lead without its peer."""

import pytest

from tests.unit.watchdog.resources.postgresql.rules.machine.situations import (
    EPOCH,
    PRIMARY,
    RECORD,
    cases,
    leader,
    pair,
    standby,
    vary,
)
from tests.unit.watchdog.resources.postgresql.rules.test_claim import (
    A_CLAIMS,
    A_WRITES,
    make_keeper,
    payload_of,
    settle,
)
from watchdog.child.resource_api import ElectionView, PeerFence, PeerView
from watchdog.resources.postgresql.rules import payload
from watchdog.resources.postgresql.rules.machine import (
    events,
    pair_proof,
)
from watchdog.resources.postgresql.rules.machine.pair_proof import PairProof, PeerRecord
from watchdog.resources.postgresql.rules.machine.view import (
    KeeperConfig,
    KeeperInputs,
    TakeoverTimes,
)
from watchdog.resources.postgresql.rules.payload import (
    NO_RECORD,
    KeeperPayload,
    PairReport,
    Token,
    pair_report_of,
)
from watchdog.resources.postgresql.rules.server import (
    KeeperRecord,
)
from watchdog.resources.postgresql.rules.synchronous import (
    CommitPolicy,
)

PROMISE_MS = 20_000
OLD_PRIMARY = PRIMARY._replace(system=A_WRITES.system, timeline=A_WRITES.timeline)
NO_VOTE = ElectionView(need=2, weight=1, two_node="manual", pair_peer="b")
VOTE = NO_VOTE._replace(need=1, vote_source="operator", vote_since_ms=500)
LEADING = VOTE._replace(epoch=9, coordinator="a")


def with_peer(view: ElectionView, payload: str) -> ElectionView:
    return view._replace(need=2, others=(PeerView("b", 1, payload),))


def test_an_old_primary_gets_no_vip_alone_until_the_operator_accepts_the_loss() -> None:
    keeper = make_keeper(OLD_PRIMARY, record=A_WRITES, facts=LEADING)
    report = settle(keeper)
    assert "b may have been promoted" in report.ineligible.text
    assert report.ready_epoch == 0
    assert keeper.take_over(is_accepted=False)[0]
    assert settle(keeper).ineligible
    assert keeper.take_over(is_accepted=True)[0]
    assert settle(keeper).ready_epoch == 9
    keeper.on_election_view(NO_VOTE)
    assert "`quorumdog form --without b` and" in settle(keeper).ineligible.text


def test_an_old_primary_claims_nothing_before_the_keeper_of_its_peer_has_reported() -> None:
    keeper = make_keeper(OLD_PRIMARY, record=A_WRITES, facts=with_peer(LEADING, ""))
    assert keeper.to_save() is None or keeper.to_save().record == A_WRITES


@pytest.mark.parametrize("payload", [payload_of(A_WRITES), NO_RECORD])
def test_a_primary_that_has_met_its_peer_is_eligible_while_it_keeps_the_vote(payload: str) -> None:
    keeper = make_keeper(OLD_PRIMARY, record=A_WRITES, facts=with_peer(VOTE, payload))
    keeper.on_election_view(VOTE)
    assert settle(keeper).ineligible is None
    keeper.on_election_view(VOTE._replace(vote_since_ms=9000))
    assert settle(keeper).ineligible


def test_a_new_keeper_of_a_lone_primary_keeps_the_vip() -> None:
    assert settle(make_keeper(OLD_PRIMARY, record=A_CLAIMS, facts=LEADING)).ready_epoch == 9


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
    facts = ElectionView(two_node="manual", pair_peer=peer, incarnation="B")._replace(**cluster)
    stored = KeeperRecord(RECORD, policy=CommitPolicy(names, waits))
    config = KeeperConfig(node, lag_max=lag_max, times=TakeoverTimes(1000, 5000, 10_000))
    view = KeeperInputs(config, stored=stored, cluster=facts, now_ms=now_ms)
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


@pytest.mark.parametrize(("mode", "needed_ms"), [("manual", 6000), ("fence", 23_000)])
def test_the_standby_asks_for_a_promise_that_outlasts_its_takeover(mode, needed_ms):
    state = standby(two_node=mode, times=TakeoverTimes(1000, 2000, 10_000))
    assert pair_proof.needed_promise_ms(state.view) == needed_ms


def test_without_a_fence_a_promise_must_last_until_the_next_poll():
    assert obstacle(PROMISE, now_ms=19_999) == ""
    assert obstacle(PROMISE, now_ms=20_000) != ""


@cases("later", no_promise=PROMISE._replace(promise_ms=0), no_echo=PROMISE._replace(echo=Token()))
def test_a_promise_survives_a_restart_of_the_primarys_keeper(later):
    assert obstacle(PROMISE, later, now_ms=2000) == ""


def test_a_standby_that_never_had_a_promise_needs_the_loss_accepted():
    assert obstacle(lag_max=None, vote_source="operator").endswith(
        "run `quorumdog takeover --accept-loss` here"
    )


def test_a_promise_says_nothing_about_a_later_primary():
    view = standby(two_node="manual", incarnation="B", now_ms=2000).view
    proof = PairProof((RECORD, PROMISE))
    assert proof.blocker(view, RECORD) is None
    assert proof.blocker(view, RECORD._replace(timeline=3)) is not None


def test_in_a_grown_cluster_a_standby_waits_only_for_a_primary_that_ran_alone():
    alone = standby(a={"pair": PairReport(is_alone=True)})
    assert "may have accepted writes without" in PairProof().blocker(alone.view, RECORD).text
    assert PairProof().blocker(vary(alone, a={"pair": {"is_alone": False}}).view, RECORD) is None
    assert PairProof().blocker(standby().view, RECORD) is None


FORMER = leader(
    cluster=VOTE._replace(incarnation="A"), c=None, b={"pair": PairReport(echo=Token("A", 500))}
)


def test_a_peer_can_be_asked_only_while_its_keeper_reports():
    assert pair_proof.can_ask_peer(FORMER.view)
    assert not pair_proof.can_ask_peer(vary(FORMER, b="").view)


@cases(
    ("state", "may_lead"),
    the_peer_confirms_its_record=(FORMER, True),
    it_has_led_with_this_vote=(vary(FORMER, b=None, epoch=5), True),
    an_echo_from_before_a_reboot=(vary(FORMER, incarnation="C"), False),
    the_peer_knows_a_later_primary=(vary(FORMER, b={"record": {"epoch": 6}}), False),
    the_peer_sends_no_pair_report=(vary(FORMER, b={"pair": None}), False),
    no_deciding_vote=(vary(FORMER, vote_source="", vote_since_ms=0), False),
)
def test_a_former_primary_must_know_that_its_peer_was_not_promoted(state, may_lead):
    assert (PairProof().after(state.view).blocker(state.view, RECORD) is None) == may_lead


@cases(
    "state",
    the_report_predates_a_freeze=vary(FORMER, was_away=True),
    the_peers_keeper_is_silent=vary(FORMER, b=""),
    it_has_no_record=vary(FORMER, b="", record=None),
    the_peer_has_used_the_same_epoch=vary(FORMER, b="", epoch=5, record={"node": "b"}),
)
def test_a_running_primary_waits_for_a_reachable_peer_if(state):
    view = state.view
    known = PeerRecord.UNKNOWN.after(events.ClusterChanged(view.cluster), view, view)
    assert known.blocker(view).text.endswith("its keeper has not reported yet")


def test_without_the_deciding_vote_a_peer_may_be_promoted_as_soon_as_it_is_out_of_sight():
    view = vary(FORMER, cluster=NO_VOTE, b=None).view
    assert PeerRecord.KNOWN.after(events.ClusterChanged(NO_VOTE), view, view).blocker(view)


def test_a_primary_of_a_larger_cluster_waits_for_no_single_peer():
    assert PeerRecord.UNKNOWN.blocker(leader().view) is None


def test_a_comparison_without_the_deciding_vote_verifies_nothing():
    view = vary(FORMER, vote_source="", vote_since_ms=0).view
    assert PairProof().after(view).verified_vote_ms is None


@cases(("served_epoch", "must_wait"), it_has_served=(EPOCH, False), it_has_not=(0, True))
def test_a_new_keeper_need_not_ask_its_peer_if_the_primary_has_served_with_this_vote(
    served_epoch, must_wait
):
    state = pair(leader(epoch=0, b=None), vote_source="operator", vote_since_ms=500)
    view = vary(state, served_epoch=served_epoch).view
    assert (PairProof().after(view).blocker(view, RECORD) is not None) == must_wait
