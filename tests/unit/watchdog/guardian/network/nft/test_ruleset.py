"""The gate's tables have the bytes that nft would send for those in docs/internals/election.md."""

import pytest

from tests.unit.watchdog.guardian.network.nft import caught
from tests.unit.watchdog.guardian.network.nft.test_expressions import expressions_of, parts
from watchdog.guardian.network.nft import attributes as attribute
from watchdog.guardian.network.nft import batch, ruleset
from watchdog.plan.model import VipPlan

V4 = VipPlan("a", "10.8.0.100", 24, 4, "lo")
V6 = VipPlan("b", "fd00::100", 64, 6, "lo")
SETUP = ruleset.GateSetup("x", (V4, V6), ("v9", "lo"))


def bodies(kind: int, setup: ruleset.GateSetup = SETUP) -> list[str]:
    """Bytes of all messages of a kind."""
    return [r.pack(0)[16:].hex() for r in ruleset.creation(setup) if r.kind == kind]


@pytest.mark.parametrize("words", caught.RULES)
def test_there_is_this_rule(words: str) -> None:
    """With the same family, chain and expressions."""
    family, chain = words.split()[:2]
    found = []
    for request in ruleset.creation(SETUP):
        if request.kind == batch.NEWRULE and batch.FAMILIES[request.family] == family:
            attributes = attribute.parse(request.attributes)
            if attribute.name(attribute.only(attributes, 2)) == chain:
                found.append(parts(attribute.only(attributes, 4)))
    assert parts(expressions_of(words)) in found


def test_chains_are_at_their_hooks_before_everything_else() -> None:
    """Priority -300: before connection tracking and any translation of addresses."""
    chains = bodies(batch.NEWCHAIN)
    assert caught.CHAIN in chains
    assert caught.DEVICES in chains
    assert len(chains) == 2 + 1 + 2


def test_sets_have_timeouts_and_the_keys_that_are_looked_up() -> None:
    """nft's own notes are left out, and its number is replaced by ours."""
    sets = bodies(batch.NEWSET)
    for known in (caught.LEASE_SET, caught.TICKET_SET):
        end = known.index("08000a00")
        assert known[:end] in [text[:end] for text in sets]
    assert len(sets) == 3 + 1


def test_a_table_is_removed_and_made_in_one_transaction() -> None:
    """So there is no moment without a table."""
    kinds = [r.kind for r in ruleset.creation(SETUP) if r.family == batch.INET][:4]
    assert kinds == [batch.NEWTABLE, batch.DELTABLE, batch.NEWTABLE, batch.NEWSET]
    assert caught.TABLE_DELETED in bodies(batch.DELTABLE)


def test_traffic_with_a_vip_on_another_machine_is_never_dropped() -> None:
    """A standby can be a client too. So there are only these two matches per hook and family."""
    at = {12: "source", 16: "destination", 8: "source", 24: "destination", 14: "arp sender"}
    seen = set()
    for request in ruleset.creation(SETUP):
        if request.kind != batch.NEWRULE:
            continue
        attributes = attribute.parse(request.attributes)
        chain = attribute.name(attribute.only(attributes, 2))
        for name, values in parts(attribute.only(attributes, 4)):
            if name == "payload" and attribute.number(dict(values)[2]) == 1:
                offset = attribute.number(dict(values)[3])
                seen.add((batch.FAMILIES[request.family], chain, at[offset]))
    assert seen == {
        ("inet", "prerouting", "destination"),
        ("inet", "output", "source"),
        ("arp", "output", "arp sender"),
        ("netdev", "ingress", "destination"),
        ("netdev", "egress", "source"),
        ("netdev", "egress", "arp sender"),
    }


@pytest.mark.parametrize(("vip", "address"), [(V6, "fe80::1"), (V4, "169.254.1.1")])
def test_a_link_local_vip_is_guarded_on_its_own_interface_alone(vip, address) -> None:
    """Another interface, such as a bridge for containers, may have the same address."""
    setup = ruleset.GateSetup("x", (vip._replace(address=address),), ("lo",))
    rules = {r.family for r in ruleset.creation(setup) if r.kind == batch.NEWRULE}
    assert rules == {batch.NETDEV}


def test_without_ipv4_there_is_no_table_for_arp() -> None:
    """This saves messages in each renewal."""
    assert ruleset.GateSetup("x", (V6,), ()).families == (batch.INET, batch.NETDEV)
    setup = ruleset.GateSetup("x", (V6,), ("lo",))
    assert batch.ARP not in {request.family for request in ruleset.creation(setup)}


def test_without_an_interface_there_are_no_chains_for_it() -> None:
    """The table exists with its lease, and gets the chains later."""
    setup = SETUP._replace(interfaces=())
    kinds = [r.kind for r in ruleset.creation(setup) if r.family == batch.NETDEV]
    assert kinds == [batch.NEWTABLE, batch.DELTABLE, batch.NEWTABLE, batch.NEWSET]


def test_table_names_contain_the_tag() -> None:
    """So two clusters on one machine have different tables."""
    assert ruleset.table_name("0123456789ab") == "quorumdog_0123456789ab"
    assert [r.kind for r in ruleset.removal("x", [1, 3])] == [batch.DELTABLE] * 2
