"""Lists the nftables tables of the VIP filter, to detect changes made by other programs.

The kernel gives every created or replaced object a new handle and never reuses one. So the same
handles in the same order, on the same netfilter hooks, mean the same rules.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from watchdog.guardian.network.nft import attributes as attribute
from watchdog.guardian.network.nft.batch import (
    FAMILIES,
    GETCHAIN,
    GETGEN,
    GETRULE,
    GETSET,
    GETTABLE,
    INET,
    NETDEV,
    NEWCHAIN,
    NEWGEN,
    NEWRULE,
    NEWSET,
    NEWTABLE,
    NftReply,
    NftRequest,
)
from watchdog.guardian.network.nft.ruleset import LEASE, TICKETS, chains
from watchdog.system import netlink

GENERATION: Final = NftRequest(GETGEN, 0, 0, b"")


class _Shape(NamedTuple):
    word: str
    name: int
    handle: int
    other: tuple[int, ...]
    """Further attributes to compare: a table's flags and use count, a chain's hook and policy."""


_SHAPES: Final = {
    NEWTABLE: _Shape("table", 1, 4, (2, 3)),
    NEWCHAIN: _Shape("chain", 3, 2, (4, 5)),
    NEWSET: _Shape("set", 2, 16, ()),
    NEWRULE: _Shape("rule in chain", 2, 3, ()),
}
_TABLE: Final = 1


class NftObject(NamedTuple):
    text: str
    known_by: tuple[bytes, ...]


def questions(table: str, families: Sequence[int], interfaces: Sequence[str]) -> list[NftRequest]:
    found = []
    of_table = attribute.text(_TABLE, table)
    for family in families:
        sets = (LEASE, TICKETS) if family == INET else (LEASE,)
        names = () if family == NETDEV and not interfaces else chains(family)
        found += [NftRequest(GETCHAIN, 0, family, of_table + attribute.text(3, n)) for n in names]
        found += [NftRequest(GETSET, 0, family, of_table + attribute.text(2, n)) for n in sets]
        found.append(NftRequest(GETRULE, netlink.NLM_F_DUMP, family, of_table))
        found.append(table_question(table, family))  # last, so that its use count reveals additions
    return found


def table_question(table: str, family: int) -> NftRequest:
    return NftRequest(GETTABLE, 0, family, attribute.text(_TABLE, table))


def objects(answers: Sequence[NftReply], table: str) -> list[NftObject]:
    """Return the objects in `answers` that belong to `table`. Raises ValueError."""
    found = []
    for answer in answers:
        if answer.kind not in _SHAPES:
            raise ValueError(f"nf_tables: an answer of kind {answer.kind}")
        shape = _SHAPES[answer.kind]
        attributes = attribute.parse(answer.attributes)
        if attribute.name(attribute.only(attributes, _TABLE)) != table:
            continue
        handle = attribute.only(attributes, shape.handle)
        other = tuple(attribute.only(attributes, kind) for kind in shape.other)
        found.append(NftObject(_text(answer.kind, answer.family, attributes), (handle, *other)))
    return found


def generation(answers: Sequence[NftReply]) -> int:
    """Return the ruleset's generation number from a GETGEN reply. Raises ValueError."""
    for answer in answers:
        if answer.kind == NEWGEN:
            return attribute.number(attribute.only(attribute.parse(answer.attributes), 1))
    raise ValueError("nf_tables: no generation")


def difference(created: Sequence[NftObject], found: Sequence[NftObject]) -> str:
    if not found:
        return "all its tables are gone"
    for item in created:
        if item not in found:
            return f"its {item.text} is gone or was changed"
    return "something was added to its tables"


def describe(request: NftRequest) -> str:
    if request.kind not in _SHAPES:
        return f"{FAMILIES[request.family]}, request {request.kind}"
    return _text(request.kind, request.family, attribute.parse(request.attributes))


def _text(kind: int, family: int, attributes: Sequence[tuple[int, bytes]]) -> str:
    shape = _SHAPES[kind]
    name = attribute.name(attribute.only(attributes, shape.name))
    return f"{FAMILIES.get(family, family)} {shape.word} {name}"
