"""Objects of the tables are recognised by their handles, and differences are named."""

import pytest

from watchdog.guardian.network.nft import encoding, tables
from watchdog.guardian.network.nft import encoding as attribute
from watchdog.guardian.network.nft.encoding import ARP, INET, NETDEV, NftReply


def table(handle: int = 1, flags: int = 0, use: int = 4, name: str = "x") -> NftReply:
    """A table as the kernel lists it."""
    found = attribute.text(1, name) + attribute.u32(2, flags) + attribute.u32(3, use)
    return NftReply(encoding.NEWTABLE, INET, found + attribute.u64(4, handle))


def rule(handle: int, chain: str = "output", name: str = "x") -> NftReply:
    found = attribute.text(1, name) + attribute.text(2, chain) + attribute.u64(3, handle)
    return NftReply(encoding.NEWRULE, INET, found)


def test_every_object_of_every_table_is_queried() -> None:
    kinds = [(q.kind, q.family) for q in tables.questions("x", (INET, ARP, NETDEV), ("lo",))]
    assert kinds.count((encoding.GETCHAIN, INET)) == 2
    assert kinds.count((encoding.GETSET, INET)) == 2
    assert kinds.count((encoding.GETCHAIN, NETDEV)) == 2
    assert [family for kind, family in kinds if kind == encoding.GETRULE] == [INET, ARP, NETDEV]
    no_chains = [(q.kind, q.family) for q in tables.questions("x", (NETDEV,), ())]
    assert (encoding.GETCHAIN, NETDEV) not in no_chains


def test_another_handle_flag_or_use_count_is_a_different_object() -> None:
    """For example, a dormant table drops nothing."""
    made = tables.objects([table(), rule(1)], "x")
    assert tables.objects([table(), rule(1)], "x") == made
    for other in (
        [table(handle=2), rule(1)],
        [table(flags=1), rule(1)],
        [table(use=5), rule(1)],
        [table(), rule(2)],
        [table()],
    ):
        assert tables.objects(other, "x") != made


def test_foreign_tables_are_ignored() -> None:
    """The kernel may list more than was asked for."""
    assert tables.objects([table(name="y"), rule(1, name="y")], "x") == []


def test_differences_are_named() -> None:
    """So an operator can search for the program that has changed it."""
    made = tables.objects([rule(1, "prerouting"), rule(2)], "x")
    assert (
        tables.difference(made, made[:1]) == "its inet rule in chain output is gone or was changed"
    )
    assert tables.difference(made, []) == "all its tables are gone"
    more = [*made, *tables.objects([rule(3)], "x")]
    assert tables.difference(made, more) == "something was added to its tables"


def test_a_generation_is_a_number() -> None:
    """It counts the changes of all rules in the network namespace."""
    answer = NftReply(encoding.NEWGEN, 0, attribute.u32(1, 77) + attribute.u32(2, 5))
    assert tables.generation([answer]) == 77
    with pytest.raises(ValueError, match="no generation"):
        tables.generation([])


@pytest.mark.parametrize(
    "answer",
    [
        NftReply(encoding.NEWSETELEM, INET, b""),
        NftReply(encoding.NEWTABLE, INET, attribute.text(1, "x")),
        NftReply(encoding.NEWRULE, INET, b"\1"),
    ],
)
def test_an_answer_that_lacks_something_is_an_error(answer: NftReply) -> None:
    """It must not look like an unchanged table."""
    with pytest.raises(ValueError, match=r"attribute|answer"):
        tables.objects([answer], "x")


def test_a_request_is_described() -> None:
    """For the error message if it fails."""
    chain = attribute.text(1, "x") + attribute.text(3, "egress")
    request = encoding.NftRequest(encoding.NEWCHAIN, 0, NETDEV, chain)
    assert tables.describe(request) == "netdev chain egress"
    assert (
        tables.describe(encoding.NftRequest(encoding.NEWSETELEM, 0, ARP, b"")) == "arp, request 12"
    )
