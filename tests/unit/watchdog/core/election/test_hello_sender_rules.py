"""What the status message tells the peers, and which peers get it."""

import pytest

from tests.unit.watchdog.core.parts import ns
from tests.unit.watchdog.core.rig import Rig, standby
from tests.unit.watchdog.core.support import (
    READY,
    fit_parts,
    inc_of,
    ready,
    sent,
    settings,
)
from watchdog.conditions.alarms import AlarmName
from watchdog.conditions.codes import Code
from watchdog.core.election.hello_sender import (
    own_facts,
    own_findings,
    record_fact,
    record_self_test,
)
from watchdog.core.events import (
    FactReported,
    SelfTested,
    VipLinksChanged,
)
from watchdog.core.messages import (
    Hello,
)
from watchdog.core.readiness.members import _ineligibility
from watchdog.status.reasons import Reason, ReasonCode, ReasonForm


def status_of(rig):
    return rig.node._hello_sender.hello(rig.now)


def test_the_status_announces_the_features_of_this_version():
    said = status_of(Rig())
    assert all([said.unwatched, said.history, said.sets_checks, said.tickles, said.rotates])
    assert not any([said.two_node_stored, said.restarting, said.membership, said.can_succeed])


@pytest.mark.parametrize("fact", ["is_connected", "is_off"])
def test_a_standby_without_an_idle_guardian_offers_neither_to_lead_nor_to_succeed(fact):
    rig = standby()
    rig.parts.eligibility.is_waiting = True
    setattr(rig.parts.guardian, fact, False)
    said = status_of(rig)
    assert (said.eligible, said.can_succeed) == (False, False)


def test_a_node_that_has_resigned_or_is_called_dead_stands_down():
    resigned, dead = Rig(), Rig()
    resigned.parts.eligibility.stand_down(resigned.now)
    dead.parts.roster.called_dead["a"] = ["b", "c"]
    assert all(status_of(rig).standing_down for rig in (resigned, dead))


def test_the_status_goes_to_linked_peers_that_got_no_recent_heartbeat():
    rig = Rig()
    parts, sender = rig.parts, rig.node._hello_sender
    parts.roster.link_closed("c", inc_of("c"))
    sender.renew()
    parts.roster.peers["b"].sent_ns = ns(-100)
    for ms, peers in ((0, ["b"]), (149, []), (150, ["b"])):
        sender.tick(ready(ms))
        assert [peer for peer, _ in sent(parts.out.drain(), Hello)] == peers
    sender.renew()
    sender.tick(ready(151))
    assert (len(sent(parts.out.drain(), Hello)), sender.next_ns) == (1, ns(351))


def test_a_lost_vip_interface_is_a_finding_at_once_and_only_once():
    parts = fit_parts()
    record_self_test(parts, SelfTested(()))
    parts.eligibility.vip_links.changed(VipLinksChanged(1, is_missing=False, why="down"), READY)
    for alarm in ("", "still down"):
        parts.out.set_alarm(AlarmName.VIP_LINK_DOWN, alarm)
        assert own_findings(parts, READY) == ((Code.VIP_LINK_DOWN, "down"),)


@pytest.mark.parametrize(
    ("text", "short"),
    [
        ("x" * 256, "x" * 256),
        ("x" * 257, "x" * 252 + " ..."),
        ("a b " + "x" * 256, "a b ..."),
        ("a; b " + "x" * 256, "a"),
    ],
    ids=["fits", "one word", "words", "clauses"],
)
def test_a_long_finding_is_cut_at_the_best_boundary(text, short):
    parts = fit_parts()
    record_fact(parts, FactReported("topic", b"1"))
    parts.self_test = ((Code.VIP_LINK_DOWN, text),)
    assert own_findings(parts, READY) == ((Code.VIP_LINK_DOWN, short),)


@pytest.mark.parametrize(
    ("wait_ns", "code", "found"),
    [
        (1, ReasonCode.POSTGRESQL, [Code.NOT_FOLLOWING]),
        (0, ReasonCode.POSTGRESQL, []),
        (1, ReasonCode.VETOED, []),
    ],
)
def test_only_a_standby_that_should_be_promotable_reports_that_it_does_not_follow(
    wait_ns, code, found
):
    parts = fit_parts(given=settings(ready_wait_ns=wait_ns))
    parts.self_test, parts.eligibility.elsewhere = (), Reason(code, "stopped")
    assert [code for code, _ in own_findings(parts, READY)] == found


def test_the_reason_in_a_standbys_finding_keeps_its_form():
    parts = fit_parts()
    why = Reason(ReasonCode.ELSEWHERE, "not here: PostgreSQL: it is off", ReasonForm.ELSEWHERE)
    parts.self_test, parts.facts, parts.eligibility.is_waiting = (), (("role", b"{}"),), True
    parts.eligibility.elsewhere = parts.eligibility.elsewhere_prepared = why
    row = {"findings": own_findings(parts, READY), "facts": dict(own_facts(parts, READY))}
    assert _ineligibility(row).clause == "PostgreSQL: it is off"
    assert _ineligibility(row | {"facts": {}}).clause == "its PostgreSQL server is off"


@pytest.mark.parametrize(("is_waiting", "is_elsewhere"), [(True, False), (False, True)])
def test_the_form_of_a_reason_is_not_sent_without_its_finding(is_waiting, is_elsewhere):
    parts = fit_parts()
    parts.self_test, parts.facts = (), (("role", b"{}"),)
    parts.eligibility.start_penalty(READY)
    parts.eligibility.is_waiting = is_waiting
    parts.eligibility.elsewhere = Reason.of(ReasonCode.ELSEWHERE) if is_elsewhere else None
    assert (own_findings(parts, READY), own_facts(parts, READY)) == ((), parts.facts)


@pytest.mark.parametrize(
    ("changes", "unreachable"),
    [
        ({"start_wait_ns": 1}, ("c",)),
        ({"has_replicated_data": True}, ("c",)),
        ({"has_replicated_data": True, "has_fence": True}, ()),
        ({"has_replicated_data": True, "has_services": False}, ()),
        ({}, ()),
    ],
    ids=["start wait", "replicated", "fence", "no services", "old recording"],
)
def test_a_node_with_unfenced_services_reports_lost_peers_before_its_first_self_test(
    changes, unreachable
):
    rig = Rig(settings(**{"has_services": True, **changes}))
    rig.cut.add("c")
    rig.advance(100)
    said = status_of(rig)
    assert (said.findings, said.unreachable) == (None, unreachable)
