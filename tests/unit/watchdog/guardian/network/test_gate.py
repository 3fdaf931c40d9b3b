"""Objects of the tables are recognised by their handles, and differences are named."""

import pytest

from watchdog.guardian.network import gate, nft_codec
from watchdog.guardian.network.nft_codec import ARP, INET, NETDEV, NftReply


def table(handle: int = 1, flags: int = 0, use: int = 4, name: str = "x") -> NftReply:
    """A table as the kernel lists it."""
    found = nft_codec.text(1, name) + nft_codec.u32(2, flags) + nft_codec.u32(3, use)
    return NftReply(nft_codec.NEWTABLE, INET, found + nft_codec.u64(4, handle))


def rule(handle: int, chain: str = "output", name: str = "x") -> NftReply:
    found = nft_codec.text(1, name) + nft_codec.text(2, chain) + nft_codec.u64(3, handle)
    return NftReply(nft_codec.NEWRULE, INET, found)


def test_every_object_of_every_table_is_queried() -> None:
    kinds = [(q.kind, q.family) for q in gate.questions("x", (INET, ARP, NETDEV), ("lo",))]
    assert kinds.count((nft_codec.GETCHAIN, INET)) == 2
    assert kinds.count((nft_codec.GETSET, INET)) == 2
    assert kinds.count((nft_codec.GETCHAIN, NETDEV)) == 2
    assert [family for kind, family in kinds if kind == nft_codec.GETRULE] == [INET, ARP, NETDEV]
    no_chains = [(q.kind, q.family) for q in gate.questions("x", (NETDEV,), ())]
    assert (nft_codec.GETCHAIN, NETDEV) not in no_chains


def test_another_handle_flag_or_use_count_is_a_different_object() -> None:
    """For example, a dormant table drops nothing."""
    made = gate.objects([table(), rule(1)], "x")
    assert gate.objects([table(), rule(1)], "x") == made
    for other in (
        [table(handle=2), rule(1)],
        [table(flags=1), rule(1)],
        [table(use=5), rule(1)],
        [table(), rule(2)],
        [table()],
    ):
        assert gate.objects(other, "x") != made


def test_foreign_tables_are_ignored() -> None:
    """The kernel may list more than was asked for."""
    assert gate.objects([table(name="y"), rule(1, name="y")], "x") == []


def test_a_change_of_the_tables_is_described() -> None:
    """So an operator can search for the program that has changed it."""
    made = gate.objects([rule(1, "prerouting"), rule(2)], "x")
    assert gate.difference(made, made[:1]) == "its inet rule in chain output is gone or was changed"
    assert gate.difference(made, []) == "all its tables are gone"
    more = [*made, *gate.objects([rule(3)], "x")]
    assert gate.difference(made, more) == "something was added to its tables"


def test_the_ruleset_generation_is_parsed() -> None:
    """It counts the changes of all rules in the network namespace."""
    answer = NftReply(nft_codec.NEWGEN, 0, nft_codec.u32(1, 77) + nft_codec.u32(2, 5))
    assert gate.generation([answer]) == 77
    with pytest.raises(ValueError, match="no generation"):
        gate.generation([])


@pytest.mark.parametrize(
    "answer",
    [
        NftReply(nft_codec.NEWSETELEM, INET, b""),
        NftReply(nft_codec.NEWTABLE, INET, nft_codec.text(1, "x")),
        NftReply(nft_codec.NEWRULE, INET, b"\1"),
    ],
)
def test_an_answer_that_lacks_something_is_an_error(answer: NftReply) -> None:
    """It must not look like an unchanged table."""
    with pytest.raises(ValueError, match=r"attribute|answer"):
        gate.objects([answer], "x")


def test_a_request_is_described() -> None:
    """For the error message if it fails."""
    chain = nft_codec.text(1, "x") + nft_codec.text(3, "egress")
    request = nft_codec.NftRequest(nft_codec.NEWCHAIN, 0, NETDEV, chain)
    assert gate.describe(request) == "netdev chain egress"
    assert (
        gate.describe(nft_codec.NftRequest(nft_codec.NEWSETELEM, 0, ARP, b"")) == "arp, request 12"
    )
