"""What a node does with each packet of its guardian."""

import pytest

from tests.unit.watchdog.core.rig import Rig, alarms, all_of, leader, log_events, standby, state
from tests.unit.watchdog.core.support import (
    BEACON_MS,
    SOFT_MS,
    TIMING,
    beacon,
    release,
    sent,
    settings,
)
from watchdog.child import packets
from watchdog.conditions.alarms import AlarmName
from watchdog.core import effects as fx
from watchdog.core import events as ev
from watchdog.core.effects import BLOCKED, REPAIRED_NS, SELF_CLEARING_NS
from watchdog.core.handlers.guardian import SELF_CHECK_GAP_NS
from watchdog.core.messages import Beacon, Hello, PreVote, Release, Transfer
from watchdog.status.reasons import ReasonCode
from watchdog.timing.instant import MS


def until_elected(rig: Rig) -> None:
    """Let time pass until the node has won."""
    for _ in range(300):
        if rig.parts.leadership is not None:
            return
        rig.advance(10)
    raise AssertionError(rig.node.status())


def test_the_exit_release_is_sealed_once_when_the_guardian_connects() -> None:
    """Once per incarnation, before the node leaves LOADING."""
    rig = Rig()
    rig.step(packets.Welcome(0, off_clean=True))
    assert len(all_of(rig.log, fx.SealExitRelease)) == 1


def test_the_term_is_never_below_the_guardians_last_epoch() -> None:
    """The vote of that term is spent."""
    rig = standby()
    rig.step(packets.Welcome(40, off_clean=True))
    assert (rig.parts.store.term, rig.parts.store.voted_for) == (40, BLOCKED)
    rig.step(packets.Welcome(30, off_clean=True))
    assert rig.parts.store.term == 40


def test_a_node_without_state_adopts_the_guardians_epoch_when_it_recovers() -> None:
    """Before that its own term has no meaning."""
    rig = Rig(amnesiac=True)
    rig.step(packets.Welcome(40, off_clean=True))
    assert rig.parts.store.term == 0


def test_a_guardian_that_is_not_clean_keeps_the_node_loading() -> None:
    """Something may still be on."""
    rig = Rig(off_clean=False)
    rig.advance(3000)
    assert state(rig) == "LOADING"
    rig.step(packets.Off(0))
    assert state(rig) != "LOADING"


def test_a_lost_guardian_ends_the_process_without_a_release() -> None:
    """It is unknown whether anything is still on."""
    rig = leader()
    start = len(rig.log)
    rig.step(ev.GuardianLost())
    assert all_of(rig.log[start:], fx.Exit) == [fx.Exit(1, "the guardian is gone")]
    assert sent(rig.log[start:], Release) == []
    assert state(rig) == "LOADING"
    assert "GUARDIAN_LOST" in alarms(rig)
    rig.step(ev.GuardianLost())
    assert len(all_of(rig.log[start:], fx.Exit)) == 1


def test_a_candidate_that_loses_its_guardian_releases_its_tenure() -> None:
    """This tenure was never on."""
    rig = Rig()
    rig.mute.add(packets.OpenRound)
    rig.advance(2000)
    start = len(rig.log)
    rig.step(ev.GuardianLost())
    assert [r.was_on for _, r in sent(rig.log[start:], Release)] == [False, False]


def test_a_failed_escalation_hook_causes_resignation_and_a_penalty() -> None:
    """The hook may succeed on another node."""
    rig = leader()
    (escalate,) = all_of(rig.log, packets.Escalate)
    rig.step(packets.HookEnded(escalate.n, ok=False, detail="exit code 3"))
    assert rig.parts.leadership is None
    assert rig.node.status()["unfit_code"] is ReasonCode.ESCALATION_FAILED
    assert alarms(rig)["HOOK_FAILED"].endswith(": exit code 3")
    assert sent(rig.log, Release)


def test_a_successful_hook_is_logged() -> None:
    """Rounds continue while it runs. Without a hook nothing is logged."""
    rig = leader()
    (escalate,) = all_of(rig.log, packets.Escalate)
    rig.step(packets.HookEnded(escalate.n, ok=True, detail=""))
    rig.step(packets.HookEnded(escalate.n, ok=True, detail="exit 0"))
    assert rig.node.status()["phase"] == "escalated"
    assert [n.name for n in all_of(rig.log, fx.LogEvent)].count("hook_ended") == 1


def test_a_coordinator_is_ready_when_its_hook_has_succeeded() -> None:
    """Then the services that the hook starts are there. Every node reports this."""
    rig = leader()
    rig.advance(4000)
    (escalate,) = all_of(rig.log, packets.Escalate)
    status, hello = rig.node.status(), sent(rig.log, Hello)[-1][1]
    assert (status["coordinator_ready"], hello.hook_runs) == (False, True)
    assert status["hook_runs_ms"] >= 4000
    effects = rig.step(packets.HookEnded(escalate.n, ok=True, detail=""))
    status, hello = rig.node.status(), sent(effects, Hello)[-1][1]
    assert (status["coordinator_ready"], hello.hook_runs) == (True, False)
    assert status["hook_runs_ms"] is None


def test_a_hook_that_succeeds_ends_the_alarm_of_the_one_before() -> None:
    """The cause of that alarm is gone."""
    rig = leader()
    rig.parts.out.alarm("HOOK_FAILED", "the escalation hook failed: exit code 3")
    (escalate,) = all_of(rig.log, packets.Escalate)
    rig.step(packets.HookEnded(escalate.n, ok=True, detail=""))
    assert "HOOK_FAILED" not in alarms(rig)


def test_the_hook_of_an_older_escalation_changes_nothing() -> None:
    """It belongs to a tenure that has ended."""
    rig = leader()
    rig.step(packets.HookEnded(0, ok=False, detail="killed"))
    assert rig.node.status()["phase"] == "escalated"
    rig.mute.add(packets.Deescalate)
    rig.step(ev.LifecheckReported("a", ev.Verdict.DEAD, "x"))
    (escalate,) = all_of(rig.log, packets.Escalate)
    rig.step(packets.HookEnded(escalate.n, ok=False, detail="killed"))
    assert "HOOK_FAILED" not in alarms(rig)


def test_an_escalated_that_was_sent_before_the_deescalate_is_ignored() -> None:
    """The OFF that follows counts."""
    rig = Rig()
    rig.mute.update({packets.Escalate, packets.Deescalate})
    until_elected(rig)
    (escalate,) = all_of(rig.log, packets.Escalate)
    rig.step(ev.LifecheckReported("a", ev.Verdict.DEAD, "x"))
    rig.step(packets.Escalated(escalate.n))
    assert rig.node.status()["phase"] == "resigning"
    (off,) = all_of(rig.log, packets.Deescalate)
    rig.step(packets.Off(off.n))
    assert rig.parts.leadership is None


def test_an_off_failure_of_an_older_command_changes_nothing() -> None:
    rig = leader()
    rig.step(packets.OffFailed(0, "old"))
    assert rig.node.status()["phase"] == "escalated"


def test_an_off_failure_without_a_tenure_is_an_alarm() -> None:
    """The guardian keeps trying."""
    rig = standby()
    rig.step(packets.OffFailed(0, "a hook resists"))
    assert alarms(rig)["OFF_FAILED"].endswith(": a hook resists")


def test_a_repeated_hook_that_failed_is_forgotten_when_the_node_is_off() -> None:
    """The next escalation runs the whole hook, on this node or another."""
    rig = leader()
    rig.step(packets.Warned("hook_not_repeated", "exit code 1"))
    assert set(alarms(rig)) == {"HOOK_NOT_REPEATED"}
    rig.step(ev.LifecheckReported("a", ev.Verdict.DEAD, "x"))
    (off,) = all_of(rig.log, packets.Deescalate)
    rig.step(packets.Off(off.n))
    assert alarms(rig) == {}


def test_a_leader_that_has_not_escalated_ignores_an_off_packet() -> None:
    """It was off before."""
    rig = Rig()
    rig.unanswered.add(Beacon)
    until_elected(rig)
    rig.step(packets.Off(0))
    assert rig.node.status()["phase"] == "elected"


# --- the VIP probe


def after_a_silent_death(*, answered: bool) -> Rig:
    """This node followed b, which fell silent. `answered`: another machine answers for the VIP."""
    rig = Rig(settings(has_vip=True))
    rig.vip_answered = answered
    rig.unanswered.add(PreVote)
    rig.advance(2000)
    rig.hear("b", beacon("b"))
    rig.unanswered.clear()
    rig.cut.add("b")
    rig.mute.add(packets.ProbeVip)
    rig.advance(TIMING.promise_ns / MS + 1)
    return rig


def probe_answers(rig: Rig, *, answered: bool) -> None:
    """The newest probe ends."""
    rid = all_of(rig.log, packets.ProbeVip)[-1].rid
    rig.step(packets.ProbeFinished(rid, answered, "02:00"))


def test_a_probe_without_an_answer_lets_the_escalation_go_on() -> None:
    """The probe started when the promise ended."""
    rig = after_a_silent_death(answered=False)
    until_elected(rig)
    rig.advance(20)
    assert rig.node.status()["phase"] == "elected"
    probe_answers(rig, answered=False)
    assert all_of(rig.log, packets.Escalate)


def test_a_vip_probe_that_is_answered_three_times_causes_resignation() -> None:
    """The first probe, and two long ones after it."""
    rig = after_a_silent_death(answered=True)
    until_elected(rig)
    for _ in range(3):
        assert rig.parts.leadership is not None
        probe_answers(rig, answered=True)
    assert rig.parts.leadership is None
    assert rig.node.status()["unfit_code"] is ReasonCode.ESCALATION_FAILED
    assert [
        dict(n.fields)["reason"] for n in all_of(rig.log, fx.LogEvent) if n.name == "resigns"
    ] == ["vip_conflict"]
    assert not rig.parts.probe.allows_escalation(rig.now)


def test_a_late_probe_of_a_node_that_does_not_lead_raises_no_alarm() -> None:
    """The answer is from the rightful holder."""
    rig = after_a_silent_death(answered=True)
    probe_answers(rig, answered=True)
    assert "VIP_CONFLICT" not in alarms(rig)


def test_a_conflict_after_the_vip_is_up_stands_until_it_is_over() -> None:
    """It is only an alarm."""
    rig = Rig(settings(has_vip=True))
    until_elected(rig)
    rig.mute.add(packets.ProbeVip)
    rig.advance(100)
    assert rig.node.status()["phase"] == "escalated"
    rid = rig.parts.probe._rid
    if rig.parts.probe._running is None:
        rig.parts.probe.follow_up(rig.now)
        rid = rig.parts.probe._rid
    rig.step(packets.ProbeFinished(rid, answered=True, detail="02:00"))
    assert "VIP_CONFLICT" in alarms(rig)
    rig.advance(5000)
    assert rig.node.status()["phase"] == "escalated"
    probe_answers(rig, answered=False)
    assert "VIP_CONFLICT" not in alarms(rig)


def test_the_release_of_a_holder_that_was_on_needs_no_probe() -> None:
    """The release of a candidate that was never on changes nothing."""
    for was_on in (False, True):
        rig = Rig(settings(has_vip=True))
        rig.unanswered.add(PreVote)
        rig.mute.add(packets.ProbeVip)
        rig.advance(2000)
        rig.hear("b", beacon("b"))
        gone = release("b")
        rig.hear("b", type(gone)(gone.tenure, gone.term, None, gone=False, was_on=was_on))
        assert rig.parts.probe.allows_escalation(rig.now) is was_on


@pytest.mark.slow
def test_a_guardian_alarm_reaches_peers_and_lasts_as_long_as_its_cause() -> None:
    """A repaired problem is cleared after seconds, one with no observable end after ten minutes."""
    for name, stands_ms in (
        ("vip_was_gone", REPAIRED_NS / MS),
        ("new_alarm", SELF_CLEARING_NS / MS),
    ):
        rig = standby()
        rig.step(packets.Warned(name, "the reason"))
        assert rig.parts.out.alarms == {name.upper(): "the reason"}
        assert all_of(rig.log, fx.Alarm) == [], "the guardian has logged it"
        assert name.upper() in sent(rig.log, Hello)[-1][1].alarms
        rig.advance(stands_ms - 1000)
        assert rig.parts.out.alarms
        rig.advance(2000)
        assert rig.parts.out.alarms == {}
        assert log_events(rig, "alarm_over") == [{"alarm": name.upper()}]
        ((past, ago_ms, times),) = rig.node.status()["past_alarms"]
        assert (past["name"], past["text"], times) == (name.upper(), "the reason", 1)
        assert ago_ms == stands_ms + 1000


def test_a_vip_claim_alarm_lasts_while_the_other_host_answers() -> None:
    """The guardian contradicts the claim. Only a probe can show whether the machine has gone."""
    rig = leader(settings(has_vip=True))
    rig.vip_answered = True
    rig.step(packets.Warned("vip_claimed", "02:00"))
    rig.advance(60_000)
    assert set(alarms(rig)) == {"VIP_CLAIMED", "VIP_CONFLICT"}
    rig.vip_answered = False
    rig.advance(5000)
    assert alarms(rig) == {}


def test_a_node_that_does_not_lead_ignores_a_claim_of_the_vip() -> None:
    """It was on its way when the node resigned."""
    rig = standby(settings(has_vip=True))
    rig.step(packets.Warned("vip_claimed", "02:00"))
    assert alarms(rig) == {}


def test_a_coordinator_without_every_vip_gives_way_to_a_node_that_can_hold_all() -> None:
    """Until then the guardian holds the other VIPs. If no node is better off, nothing moves."""
    rig = leader()
    rig.said_by = {name: {"vetoed": True} for name in "bc"}
    rig.step(packets.Warned("vip_left_out", "IPv6 is switched off"))
    rig.advance(60_000)
    assert alarms(rig) == {"VIP_LEFT_OUT": "IPv6 is switched off"}
    assert sent(rig.log, Transfer) == []
    rig.step(packets.Warned("vip_left_out", ""))
    assert alarms(rig) == {}
    rig.step(packets.Warned("vip_left_out", "IPv6 is switched off"))
    rig.said_by = {}
    assert sent(rig.advance(10_000), Transfer)


# --- would an escalation succeed?


def test_a_standby_whose_escalation_would_fail_lets_others_lead() -> None:
    """The fault (a hook, the ledger, a VIP) is found before the failover."""
    rig = standby()
    rig.ready_reason = "hook /etc/up.sh is not executable"
    rig.advance(SELF_CHECK_GAP_NS / MS + BEACON_MS)
    assert alarms(rig) == {"NOT_READY": rig.ready_reason}
    assert rig.node.status()["unfit"] == rig.ready_reason
    rig.said_by = {name: {"vetoed": True} for name in "bc"}
    rig.advance(2 * BEACON_MS)
    assert rig.node.status()["unfit"] == "", "no other is better off: it may try"
    rig.ready_reason = ""
    rig.advance(SELF_CHECK_GAP_NS / MS + BEACON_MS)
    assert alarms(rig) == {}


def test_a_standby_whose_guardian_is_stopped_is_ineligible_until_it_answers() -> None:
    """It could never go on, and would campaign again and again."""
    rig = standby()
    rig.mute.add(packets.CheckReady)
    rig.advance(SELF_CHECK_GAP_NS / MS + SOFT_MS + BEACON_MS)
    assert rig.node.status()["unfit_code"] is ReasonCode.GUARDIAN_SILENT
    rig.advance(SELF_CHECK_GAP_NS / MS)
    assert set(alarms(rig)) == {AlarmName.GUARDIAN_SILENT}
    rig.step(packets.ReadyChecked(0, ok=True, reason=""))
    assert rig.node.status()["unfit"] == ""
    assert alarms(rig) == {}


def test_a_failed_escalation_is_over_when_the_next_one_would_succeed() -> None:
    """For example a full disk that has space again, or an interface that is back."""
    rig = standby()
    for name in ("ledger_failed", "vip_failed"):
        rig.step(packets.Warned(name, "no"))
    rig.mute.add(packets.CheckReady)
    rig.advance(700_000)
    assert set(alarms(rig)) >= {"LEDGER_FAILED", "VIP_FAILED"}
    rig.mute.clear()
    rig.advance(SELF_CHECK_GAP_NS / MS + BEACON_MS)
    assert alarms(rig) == {}


def test_a_hook_that_succeeds_ends_the_alarm_of_the_last_one() -> None:
    """The hook was repaired, or what it needs is back."""
    rig = leader()
    rig.parts.out.alarm("HOOK_FAILED", "exit code 3")
    rig.step(packets.HookEnded(all_of(rig.log, packets.Escalate)[-1].n, ok=True, detail=""))
    assert alarms(rig) == {}


def test_a_failed_self_check_without_a_reason_is_ignored() -> None:
    """The guardian was going on or off when it was asked."""
    rig = standby()
    rig.ready_reason = "no hook"
    rig.advance(SELF_CHECK_GAP_NS / MS + BEACON_MS)
    rig.step(packets.ReadyChecked(0, ok=False, reason=""))
    assert alarms(rig) == {"NOT_READY": "no hook"}


def test_a_second_claim_waits_for_the_probe_that_runs() -> None:
    """Five claims in a second need only one probe."""
    rig = leader(settings(has_vip=True))
    rig.mute.add(packets.ProbeVip)
    for _ in range(3):
        rig.step(packets.Warned("vip_claimed", "02:00"))
    assert len(all_of(rig.log[-10:], packets.ProbeVip)) <= 1


def test_a_refused_renewal_does_not_end_the_tenure_and_the_next_one_is_requested() -> None:
    """The guardian reports separately if it has released the VIPs."""
    rig = leader()
    refused = all_of(rig.log, packets.Extend)[-1]
    assert rig.step(packets.ExtendRefused(refused.n)) == []
    (renewal,) = all_of(rig.advance(BEACON_MS), packets.Extend)
    assert (renewal.no, renewal.round) == (refused.no, refused.round + 1)
