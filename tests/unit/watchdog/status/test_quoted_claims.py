"""An alarm about another machine's answer for a VIP has both addresses as fields."""

from ipaddress import ip_address

import pytest

from tests.unit.watchdog.core.handlers.test_guardian import Rig, settings, until_elected
from tests.unit.watchdog.core.readiness.test_one_verdict import agreed, configured
from tests.unit.watchdog.core.rig import all_of
from tests.unit.watchdog.core.test_failover import THREE
from tests.unit.watchdog.core.two_node.pair import Pair
from tests.unit.watchdog.guardian import rig as guardian
from watchdog.child.packets import (
    QUOTED_CLAIM,
    ProbeFinished,
    ProbeVip,
    VipAnswered,
    VipClaims,
    Warned,
)
from watchdog.conditions import catalog, guardian_alarms
from watchdog.conditions.occurrence import TEXT_ONLY
from watchdog.guardian.network.arp import VipClaim, key_of
from watchdog.guardian.rules import actions as act
from watchdog.status import findings, health, legacy_problems

MAC, PROXY = "02:00:00:00:00:01", "02:00:00:00:00:02"
VIPS = ["10.0.0.100", "fd77::100"]


def claim(vip, mac=MAC):
    return key_of(VipClaim(bytes.fromhex(mac.replace(":", "")), ip_address(vip).packed))


@pytest.fixture
def _without_decoder(monkeypatch):
    for name in ("conflicting_addresses", "split_remedy", "attributed"):
        monkeypatch.delattr(legacy_problems, name)


def raised(node, name):
    out = node._parts.out
    return out.alarms[name], out.all_alarms.occurrences[name]


def shown(node, name):
    return str(findings.problem("a", catalog.CONDITIONS[name.lower()], *raised(node, name)).text)


def sent_for(event):
    actions = guardian.Rig().start().feed(event)
    return [action.packet for action in guardian.only(act.SendToNode, actions)]


def conflict(detail, *claims, claims_rid=None):
    rig = Rig(settings(has_vip=True))
    until_elected(rig)
    rig.mute.add(ProbeVip)
    rig.advance(100)
    rig.step(Warned("vip_claimed", detail))
    rid = all_of(rig.log, ProbeVip)[-1].rid
    rig.step(VipClaims(claims_rid or rid, claims))
    rig.step(ProbeFinished(rid, answered=True, detail=detail))
    return rig.node


def blocked(*packets):
    pair = Pair("gateway")
    for packet in packets:
        pair.post("a", packet)
    return pair.node("a")


@pytest.mark.usefixtures("_without_decoder")
@pytest.mark.parametrize("vip", VIPS)
def test_a_conflict_is_worded_from_the_claim_that_the_guardian_describes(vip):
    detail = f"{vip} is claimed by {MAC} on eth0"
    node = conflict(detail, claim(vip, PROXY), claim(vip[:-1]), claim(vip))
    machine = f"the machine with MAC address {MAC}"
    assert shown(node, "VIP_CONFLICT") == f"{vip} is also used by {machine}"
    assert raised(node, "VIP_CONFLICT")[0] == f"another machine answers for the VIP: {detail}"


def test_a_conflict_with_too_many_claims_for_a_packet_travels_as_text():
    node = conflict(f"10.0.0.100 is claimed by {MAC} on eth0")
    assert raised(node, "VIP_CONFLICT")[1] == TEXT_ONLY
    assert shown(node, "VIP_CONFLICT").endswith(MAC)


@pytest.mark.usefixtures("_without_decoder")
@pytest.mark.parametrize("vip", VIPS)
def test_a_blocked_takeover_is_worded_from_the_quoted_claim(vip):
    answer = act.ProbeAnswered(VipAnswered(f"{vip} at {MAC}", has_vips=True), claim(vip))
    node = blocked(*sent_for(answer))
    assert shown(node, "TAKEOVER_BLOCKED").startswith(
        f"the machine with MAC address {MAC} also answers for {vip}, so "
    )


def test_a_quoted_claim_applies_to_one_answer_and_does_not_change_the_text_of_its_alarm():
    answer = VipAnswered(f"10.0.0.100 at {MAC}", has_vips=True)
    quoted = VipClaims(QUOTED_CLAIM, (claim("10.0.0.100"),))
    new, old = blocked(quoted, answer), blocked(quoted, answer, answer)
    assert raised(old, "TAKEOVER_BLOCKED") == (raised(new, "TAKEOVER_BLOCKED")[0], TEXT_ONLY)
    assert shown(old, "TAKEOVER_BLOCKED") == shown(new, "TAKEOVER_BLOCKED")


@pytest.mark.parametrize("vip", VIPS)
def test_every_node_words_an_arp_cache_from_the_quoted_claim(vip, request):
    quoted, warned = sent_for(act.CacheTested(vip, claim(vip)))
    assert warned == Warned("arp_cache", guardian_alarms.ARP_CACHE.report(vip=vip).text)
    old, new = configured(THREE), configured(THREE)
    old.post("a", warned)
    decoded = health.problems(agreed(old))
    request.getfixturevalue("_without_decoder")
    new.post("a", quoted)
    new.post("a", warned)
    assert health.problems(agreed(new)) == decoded
    assert decoded[0]["text"].startswith(f"a switch answers for {vip} from its cache")


def test_a_quoted_claim_is_not_an_answer_to_the_running_probe():
    node = conflict(f"10.0.0.100 at {MAC}", claim("10.0.0.100"), claims_rid=QUOTED_CLAIM)
    assert raised(node, "VIP_CONFLICT")[1] == TEXT_ONLY
    assert not node._parts.vip_conflicts.others
