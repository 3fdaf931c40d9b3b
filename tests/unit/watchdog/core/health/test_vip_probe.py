"""Whether another machine answers for the VIP, and what follows.

Which machines that answer for a VIP are certainly no member of the cluster.
"""

from typing import Any, Final

import pytest

from tests.unit.watchdog.core.support import (
    READY,
    TIMING,
    fit_parts,
    hello,
    members,
    ready,
    settings,
)
from watchdog.child.packets import ProbeVip
from watchdog.conditions.alarms import AlarmName
from watchdog.core.components import NodeComponents
from watchdog.core.effects import LogEvent
from watchdog.core.health.vip_probe import (
    CLAIMS_MAX,
    KEPT_NS,
    LONG_PROBE_NS,
    RECHECK_INTERVAL_NS,
    VipConflicts,
)
from watchdog.timing.instant import MS

VIP: Final = bytes(10) + b"\xff\xff" + bytes((10, 0, 0, 100))


def claim(number: int) -> bytes:
    """The claim of the VIP by the machine with this hardware address."""
    return bytes((2, 0, 0, 0, 0, number)) + VIP


PRINTER, CAMERA = claim(99), claim(98)
OWN: Final = (claim(1)[:6], claim(11)[:6])


def known(**said: tuple[bytes, ...]) -> tuple[NodeComponents, VipConflicts]:
    """Node a, after coordinator b has listed the printer, and c has said whether it disowns it."""
    parts = fit_parts()
    claimants = parts.vip_conflicts
    claimants.own_addresses_changed(OWN)
    claimants.hello_received("b", hello("b", leader="b", claimants=(PRINTER,)), READY)
    claimants.hello_received("c", hello("c", leader="b", foreign=(PRINTER,), **said), READY)
    return parts, claimants


def now_ns(ms: float = 0) -> int:
    """BOOTTIME so long after READY."""
    return ready(ms).boot_ns


def test_a_claim_by_a_known_non_member_may_be_overridden() -> None:
    """The last coordinator held the VIP although this machine answered."""
    _, claimants = known()
    assert claimants.may_override([PRINTER], now_ns())
    assert claimants.foreign == (PRINTER,)


@pytest.mark.parametrize(
    "claims", [[], [CAMERA], [PRINTER, CAMERA], [PRINTER, claim(1)], [PRINTER[:6] + bytes(16)]]
)
def test_an_unknown_host_that_answers_for_a_vip_may_be_the_old_holder(claims: list[bytes]) -> None:
    """None known, a new one, one more, this machine itself, or another VIP."""
    _, claimants = known()
    assert not claimants.may_override(claims, now_ns())


def test_a_mac_address_is_suspect_until_every_member_denies_owning_it() -> None:
    """That member is silent, has an earlier version, or has the address on some interface."""
    _, claimants = known()
    claimants.hello_received("c", hello("c", leader="b"), READY)
    assert claimants.suspects([PRINTER], now_ns()) == ["02:00:00:00:00:63"]


def test_without_its_own_addresses_a_node_reports_and_accepts_no_claims() -> None:
    """On such a machine the kernel does not list them."""
    claimants = fit_parts().vip_conflicts
    claimants.hello_received("b", hello("b", leader="b", claimants=(PRINTER,)), READY)
    claimants.hello_received("c", hello("c", leader="b", foreign=(PRINTER,)), READY)
    assert claimants.foreign == ()
    assert not claimants.may_override([PRINTER], now_ns())
    assert claimants.record([PRINTER], now_ns())
    assert claimants.others == ()


def test_a_node_never_disowns_or_reports_its_own_address() -> None:
    """It may be on any interface, such as the port of a bond, and may be new."""
    _, claimants = known()
    claimants.own_addresses_changed((*OWN, PRINTER[:6]))
    assert claimants.foreign == ()
    assert not claimants.record([PRINTER, claim(11)], now_ns())
    assert claimants.others == ()


def test_the_list_of_a_coordinator_is_valid_until_it_changes_it_while_leading() -> None:
    """Either the machine has gone, or the coordinator has, which changes nothing."""
    _, claimants = known()
    claimants.hello_received("b", hello("b", leader=None), READY)
    assert claimants.may_override([PRINTER], now_ns())
    claimants.hello_received("b", hello("b", leader="b"), READY)
    assert not claimants.may_override([PRINTER], now_ns())


def test_the_list_of_a_coordinator_is_valid_for_ten_minutes() -> None:
    """An older list proves nothing."""
    _, claimants = known()
    assert claimants.may_override([PRINTER], now_ns(KEPT_NS / MS))
    assert not claimants.may_override([PRINTER], now_ns(KEPT_NS / MS + 1))


def test_a_coordinator_reports_which_machines_answer_beside_it() -> None:
    """If all others disown these machines, it may also override them itself after a loss."""
    _, claimants = known()
    assert claimants.record([CAMERA, claim(1), PRINTER], now_ns())
    assert claimants.others == (CAMERA, PRINTER)
    assert not claimants.may_override([CAMERA], now_ns())
    for peer in "bc":
        claimants.hello_received(peer, hello(peer, leader="a", foreign=(CAMERA,)), READY)
    assert claimants.may_override([CAMERA], now_ns())
    assert not claimants.record([], now_ns())
    assert claimants.others == ()
    assert not claimants.may_override([CAMERA], now_ns())


def test_the_list_of_claimants_is_cut_to_what_a_hello_can_hold() -> None:
    """Machines that are cut off the list are unknown to the other nodes."""
    _, claimants = known()
    claimants.record([claim(number) for number in range(100, 200)], now_ns())
    assert len(claimants.others) == CLAIMS_MAX


STRANGER = bytes(range(22))
PROBE_MS = TIMING.probe_ns // MS


def parts_with_vip(**changes: Any) -> NodeComponents:
    """Node a with a VIP, before any probe."""
    return fit_parts(given=settings(has_vip=True, **changes))


def probes(parts: NodeComponents) -> list[ProbeVip]:
    """The probes since the last call."""
    return [e for e in parts.out.drain() if isinstance(e, ProbeVip)]


def test_without_a_vip_nothing_is_probed() -> None:
    parts = fit_parts()
    parts.probe.holder_fell_silent(READY)
    assert parts.probe.allows_escalation(READY)
    parts.probe.follow_up(READY)
    assert probes(parts) == []


def test_a_silent_death_starts_the_probe_immediately_and_it_holds_the_escalation() -> None:
    """It runs beside the election, so it costs no time."""
    parts = parts_with_vip()
    parts.probe.holder_fell_silent(READY)
    assert [probe.duration_ms for probe in probes(parts)] == [PROBE_MS]
    assert not parts.probe.allows_escalation(ready(1))
    assert probes(parts) == []
    assert parts.probe.finished(1, answered=False, detail="")
    assert parts.probe.allows_escalation(ready(2))


def test_a_witness_probes_nothing() -> None:
    parts = parts_with_vip(members=members("abc", a={"witness": True}))
    parts.probe.holder_fell_silent(READY)
    assert probes(parts) == []


def test_escalation_needs_no_probe_after_a_confirmed_release() -> None:
    """The holder has confirmed that it is off."""
    parts = parts_with_vip()
    parts.probe.holder_released()
    assert parts.probe.allows_escalation(READY)
    assert probes(parts) == []


def test_a_new_process_probes_before_its_first_escalation() -> None:
    """It does not know whether there was a holder before."""
    parts = parts_with_vip()
    assert not parts.probe.allows_escalation(READY)
    assert len(probes(parts)) == 1


def test_a_vip_that_answers_three_probes_is_a_conflict() -> None:
    """With on_conflict = wait: two probes of 1 s, then the node resigns."""
    parts = parts_with_vip()
    parts.probe.holder_fell_silent(READY)
    durations = [p.duration_ms for p in probes(parts)]
    for rid in (1, 2, 3):
        assert not parts.probe.is_lost()
        assert parts.probe.finished(rid, answered=True, detail="02:00")
        assert parts.probe.is_answered()
        if rid < 3:
            assert not parts.probe.allows_escalation(ready(rid))
            durations += [p.duration_ms for p in probes(parts)]
    assert durations == [PROBE_MS, LONG_PROBE_NS // MS, LONG_PROBE_NS // MS]
    assert parts.probe.is_lost()
    assert AlarmName.VIP_CONFLICT in parts.out.alarms


def test_a_conflict_is_cleared_when_the_other_host_stops_answering() -> None:
    """The old holder has gone off late."""
    parts = parts_with_vip()
    parts.probe.holder_fell_silent(READY)
    parts.probe.finished(1, answered=True, detail="02:00")
    parts.probe.allows_escalation(READY)
    parts.probe.finished(2, answered=False, detail="")
    assert parts.probe.allows_escalation(READY)
    assert not parts.probe.is_answered()
    assert AlarmName.VIP_CONFLICT not in parts.out.alarms


def test_takeover_escalates_with_an_alarm() -> None:
    """With on_conflict = takeover."""
    parts = parts_with_vip(takeover=True)
    parts.probe.holder_fell_silent(READY)
    assert not parts.probe.allows_escalation(READY)
    for rid in (1, 2, 3, 4):
        parts.probe.finished(rid, answered=True, detail="02:00")
    assert parts.probe.allows_escalation(READY)
    assert not parts.probe.is_lost()
    assert AlarmName.VIP_CONFLICT in parts.out.alarms


def test_the_probe_after_the_vip_is_up_only_alarms() -> None:
    parts = parts_with_vip()
    parts.probe.holder_released()
    parts.probe.follow_up(READY)
    assert len(probes(parts)) == 1
    assert not parts.probe.finished(1, answered=True, detail="02:00")
    assert AlarmName.VIP_CONFLICT in parts.out.alarms
    assert not parts.probe.is_answered()
    assert not parts.probe.is_lost()


def test_a_stale_result_is_ignored() -> None:
    """Only answers after the end of the promise count."""
    parts = parts_with_vip()
    parts.probe.allows_escalation(READY)
    parts.probe.holder_fell_silent(READY)
    assert not parts.probe.finished(1, answered=False, detail="")
    assert not parts.probe.allows_escalation(ready(1))
    assert parts.probe.finished(2, answered=False, detail="")


def test_a_probe_that_is_never_answered_is_asked_again() -> None:
    """A guardian that lost the request must not stop the election forever."""
    parts = parts_with_vip()
    parts.probe.holder_fell_silent(READY)
    probes(parts)
    wait_ms = 2 * PROBE_MS + LONG_PROBE_NS / MS
    assert not parts.probe.allows_escalation(ready(wait_ms - 1))
    assert probes(parts) == []
    assert not parts.probe.allows_escalation(ready(wait_ms))
    assert len(probes(parts)) == 1


def test_a_node_that_does_not_lead_raises_no_alarm_about_the_holder() -> None:
    """A process that was stopped while its promise ended probes too."""
    parts = parts_with_vip()
    parts.probe.holder_fell_silent(READY)
    assert parts.probe.finished(1, answered=True, detail="02:00", leads=False)
    assert AlarmName.VIP_CONFLICT not in parts.out.alarms


def test_only_the_leader_has_the_alarm_about_a_conflict() -> None:
    """A node that resigned because of it and follows another one drops the alarm."""
    parts = parts_with_vip()
    parts.probe.holder_fell_silent(READY)
    parts.probe.finished(1, answered=True, detail="02:00")
    assert AlarmName.VIP_CONFLICT in parts.out.alarms
    parts.probe.another_node_leads()
    assert AlarmName.VIP_CONFLICT not in parts.out.alarms


def test_a_leader_with_a_conflict_probes_again_until_it_is_resolved() -> None:
    """Otherwise the alarm would stay forever."""
    parts = parts_with_vip()
    parts.probe.holder_released()
    parts.probe.recheck(READY)
    assert probes(parts) == [], "nothing to look at without an alarm"
    parts.probe.follow_up(READY)
    assert not parts.probe.finished(1, answered=True, detail="02:00")
    assert len(probes(parts)) == 1
    late = ready(2 * (RECHECK_INTERVAL_NS + LONG_PROBE_NS) / MS)
    parts.probe.recheck(late)
    parts.probe.recheck(late)
    assert len(probes(parts)) == 1
    assert not parts.probe.finished(2, answered=False, detail="")
    assert AlarmName.VIP_CONFLICT not in parts.out.alarms


# --- a machine outside of the cluster


def besieged(claims: tuple[bytes, ...]) -> NodeComponents:
    """After the death of b, which held the VIP against STRANGER, these machines answer."""
    parts = parts_with_vip()
    parts.vip_conflicts.own_addresses_changed(())
    parts.vip_conflicts.hello_received("b", hello("b", leader="b", claimants=(STRANGER,)), READY)
    parts.vip_conflicts.hello_received("c", hello("c", leader="b", foreign=(STRANGER,)), READY)
    parts.probe.holder_fell_silent(READY)
    parts.probe.answered_by(1, claims)
    parts.probe.finished(1, answered=True, detail="02:00")
    return parts


def test_a_host_that_answered_under_the_last_holder_does_not_block_escalation() -> None:
    """It did no harm a second ago."""
    parts = besieged((STRANGER,))
    assert parts.probe.allows_escalation(READY)
    assert not parts.probe.is_lost()
    assert AlarmName.VIP_CONFLICT in parts.out.alarms
    assert "vip_contested" in [e.name for e in parts.out.drain() if isinstance(e, LogEvent)]


def test_a_new_machine_stops_the_escalation_and_the_alarm_names_it() -> None:
    """It may be the old holder."""
    parts = besieged((STRANGER, bytes(22)))
    assert not parts.probe.allows_escalation(READY)
    assert parts.out.alarms[AlarmName.VIP_CONFLICT].endswith(
        "remove the VIP from 00:00:00:00:00:00"
    )


def test_each_probe_reports_again_which_machines_answer() -> None:
    """A guardian of an earlier version does not list the machines: then none is known."""
    parts = besieged((STRANGER,))
    parts.probe.holder_fell_silent(READY)
    parts.probe.answered_by(1, (STRANGER,))
    parts.probe.finished(2, answered=True, detail="02:00")
    assert not parts.probe.allows_escalation(READY)


def test_a_leader_checks_whether_another_host_has_the_vip() -> None:
    """A machine with a wrong static address is silent until it is asked."""
    parts = parts_with_vip()
    parts.vip_conflicts.own_addresses_changed((bytes(6),))
    parts.probe.follow_up(READY)
    probes(parts)
    parts.probe.finished(1, answered=False, detail="")
    for seconds, claims, is_conflict in ((10, (bytes(22),), False), (20, (STRANGER,), True)):
        parts.probe.recheck(ready(1000 * seconds))
        assert len(probes(parts)) == 1
        parts.probe.answered_by(parts.probe._rid, claims)
        parts.probe.finished(parts.probe._rid, answered=True, detail="02:00")
        assert (AlarmName.VIP_CONFLICT in parts.out.alarms) is is_conflict, (
            "an own interface is no conflict"
        )
    assert parts.vip_conflicts.others == (STRANGER,)
