"""Finds the claims that started without a lease, from kernel records alone.

The address is also a VIP, so a lease begins before the node adds it. It has ended when the node
removes it, or when another node adds it: a frozen node keeps the address for longer than its lease.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

MARGIN_NS: Final = 100_000_000
"""Start times have a resolution of 10 ms, and the observer reads an event after it has happened."""


def unleased_claims(
    claims: Iterable[tuple[int, str]], changes: Sequence[tuple[int, str, bool]]
) -> Iterator[tuple[int, str]]:
    """Yield such claims. Both lists have a time and a node; `changes` also whether it added."""
    for started_ns, node in claims:
        holder, holders = "", set()
        for at_ns, name, is_up in changes:
            if at_ns > started_ns + MARGIN_NS:
                break
            if at_ns >= started_ns - MARGIN_NS:
                holders.add(holder)
            if is_up or name == holder:
                holder = name if is_up else ""
        if node not in {*holders, holder}:
            yield started_ns, node
