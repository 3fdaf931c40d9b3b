"""The gate's tables have the bytes that nft would send for those in docs/internals/election.md.

The transactions of a lease: order, numbers, and the same bytes as nft would send.
"""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.unit.watchdog.guardian.network import captured_rules
from tests.unit.watchdog.guardian.network.test_nft_codec import expressions_of, parts
from watchdog.guardian.network import nft_codec, ruleset
from watchdog.plan.model import VipPlan
from watchdog.system import netlink

FAMILIES = (nft_codec.INET, nft_codec.ARP, nft_codec.NETDEV)


def filled(requests: list[nft_codec.NftRequest], *numbers: int) -> list[netlink.NetlinkMessage]:
    """The messages of a template, with its numbers."""
    return list(netlink.messages(bytes(ruleset.BatchTemplate(requests).fill(*numbers))))


def without_number(caught_hex: str) -> str:
    """A recorded message without the number that nft gives to its set."""
    at = caught_hex.index("08000400000000")
    return caught_hex[:at] + caught_hex[at + 16 :]


def test_elements_are_as_nft_sends_them() -> None:
    """A lease of 900 ms, the ticket of tenure 1 and round 2 with 250 ms, and their removal."""
    arming = [m.body.hex() for m in filled(ruleset.arming("x", FAMILIES), 1, 2, 900)]
    assert without_number(captured_rules.LEASE) in arming
    assert captured_rules.LEASE_DELETED in arming
    assert arming[-2] == captured_rules.TICKET_DELETED
    opening = [m.body.hex() for m in filled(ruleset.opening("x"), 1, 2, 250)]
    assert without_number(captured_rules.TICKET) == opening[1]


def test_a_renewal_recreates_the_lease_in_every_table_before_it_deletes_the_ticket() -> None:
    """Only the last add starts a new timeout. The ticket must still be valid after it."""
    kinds = [(m.kind & 255, m.body[0]) for m in filled(ruleset.arming("x", FAMILIES), 1, 2, 900)]
    put, gone = nft_codec.NEWSETELEM, nft_codec.DELSETELEM
    expected = [(kind, family) for family in FAMILIES for kind in (put, gone, put)]
    assert kinds[1:-1] == [*expected, (gone, nft_codec.INET)]


def test_no_element_of_a_lease_is_ever_without_a_timeout() -> None:
    """An element without one would stay for ever."""
    for message in filled(ruleset.arming("x", FAMILIES), 1, 2, 900)[1:-1]:
        if message.kind & 255 == nft_codec.NEWSETELEM:
            assert (900).to_bytes(8, "big") in message.body


def test_a_new_ticket_replaces_an_older_one() -> None:
    """An older one may be there, added ahead or by an earlier guardian, with another timeout."""
    kinds = [m.kind & 255 for m in filled(ruleset.opening("x"), 1, 2, 900)[1:-1]]
    assert kinds == [nft_codec.NEWSETELEM, nft_codec.DELSETELEM, nft_codec.NEWSETELEM]


def test_a_renewal_can_add_the_ticket_of_the_next_round() -> None:
    """First in the same transaction. A second one would be another line in the audit log."""
    requests = ruleset.arming("x", FAMILIES, is_ahead=True)
    ahead, *rest = filled(requests, 1, 2, 900, 3, 350)[1:-1]
    assert [m.body for m in rest] == [
        m.body for m in filled(ruleset.arming("x", FAMILIES), 1, 2, 900)[1:-1]
    ]
    ticket = ruleset.element(ruleset.ticket_key(1, 3), 350)
    assert ahead.body.endswith(ruleset.elements("x", "tickets", ticket))


def test_closing_the_gate_flushes_whole_sets() -> None:
    """All elements are deleted, and an empty set is no error."""
    messages = list(
        netlink.messages(bytes(ruleset.BatchTemplate(ruleset.closing("x", FAMILIES)).data))
    )
    assert [m.body[0] for m in messages[1:-1]] == [*FAMILIES, nft_codec.INET]
    assert all(m.kind & 255 == nft_codec.DELSETELEM for m in messages[1:-1])
    assert not any(b"\x03\x80" in m.body for m in messages[1:-1])


@given(st.integers(1, 2**64 - 1), st.integers(1, 2**64 - 1), st.integers(10, 600_000))
def test_a_filled_template_equals_a_new_batch(no: int, round_no: int, timeout_ms: int) -> None:
    """Earlier numbers leave no trace."""
    template = ruleset.BatchTemplate(ruleset.opening("x"))
    template.fill(7, 7, 7777)
    data = bytes(template.fill(no, round_no, timeout_ms))
    ticket = ruleset.element(ruleset.ticket_key(no, round_no))
    timed = ruleset.element(ruleset.ticket_key(no, round_no), timeout_ms)
    assert ruleset.elements("x", "tickets", ticket) in data
    assert ruleset.elements("x", "tickets", timed) in data
    assert len(data) == len(nft_codec.batch(ruleset.opening("x")))


@pytest.mark.parametrize("timeout_ms", [0, 9, 600_001, -1])
def test_a_timeout_that_could_round_to_zero_is_an_error(timeout_ms: int) -> None:
    """An element with timeout 0 would stay for ever."""
    with pytest.raises(AssertionError, match="a timeout of"):
        ruleset.BatchTemplate(ruleset.opening("x")).fill(1, 1, timeout_ms)


def test_rounds_of_other_tenures_have_other_tickets() -> None:
    """The key has the low 32 bits of both numbers, and they never get larger."""
    keys = {ruleset.ticket_key(no, number) for no in (1, 2, 2**31) for number in (1, 2, 2**31)}
    assert len(keys) == 9
    assert ruleset.ticket_key(2**64 - 1, 2**32 + 5) == ruleset.ticket_key(2**32 - 1, 5)


V4 = VipPlan("a", "10.8.0.100", 24, 4, "lo")
V6 = VipPlan("b", "fd00::100", 64, 6, "lo")
SETUP = ruleset.GateSetup("x", (V4, V6), ("v9", "lo"))


def bodies(kind: int, setup: ruleset.GateSetup = SETUP) -> list[str]:
    """Bytes of all messages of a kind."""
    return [r.pack(0)[16:].hex() for r in ruleset.creation(setup) if r.kind == kind]


@pytest.mark.parametrize("words", captured_rules.RULES)
def test_the_ruleset_contains_each_expected_rule(words: str) -> None:
    """With the same family, chain and expressions."""
    family, chain = words.split()[:2]
    found = []
    for request in ruleset.creation(SETUP):
        if request.kind == nft_codec.NEWRULE and nft_codec.FAMILIES[request.family] == family:
            attributes = nft_codec.parse(request.attributes)
            if nft_codec.name(nft_codec.only(attributes, 2)) == chain:
                found.append(parts(nft_codec.only(attributes, 4)))
    assert parts(expressions_of(words)) in found


def test_chains_are_at_their_hooks_before_everything_else() -> None:
    """Priority -300: before connection tracking and any translation of addresses."""
    chains = bodies(nft_codec.NEWCHAIN)
    assert captured_rules.CHAIN in chains
    assert captured_rules.DEVICES in chains
    assert len(chains) == 2 + 1 + 2


def test_sets_have_timeouts_and_the_keys_that_are_looked_up() -> None:
    """nft's own notes are left out, and its number is replaced by ours."""
    sets = bodies(nft_codec.NEWSET)
    for known in (captured_rules.LEASE_SET, captured_rules.TICKET_SET):
        end = known.index("08000a00")
        assert known[:end] in [text[:end] for text in sets]
    assert len(sets) == 3 + 1


def test_a_table_is_removed_and_made_in_one_transaction() -> None:
    """So there is no moment without a table."""
    kinds = [r.kind for r in ruleset.creation(SETUP) if r.family == nft_codec.INET][:4]
    assert kinds == [nft_codec.NEWTABLE, nft_codec.DELTABLE, nft_codec.NEWTABLE, nft_codec.NEWSET]
    assert captured_rules.TABLE_DELETED in bodies(nft_codec.DELTABLE)


def test_traffic_with_a_vip_on_another_machine_is_never_dropped() -> None:
    """A standby can be a client too. So there are only these two matches per hook and family."""
    at = {12: "source", 16: "destination", 8: "source", 24: "destination", 14: "arp sender"}
    seen = set()
    for request in ruleset.creation(SETUP):
        if request.kind != nft_codec.NEWRULE:
            continue
        attributes = nft_codec.parse(request.attributes)
        chain = nft_codec.name(nft_codec.only(attributes, 2))
        for name, values in parts(nft_codec.only(attributes, 4)):
            if name == "payload" and nft_codec.number(dict(values)[2]) == 1:
                offset = nft_codec.number(dict(values)[3])
                seen.add((nft_codec.FAMILIES[request.family], chain, at[offset]))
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
    rules = {r.family for r in ruleset.creation(setup) if r.kind == nft_codec.NEWRULE}
    assert rules == {nft_codec.NETDEV}


def test_without_ipv4_there_is_no_table_for_arp() -> None:
    """This saves messages in each renewal."""
    assert ruleset.GateSetup("x", (V6,), ()).families == (nft_codec.INET, nft_codec.NETDEV)
    setup = ruleset.GateSetup("x", (V6,), ("lo",))
    assert nft_codec.ARP not in {request.family for request in ruleset.creation(setup)}


def test_without_an_interface_there_are_no_chains_for_it() -> None:
    """The table exists with its lease, and gets the chains later."""
    setup = SETUP._replace(interfaces=())
    kinds = [r.kind for r in ruleset.creation(setup) if r.family == nft_codec.NETDEV]
    assert kinds == [nft_codec.NEWTABLE, nft_codec.DELTABLE, nft_codec.NEWTABLE, nft_codec.NEWSET]


def test_table_names_contain_the_tag() -> None:
    """So two clusters on one machine have different tables."""
    assert ruleset.table_name("0123456789ab") == "quorumdog_0123456789ab"
    assert [r.kind for r in ruleset.removal("x", [1, 3])] == [nft_codec.DELTABLE] * 2
