"""The transactions of a lease: order, numbers, and the same bytes as nft would send."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.unit.watchdog.guardian.network.nft import caught
from watchdog.guardian.network.nft import batch, leasing
from watchdog.system import netlink

FAMILIES = (batch.INET, batch.ARP, batch.NETDEV)


def filled(requests: list[batch.NftRequest], *numbers: int) -> list[netlink.NetlinkMessage]:
    """The messages of a template, with its numbers."""
    return list(netlink.messages(bytes(leasing.BatchTemplate(requests).fill(*numbers))))


def without_number(caught_hex: str) -> str:
    """A recorded message without the number that nft gives to its set."""
    at = caught_hex.index("08000400000000")
    return caught_hex[:at] + caught_hex[at + 16 :]


def test_elements_are_as_nft_sends_them() -> None:
    """A lease of 900 ms, the ticket of tenure 1 and round 2 with 250 ms, and their removal."""
    arming = [m.body.hex() for m in filled(leasing.arming("x", FAMILIES), 1, 2, 900)]
    assert without_number(caught.LEASE) in arming
    assert caught.LEASE_DELETED in arming
    assert arming[-2] == caught.TICKET_DELETED
    opening = [m.body.hex() for m in filled(leasing.opening("x"), 1, 2, 250)]
    assert without_number(caught.TICKET) == opening[1]


def test_a_renewal_adds_deletes_adds_in_every_table_and_spends_the_ticket_last() -> None:
    """Only the last add starts a new timeout. The ticket must still be valid after it."""
    kinds = [(m.kind & 255, m.body[0]) for m in filled(leasing.arming("x", FAMILIES), 1, 2, 900)]
    put, gone = batch.NEWSETELEM, batch.DELSETELEM
    expected = [(kind, family) for family in FAMILIES for kind in (put, gone, put)]
    assert kinds[1:-1] == [*expected, (gone, batch.INET)]


def test_no_element_of_a_lease_is_ever_without_a_timeout() -> None:
    """An element without one would stay for ever."""
    for message in filled(leasing.arming("x", FAMILIES), 1, 2, 900)[1:-1]:
        if message.kind & 255 == batch.NEWSETELEM:
            assert (900).to_bytes(8, "big") in message.body


def test_a_new_ticket_replaces_an_older_one() -> None:
    """An older one may be there, added ahead or by an earlier guardian, with another timeout."""
    kinds = [m.kind & 255 for m in filled(leasing.opening("x"), 1, 2, 900)[1:-1]]
    assert kinds == [batch.NEWSETELEM, batch.DELSETELEM, batch.NEWSETELEM]


def test_a_renewal_may_put_the_ticket_of_the_next_round() -> None:
    """First in the same transaction. A second one would be another line in the audit log."""
    requests = leasing.arming("x", FAMILIES, is_ahead=True)
    ahead, *rest = filled(requests, 1, 2, 900, 3, 350)[1:-1]
    assert [m.body for m in rest] == [
        m.body for m in filled(leasing.arming("x", FAMILIES), 1, 2, 900)[1:-1]
    ]
    ticket = leasing.element(leasing.ticket_key(1, 3), 350)
    assert ahead.body.endswith(leasing.elements("x", "tickets", ticket))


def test_closing_names_no_element() -> None:
    """All elements are deleted, and an empty set is no error."""
    messages = list(
        netlink.messages(bytes(leasing.BatchTemplate(leasing.closing("x", FAMILIES)).data))
    )
    assert [m.body[0] for m in messages[1:-1]] == [*FAMILIES, batch.INET]
    assert all(m.kind & 255 == batch.DELSETELEM for m in messages[1:-1])
    assert not any(b"\x03\x80" in m.body for m in messages[1:-1])


@given(st.integers(1, 2**64 - 1), st.integers(1, 2**64 - 1), st.integers(10, 600_000))
def test_a_filled_template_equals_a_new_batch(no: int, round_no: int, timeout_ms: int) -> None:
    """Earlier numbers leave no trace."""
    template = leasing.BatchTemplate(leasing.opening("x"))
    template.fill(7, 7, 7777)
    data = bytes(template.fill(no, round_no, timeout_ms))
    ticket = leasing.element(leasing.ticket_key(no, round_no))
    timed = leasing.element(leasing.ticket_key(no, round_no), timeout_ms)
    assert leasing.elements("x", "tickets", ticket) in data
    assert leasing.elements("x", "tickets", timed) in data
    assert len(data) == len(batch.batch(leasing.opening("x")))


@pytest.mark.parametrize("timeout_ms", [0, 9, 600_001, -1])
def test_a_timeout_that_could_round_to_zero_is_an_error(timeout_ms: int) -> None:
    """An element with timeout 0 would stay for ever."""
    with pytest.raises(AssertionError, match="a timeout of"):
        leasing.BatchTemplate(leasing.opening("x")).fill(1, 1, timeout_ms)


def test_rounds_of_other_tenures_have_other_tickets() -> None:
    """The key has the low 32 bits of both numbers, and they never get larger."""
    keys = {leasing.ticket_key(no, number) for no in (1, 2, 2**31) for number in (1, 2, 2**31)}
    assert len(keys) == 9
    assert leasing.ticket_key(2**64 - 1, 2**32 + 5) == leasing.ticket_key(2**32 - 1, 5)
