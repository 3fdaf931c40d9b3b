"""The PostgreSQL primary and the services are killed at teardown, and only then (G12, G14)."""

import pytest

from tests.unit.watchdog.guardian.rig import VIP_ONLY, Rig, names, only, policy, sent
from watchdog.child.packets import Escalated, Off, OffFailed
from watchdog.guardian.rules import actions as act
from watchdog.guardian.rules.claim import ClaimPhase

OLD, NEW = "server 70", "server 71"
POLICY = policy(**VIP_ONLY, has_server=True)


def on() -> Rig:
    """Return a node that holds the VIPs and has a primary."""
    rig = Rig(POLICY).start()
    rig.feed(act.ServerRegistered(OLD))
    return rig.on()


def test_the_server_is_killed_immediately_and_off_waits_for_its_exit() -> None:
    """The kernel needs time to free its memory. No RELEASE may leave before."""
    rig = on()
    rig.silent = {act.KillServer}
    got = rig.deescalate()
    assert names(got) == ["RemoveVips", "KillServer"]
    assert sent(got) == []
    got = rig.feed(act.ServerKilled(OLD))
    assert sent(got) == [Off(2)]
    assert only(act.SaveLedger, got)[0].ledger == act.LedgerRecord(5, dirty=False)


@pytest.mark.parametrize("has_vips", [True, False])
def test_the_port_is_gated_from_the_first_lease_until_the_primary_has_exited(has_vips) -> None:
    rig = Rig(policy(**VIP_ONLY | {"has_vips": has_vips}, has_server=True, has_gate=True)).start()
    rig.feed(act.ServerRegistered(OLD))
    assert not rig.deadline.is_port_gated
    rig.open()
    rig.silent = {act.ArmGate, act.KillServer}
    (arm,) = only(act.ArmGate, rig.escalate())
    assert rig.deadline.is_port_gated
    rig.feed(act.GateArmed(arm.no, arm.round, True, ""))
    assert "CloseGate" in names(rig.deescalate())
    assert rig.deadline.is_port_gated
    rig.feed(act.ServerKilled(OLD))
    assert not rig.deadline.is_port_gated


def test_the_port_of_a_released_server_is_not_gated() -> None:
    rig = on()
    rig.feed(act.ServerRegistered(""))
    assert not rig.deadline.is_port_gated


def test_every_cause_of_teardown_kills_the_server() -> None:
    for event in (act.TimerFired(), act.NodeExited(-9), act.StopRequested()):
        rig = on()
        if isinstance(event, act.TimerFired):
            rig.pass_to(rig.ms + 900)
        got = rig.feed(event)
        ended = isinstance(event, act.StopRequested)  # the node process resigns first
        assert [a.server for a in only(act.KillServer, got)] == [OLD] * (not ended)


def test_a_server_that_survives_is_killed_again_and_no_release_follows() -> None:
    """A process in uninterruptible sleep dies only when it wakes up."""
    rig = on()
    rig.silent = {act.KillServer}
    rig.deescalate()
    got = rig.wait(1800)
    assert len(only(act.KillServer, got)) >= 20
    assert sent(got) == [OffFailed(2, "database server: it does not exit")]
    assert rig.deadline.phase is ClaimPhase.OFF_FAILED


def test_a_primary_is_spared_on_a_node_without_the_lease() -> None:
    """At the first start it is adopted as it is."""
    rig = Rig(POLICY)
    rig.feed(act.ServerRegistered(OLD))
    rig.start()
    rig.open()
    rig.silent = {act.SaveLedger}
    rig.escalate()
    rig.deescalate()
    got = rig.feed(act.LedgerSaved(True, ""))
    assert only(act.KillServer, rig.seen) == []
    assert only(act.SaveLedger, got)[0].ledger.server == "", "a later guardian spares it, too"


def test_a_claim_without_a_registered_primary_is_refused() -> None:
    """Nothing could kill the server when the lease expires."""
    rig = Rig(POLICY).start()
    rig.open()
    got = rig.escalate()
    assert sent(got) == [Off(1)]
    assert only(act.WriteLog, got)[0].text == "no PostgreSQL server is registered with the guardian"


def test_the_server_is_stored_before_the_vips_are_added_and_after_its_restart() -> None:
    """If the guardian is killed, the next one must kill the server."""
    rig = on()
    assert only(act.SaveLedger, rig.seen)[-1].ledger.server == OLD
    got = rig.feed(act.ServerRegistered(NEW))
    assert only(act.SaveLedger, got)[0].ledger.server == NEW
    assert [a.server for a in only(act.KillServer, rig.deescalate())] == [NEW]


def test_a_failure_to_store_a_restarted_server_causes_no_teardown() -> None:
    """The sentinel knows the server too."""
    rig = on()
    rig.silent = {act.SaveLedger}
    rig.feed(act.ServerRegistered(NEW))
    got = rig.feed(act.LedgerSaved(False, "EIO"))
    assert only(act.RaiseAlarm, got) == [act.RaiseAlarm("ledger_failed", "EIO")]
    assert rig.deadline.phase is ClaimPhase.ON
    rig.silent = set()
    assert sent(rig.deescalate()) == [Off(2)]


def test_a_server_that_came_back_as_a_standby_is_spared() -> None:
    """It was shut down cleanly, or its service manager has restarted it."""
    rig = on()
    rig.feed(act.ServerRegistered(""))
    assert only(act.KillServer, rig.deescalate()) == []
    assert sent(rig.seen)[-1] == Off(2)


def test_a_primary_that_starts_during_teardown_is_killed_too() -> None:
    """A service manager may start it again as soon as it was killed."""
    rig = on()
    rig.silent = {act.KillServer}
    rig.deescalate()
    got = rig.feed(act.ServerRegistered(NEW), act.ServerKilled(OLD))
    assert [a.server for a in only(act.KillServer, got)] == [NEW]
    assert sent(got) == []
    assert sent(rig.feed(act.ServerKilled(NEW))) == [Off(2)]


def test_the_server_of_a_dead_guardian_is_killed_at_start_up() -> None:
    """G8. Before this node may vote for another one."""
    rig = Rig(POLICY, act.LedgerRecord(5, False, OLD))
    rig.silent = {act.KillServer}
    got = rig.feed(act.GuardianStarted())
    assert only(act.KillServer, got) == [act.KillServer(OLD)]
    assert rig.deadline.phase is ClaimPhase.GOING_OFF
    rig.feed(act.ServerKilled(OLD))
    assert rig.deadline.phase is ClaimPhase.OFF
    assert only(act.SaveLedger, rig.seen)[-1].ledger == act.LedgerRecord(5, False)


def _permitted() -> Rig:
    """A node with services that has the lease of epoch 5, and no VIP yet."""
    rig = Rig(policy(**VIP_ONLY, has_services=True))
    rig.start()
    rig.open()
    got = rig.escalate()
    assert [permit.epoch for permit in only(act.PermitServices, got)] == [5]
    assert "AddVips" not in names(got)
    return rig


def test_with_services_the_vips_wait_for_the_runner_of_this_epoch() -> None:
    """A new runner asks again, which changes nothing (G14)."""
    rig = _permitted()
    assert names(rig.feed(act.ServicesReady(4))) == []
    assert "AddVips" in names(rig.feed(act.ServicesReady(5)))
    assert names(rig.feed(act.ServicesReady(5))) == []


def test_services_are_killed_with_the_lease_even_before_the_vips_are_up() -> None:
    """Teardown is not confirmed while a stop is pending."""
    rig = _permitted()
    rig.silent = {act.KillServices}
    assert sent(rig.wait(1800)) == [OffFailed(1, "services: not all have stopped")]
    assert "AddVips" not in names(rig.feed(act.ServicesReady(5)))


def promoting():
    """A node whose keeper has announced a promotion, and whose claim was accepted."""
    rig = Rig(POLICY).start()
    rig.feed(act.ServerRegistered(OLD))
    rig.feed(act.PromotionAnnounced(5))
    assert not rig.deadline.is_server_bound(5)
    rig.open()
    rig.escalate()
    return rig


def test_the_vips_wait_for_an_announced_promotion():
    """Clients must not reach a standby, or a primary that no quorum has confirmed (G15)."""
    rig = promoting()
    assert rig.deadline.is_server_bound(5)
    assert not rig.deadline.is_server_bound(6)
    rig.feed(act.VipsAllowed(4))
    assert only(act.AddVips, rig.seen) == []
    assert only(act.AddVips, rig.feed(act.VipsAllowed(5)))


def test_a_server_that_is_being_promoted_is_killed_with_the_lease():
    """Neither the keeper nor the node process is needed for that."""
    rig = promoting()
    assert only(act.KillServer, rig.wait(1000)) == [act.KillServer(OLD)]
    assert not rig.deadline.is_server_bound(5)


def test_a_restarted_server_is_bound_only_when_its_identity_is_durable():
    """The next guardian must find it, too."""
    rig = on()
    rig.silent = {act.SaveLedger}
    rig.feed(act.ServerRegistered(NEW))
    assert not rig.deadline.is_server_bound(5)
    rig.feed(act.LedgerSaved(True, ""))
    assert rig.deadline.is_server_bound(5)


BOTH = policy(**VIP_ONLY, has_server=True, has_services=True)


def with_both():
    """Return a node with PostgreSQL and services that has the lease of epoch 5, and no VIP yet."""
    rig = Rig(BOTH).start()
    rig.feed(act.ServerRegistered(OLD))
    rig.open()
    got = rig.escalate()
    assert only(act.PermitServices, got) == [act.PermitServices(5)]
    assert sent(got) == [Escalated(1)]
    assert only(act.SaveLedger, got)[-1].ledger == act.LedgerRecord(5, False, OLD, True)
    return rig


def test_services_do_not_stand_in_for_a_registered_server():
    rig = Rig(BOTH).start()
    rig.open()
    got = rig.escalate()
    assert sent(got) == [Off(1)]
    assert only(act.PermitServices, got) == []


def test_without_a_promotion_only_the_runner_releases_the_vips():
    rig = with_both()
    assert names(rig.feed(act.VipsAllowed(5))) == []
    assert "AddVips" in names(rig.feed(act.ServicesReady(5)))


@pytest.mark.parametrize("order", [1, -1])
def test_the_vips_wait_for_both_the_promotion_and_the_runner(order):
    first, last = [act.VipsAllowed(5), act.ServicesReady(5)][::order]
    rig = with_both()
    rig.feed(act.PromotionAnnounced(5))
    assert rig.deadline.is_server_bound(5)
    assert names(rig.feed(first, first)) == []
    assert "AddVips" in names(rig.feed(last))


@pytest.mark.parametrize("order", [1, -1])
def test_server_and_services_are_killed_together_and_off_waits_for_both(order):
    first, last = [act.ServerKilled(OLD), act.ServicesKilled()][::order]
    rig = with_both()
    rig.silent = {act.KillServer, act.KillServices}
    assert names(rig.deescalate()) == ["RemoveVips", "KillServer", "KillServices"]
    assert sent(rig.feed(first)) == []
    got = rig.feed(last)
    assert sent(got) == [Off(2)]
    assert only(act.SaveLedger, got)[-1].ledger == act.LedgerRecord(5, False)


def test_a_server_that_restarts_while_the_vips_wait_for_the_runner_is_stored():
    rig = with_both()
    rig.silent = {act.SaveLedger}
    assert only(act.SaveLedger, rig.feed(act.ServerRegistered(NEW)))[0].ledger.server == NEW
    assert not rig.deadline.is_server_bound(5)
    rig.feed(act.LedgerSaved(False, "disk full"))
    assert not rig.deadline.is_server_bound(5)
    rig.feed(act.ServerRegistered(NEW), act.LedgerSaved(True, ""))
    assert rig.deadline.is_server_bound(5)


def test_the_next_guardian_kills_both_even_if_they_are_no_longer_configured():
    rig = Rig(policy(**VIP_ONLY), act.LedgerRecord(5, False, OLD, True))
    assert {"KillServer", "KillServices"} <= set(names(rig.feed(act.GuardianStarted())))
