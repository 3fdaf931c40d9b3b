"""Each condition and deadline of a takeover by a fence device or an operator."""

import pytest

from tests.unit.watchdog.core.parts import follow, hear, lead, ns, taken
from tests.unit.watchdog.core.support import (
    OTHER_DIGEST,
    READY,
    ready,
    settings,
)
from tests.unit.watchdog.core.two_node.pair import pair_parts
from watchdog.child.packets import (
    ProbeVip,
)
from watchdog.conditions.alarms import AlarmName
from watchdog.core.effects import CommandReply
from watchdog.core.events import (
    PeerFenceReported,
)
from watchdog.core.two_node.deciding_vote import VoteSource
from watchdog.core.two_node.takeover import FenceTakeover, OperatorTakeover
from watchdog.timing.instant import MS, SECOND


class Fencing:
    """Node a has followed b. Its wait for b begins at 2000 ms, and lasts 5 s."""

    def __init__(self, *, has_followed=True, **changes):
        self.parts = pair_parts("fence", **changes)
        self.rule = FenceTakeover(self.parts, READY)
        if has_followed:
            follow(self.parts)
        assert self.actions(0, 2000) == ["", ""]

    def actions(self, *times_ms):
        found = []
        for ms in times_ms:
            self.parts.voter.expire(ready(ms))
            self.rule.tick(ready(ms))
            found.append(self.rule.request.action)
        return found

    def asks_at(self, ms, action="off"):
        return self.actions(ms - 1, ms) == ["", action]

    def report(self, ms, outcome, *, age=0, busy_ms=0):
        no = self.rule.request.no - age
        self.rule.reported(PeerFenceReported(no, outcome, "", ns(busy_ms) // MS), ready(ms))
        self.actions(ms)

    def is_busy(self, ms):
        self.actions(ms)
        return self.parts.eligibility.is_fencing_peer


def powering_off():
    fencing = Fencing()
    assert fencing.asks_at(7000)
    return fencing


def finish_probe(parts, holder=""):
    (probe,) = taken(parts, ProbeVip)
    parts.probe.finished(probe.rid, answered=bool(holder), detail=holder)


def test_a_node_that_has_not_followed_its_peer_only_queries_the_device():
    fencing = Fencing(has_followed=False)
    assert fencing.asks_at(7000, "status")
    assert not fencing.is_busy(7000)
    assert fencing.rule.waiting.text.endswith("until the fence device reports it as off")
    fencing.report(7000, "on")
    assert fencing.rule.waiting.text.endswith("reports b as on")


@pytest.mark.parametrize("cause", ["campaigned", "had the vote"])
def test_the_right_to_fence_ends_when_this_node_may_have_led(cause):
    fencing = Fencing()
    if cause == "campaigned":
        follow(fencing.parts, 2000, "a")
    else:
        fencing.parts.take_over(VoteSource.PEER_EXIT, ready(2000))
    fencing.actions(2000)
    fencing.parts.deciding_vote.give_up("stepped down")
    assert fencing.actions(4000, 8999, 9000) == ["", "", "status"]


def test_a_freeze_withdraws_the_power_off_and_the_right_to_repeat_it():
    fencing = powering_off()
    fencing.parts.deciding_vote.expire(ready(13_000), has_uplink=True)
    fencing.rule.expire(ready(13_000))
    assert fencing.actions(13_000, 17_999, 18_000) == ["", "", "status"]


@pytest.mark.parametrize(("ms", "due_ms"), [(2999, 7000), (3000, 8000)])
def test_a_stall_of_a_second_restarts_the_wait(ms, due_ms):
    fencing = Fencing()
    for step_ms in (2000, ms):
        fencing.rule.expire(ready(step_ms))
        fencing.actions(step_ms)
    assert fencing.asks_at(due_ms)


def test_a_stall_while_the_agent_runs_does_not_delay_the_retry():
    fencing = powering_off()
    fencing.rule.expire(ready(9000))
    fencing.report(9000, "on")
    assert fencing.asks_at(10_000)


@pytest.mark.parametrize(("sender", "due_ms"), [("b", 8000), ("c", 7000)])
def test_only_a_message_of_the_peer_restarts_the_wait(sender, due_ms):
    fencing = Fencing()
    fencing.rule.peer_heard(sender)
    fencing.actions(3000)
    assert fencing.asks_at(due_ms)


@pytest.mark.parametrize(("is_linked", "action"), [(True, ""), (False, "off")])
def test_a_connected_peer_with_other_members_is_alive(is_linked, action):
    fencing = Fencing()
    hear(fencing.parts, digest=OTHER_DIGEST)
    fencing.parts.roster.peers["b"].is_linked = is_linked
    assert fencing.actions(7000) == [action]
    assert bool(OperatorTakeover(fencing.parts).take_over_from(1, ["b"], ready(7000))) is is_linked


def test_a_link_change_withdraws_the_power_off_for_a_minute():
    fencing = powering_off()
    fencing.rule.uplink_changed(ready(7000))
    assert not fencing.rule.request.action
    assert fencing.rule.next_ns(ready(7000)) == ns(67_000)
    fencing.actions(66_999, 67_000)
    assert fencing.asks_at(72_000)


@pytest.mark.parametrize("action", ["off", "status"])
def test_a_link_change_delays_neither_a_query_nor_a_node_that_has_heard_its_peer_since(action):
    fencing = Fencing(has_followed=action == "off")
    fencing.rule.uplink_changed(ready(3000))
    if action == "off":
        fencing.rule.peer_heard("b")
    fencing.actions(3000)
    assert fencing.asks_at(8000, action)


@pytest.mark.parametrize(
    "fault",
    [
        "eligibility.has_uplink",
        "eligibility.is_healthy",
        "guardian.is_connected",
        "guardian.is_off",
    ],
)
def test_a_fault_of_this_node_withdraws_the_power_off(fault):
    fencing = powering_off()
    part, fact = fault.split(".")
    setattr(getattr(fencing.parts, part), fact, False)
    assert fencing.actions(7001) == [""]


def test_a_peer_that_cannot_stop_is_fenced_after_ten_seconds_despite_its_messages():
    fencing = Fencing()
    for ms, action in ((3000, ""), (11_999, ""), (12_000, "off")):
        hear(fencing.parts, ms, alarms=(AlarmName.OFF_FAILED,))
        assert fencing.actions(ms) == [action]
        assert action or fencing.rule.waiting.text.endswith("unless it stops its workloads")
        fencing.rule.peer_heard("b")


def test_a_failed_stop_counts_only_for_a_follower_that_still_hears_the_peer():
    follower, other = Fencing(), Fencing(has_followed=False)
    for fencing in (follower, other):
        hear(fencing.parts, 3000, alarms=(AlarmName.OFF_FAILED,))
        fencing.actions(3000)
    assert follower.asks_at(7000)
    assert not other.rule.waiting.text


def test_the_pause_between_attempts_doubles_up_to_thirty_seconds():
    fencing, ms = powering_off(), 7000
    for pause_s in (1, 2, 4, 8, 16, 30, 30):
        fencing.report(ms, "on")
        assert fencing.rule.waiting.text == "the fence device reports b as on"
        ms += 1000 * pause_s
        assert fencing.asks_at(ms)
    assert fencing.rule.waiting.text == "powering b off again (the fence device reports b as on)"
    fencing.rule.peer_heard("b")
    fencing.actions(ms, ms + 5000)
    assert fencing.rule.waiting.text == "powering b off"


def test_a_connection_without_a_message_after_a_link_change_keeps_the_failure_in_the_status():
    fencing = powering_off()
    fencing.report(7000, "on")
    fencing.rule.uplink_changed(ready(7000))
    fencing.rule.peer_heard("b")
    fencing.actions(7000)
    assert fencing.rule.waiting.text == "the fence device reports b as on"


def test_request_numbers_follow_the_clock_and_never_repeat():
    fencing = powering_off()
    for is_off in (False, True):
        fencing.parts.guardian.is_off = is_off
        fencing.actions(7000)
    assert fencing.rule.request.no == ns(7001) // MS


@pytest.mark.parametrize(("outcome", "age"), [("off", 1), ("", 0)])
def test_neither_an_old_answer_nor_a_progress_report_ends_the_request(outcome, age):
    fencing = powering_off()
    fencing.report(7000, outcome, age=age)
    assert (fencing.rule.request.action, fencing.parts.deciding_vote.is_held) == ("off", False)


@pytest.mark.parametrize(("outcome", "is_busy"), [("cancelled", True), ("off", False)])
def test_a_withdrawn_power_off_keeps_this_node_ineligible_while_it_may_act(outcome, is_busy):
    fencing = powering_off()
    fencing.report(7000, "", busy_ms=9000)
    fencing.report(7000, "on", age=1)
    fencing.rule.peer_heard("b")
    fencing.report(7000, outcome)
    assert (fencing.is_busy(8999), fencing.is_busy(9000)) == (is_busy, False)
    assert not fencing.parts.deciding_vote.is_held


def test_a_node_cannot_lead_until_the_runner_has_answered_a_withdrawn_power_off():
    """The agent may already be running, and would power off the peer whose vote it relies on."""
    fencing = powering_off()
    fencing.rule.peer_heard("b")
    hear(fencing.parts, 8000)
    assert fencing.is_busy(8000)
    fencing.report(8000, "cancelled")
    assert not fencing.is_busy(8000)


def test_the_vips_are_probed_in_the_last_second_of_the_wait():
    fencing = Fencing(has_vip=True)
    wakes = [fencing.rule.next_ns(ready(ms)) for ms in (2000, 5900, 6900)]
    assert wakes == [ns(2250), ns(6000), ns(7000)]
    fencing.actions(5999)
    assert not taken(fencing.parts, ProbeVip)
    fencing.actions(6000)
    finish_probe(fencing.parts)
    assert fencing.asks_at(7000)


@pytest.mark.parametrize(("delay_s", "probe_ms"), [(5, 11_000), (0, 8000)])
def test_an_answer_for_a_vip_restarts_the_wait(delay_s, probe_ms):
    fencing = Fencing(has_vip=True, fence_delay_ns=delay_s * SECOND)
    fencing.parts.out.drain()
    fencing.actions(6000)
    finish_probe(fencing.parts, "02:00")
    assert fencing.actions(7000, probe_ms - 1) == ["", ""]
    assert fencing.rule.waiting.vip_answers
    assert not taken(fencing.parts, ProbeVip)
    fencing.actions(probe_ms)
    finish_probe(fencing.parts)
    assert fencing.asks_at(probe_ms + 1000)


def commanded(**changes):
    parts = pair_parts("manual", has_vip=True, **changes)
    parts.deciding_vote.returned_ns = ns(1000)  # a freeze before the command does not matter
    rule = OperatorTakeover(parts)
    assert rule.take_over_from(1, ["b"], ready(1000)) == ""
    return parts, rule


def test_an_operator_waits_until_a_frozen_peer_has_lost_its_vote_and_its_lease():
    parts, rule = commanded(takeover=True)
    assert [rule.next_ns(ready(ms)) for ms in (7249, 7250)] == [ns(7250), None]
    rule.tick(ready(7249))
    assert not parts.out.drain()
    rule.tick(ready(7250))
    assert parts.deciding_vote.source is VoteSource.OPERATOR


@pytest.mark.parametrize("holder", ["", "02:00"])
def test_an_operator_also_waits_for_the_probe_of_the_vips(holder):
    parts, rule = commanded()
    rule.tick(ready(8000))
    assert not parts.deciding_vote.is_held
    finish_probe(parts, holder)
    rule.tick(ready(9000))
    assert [reply.ok for reply in taken(parts, CommandReply)] == [not holder]


def test_the_return_of_the_peer_refuses_the_command_without_a_probe():
    parts, rule = commanded()
    hear(parts, 2000)
    rule.tick(ready(2000))
    assert parts.out.drain() == (
        CommandReply(1, ok=False, text="b can be reached, and so is not down"),
    )


@pytest.mark.parametrize(
    ("mode", "alarm", "is_refused"),
    [("gateway", "silent", True), ("gateway", "", False), ("manual", "silent", False)],
)
def test_an_operator_is_refused_while_a_required_gateway_is_silent(mode, alarm, is_refused):
    parts = pair_parts(mode)
    parts.out.set_alarm(AlarmName.GATEWAY_SILENT, alarm)
    assert bool(OperatorTakeover(parts).take_over_from(1, ["b"], ready(1000))) is is_refused


def test_a_peer_that_has_stepped_down_and_still_answers_is_not_fenced():
    fencing = Fencing()
    hear(fencing.parts, 20_000)
    assert (fencing.actions(20_000), fencing.rule.waiting.text) == ([""], "")


@pytest.mark.parametrize(("has_followed", "action"), [(True, "off"), (False, "")])
def test_with_replicated_data_only_a_follower_takes_over(has_followed, action):
    assert Fencing(has_followed=has_followed, has_replicated_data=True).asks_at(7000, action)


@pytest.mark.parametrize("role", ["follower", "leader", "holder of the vote"])
def test_no_takeover_is_pending_while_a_node_may_lead(role):
    fencing = Fencing()
    match role:
        case "follower":
            follow(fencing.parts, 6000)
        case "leader":
            lead(fencing.parts, 2000)
        case "holder of the vote":
            fencing.parts.take_over(VoteSource.PEER_EXIT, ready(2000))
    assert (fencing.actions(7000), fencing.rule.waiting.text) == ([""], "")


def test_a_node_that_is_no_longer_one_of_a_pair_takes_nothing_over():
    fencing = powering_off()
    fencing.parts.roster.use(settings().first_list()[0])
    assert fencing.actions(7001) == [""]


def test_a_heartbeat_that_was_queued_during_a_freeze_gives_no_right_to_fence():
    fencing = Fencing()
    fencing.parts.deciding_vote.expire(ready(8000), has_uplink=True)
    follow(fencing.parts, 8000)
    assert fencing.actions(8000, 10_000, 15_000) == ["", "", "status"]
