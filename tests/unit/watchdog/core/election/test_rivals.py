"""A leader whose clocks stood still cannot continue, and its successor wins the clients back."""

from dataclasses import replace

from tests.unit.watchdog.core.rig import alarms, all_of, leader, standby
from tests.unit.watchdog.core.support import (
    BEACON_MS,
    beacon,
    hello,
    inc_of,
    release,
    sent,
    settings,
)
from watchdog.child import packets
from watchdog.core import events as ev
from watchdog.core.messages import Beacon, Nack, Vote
from watchdog.status.reasons import Reason, ReasonCode


def test_a_higher_term_starts_a_reelection_only_after_a_renewal():
    rig = leader()
    rig.unanswered.add(Beacon)
    rig.advance(BEACON_MS)
    rig.hear("c", Nack(20, leading=False, reason="term"))
    assert sent(rig.advance(BEACON_MS), Vote) == []
    rig.unanswered.clear()
    rig.advance(BEACON_MS)
    assert rig.parts.leadership.term == 21


def test_a_restarted_voter_is_asked_to_reelect_only_after_a_renewal():
    rig = leader()
    rig.unanswered |= {Beacon, Vote}
    rig.hear("b", Nack(20, leading=False, reason="term"))
    rig.hear("c", replace(hello("c"), inc=inc_of("c", 1)), life=1)
    assert {peer for peer, _ in sent(rig.advance(BEACON_MS), Vote)} == {"b"}
    rig.unanswered.remove(Beacon)
    assert {peer for peer, _ in sent(rig.advance(2 * BEACON_MS), Vote)} == {"b", "c"}


def test_a_former_successor_rejects_an_older_epoch_in_any_term():
    rig = leader()
    rig.parts.resign(Reason.of(ReasonCode.DRAINED), rig.now)
    rig.step(ev.Ticked())
    effects = rig.hear("b", replace(beacon("b", term=20), epoch=7))
    assert sent(effects, Nack) == [("b", Nack(8, leading=True, reason="superseded"))]


def test_the_term_that_a_rival_of_version_0_5_invents_is_not_remembered():
    rig = standby()
    rig.hear("b", Nack(40, leading=True, reason="SPLIT_BRAIN"))
    assert rig.parts.candidacy.next_term() == 8


def test_any_late_release_of_a_holder_causes_one_announcement():
    rig = leader()
    late = replace(release("b"), was_on=True, reason_code="lease_lost")
    assert [len(all_of(rig.hear("b", late), packets.Reannounce)) for _ in range(2)] == [1, 0]
    assert alarms(rig) == {}


def test_the_vips_are_announced_when_another_machine_stops_answering():
    rig = leader(replace(settings(), has_vip=True))
    rig.step(ev.OwnAddressesChanged((b"myself",)))
    rig.parts.vip_conflicts.record([b"paused" + bytes(16)], rig.now.boot_ns)
    assert len(all_of(rig.advance(7000), packets.Reannounce)) == 1
