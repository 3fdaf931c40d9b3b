"""Compares the rows that clients have written with the tables of all servers. Pure.

A client sends one row at a time, and stores what became of it. Each row says which server has
written it, and on which timeline. So a lost row is found, and also a second primary: by a timeline
with rows of two servers, and by a row on an old timeline after a newer one has taken rows.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from enum import StrEnum
from itertools import combinations
from typing import Final, NamedTuple

NS: Final = 1_000_000_000
SHOWN: Final = 5
"""Rows that a message lists; it has the number of all."""


class Outcome(StrEnum):
    """What the client knows about a row."""

    ACKNOWLEDGED = "acknowledged"
    """COMMIT has succeeded without a warning."""
    WARNED = "warned"
    """COMMIT has succeeded, but the server warned that no standby may have the row."""
    REFUSED = "refused"
    """It was not committed."""
    UNKNOWN = "unknown"
    """The connection was lost before the answer."""
    PROBED = "probed"
    """No row was sent: the server has only answered that it is a primary."""


class RowOrigin(NamedTuple):
    """The server and timeline that wrote a row."""

    server: str
    timeline: int
    system: int


class Write(NamedTuple):
    """One attempted INSERT. `place` is None if the server did not report the row's origin."""

    number: int
    sent_ns: int
    done_ns: int
    outcome: Outcome
    place: RowOrigin | None = None


Table = Mapping[int, RowOrigin]
"""The rows of one server by their numbers."""


class Durability(NamedTuple):
    """Which commits a failover is allowed to lose."""

    loss_s: float = 0.0
    """With asynchronous replication: the rows of this time before a server's last one."""


def faults(
    writes: Sequence[Write], tables: Mapping[str, Table], primary: str, promise: Durability
) -> list[str]:
    """Return a message per durability violation. `tables` (by server) were read after `writes`."""
    found = [*_lost(writes, tables[primary], promise), *_refused(writes, tables[primary])]
    for name, table in tables.items():
        if name != primary:
            found += _diverged(name, table, primary, tables[primary])
    return [*found, *two_primaries(writes, tables.values())]


def two_primaries(writes: Sequence[Write], tables: Iterable[Table]) -> list[str]:
    """The violations that can be found without a running primary."""
    written = [one for one in writes if one.outcome is not Outcome.PROBED]
    probes = [one for one in writes if one.outcome is Outcome.PROBED]
    return [*_two_writers(written, tables), *_went_back(written), *_overlapping(probes)]


def _overlapping(probes: Sequence[Write]) -> Iterator[str]:
    """Find a server that was a primary in the middle of another primary's timeline."""
    spans: dict[RowOrigin, tuple[int, int]] = {}
    for one in probes:
        first_ns, _ = spans.get(one.place, (one.done_ns, 0))
        spans[one.place] = first_ns, one.sent_ns
    for (one, (begin, end)), (other, (first, last)) in combinations(spans.items(), 2):
        if one.server != other.server and begin < last and first < end:
            yield (
                f"TWO PRIMARIES: {one.server} on timeline {one.timeline} and "
                f"{other.server} on timeline {other.timeline} were out of recovery at once"
            )


def _lost(writes: Sequence[Write], table: Table, promise: Durability) -> Iterator[str]:
    """Acknowledged rows that the primary does not have, and may not have lost."""
    acknowledged = [one for one in writes if one.outcome is Outcome.ACKNOWLEDGED]
    last_ns: dict[RowOrigin | None, int] = {}
    for one in acknowledged:
        last_ns[one.place] = max(one.done_ns, last_ns.get(one.place, 0))
    lost = [one for one in acknowledged if one.number not in table]
    allowed_ns = int(promise.loss_s * NS)
    wrong = [o for o in lost if not allowed_ns or last_ns[o.place] - o.done_ns > allowed_ns]
    if wrong:
        yield f"LOST {_list(one.number for one in wrong)}: acknowledged, but not there"
    kept_ns: dict[RowOrigin | None, int] = {}
    for one in acknowledged:
        if one.number in table:
            kept_ns[one.place] = max(one.sent_ns, kept_ns.get(one.place, 0))
    holes = [o for o in lost if o not in wrong and o.done_ns < kept_ns.get(o.place, 0)]
    if holes:
        yield f"LOST {_list(one.number for one in holes)}: later rows of the same server are there"


def _refused(writes: Sequence[Write], table: Table) -> Iterator[str]:
    there = [o.number for o in writes if o.outcome is Outcome.REFUSED and o.number in table]
    if there:
        yield f"{_list(there)} there, although refused"


def _diverged(name: str, table: Table, primary: str, wanted: Table) -> Iterator[str]:
    """A standby that has other rows than the primary."""
    if more := [number for number, place in table.items() if wanted.get(number) != place]:
        yield f"DIVERGED: {_list(more)} on {name}, but not on {primary}"


def _two_writers(writes: Sequence[Write], tables: Iterable[Table]) -> Iterator[str]:
    """Timelines on which two servers have written."""
    places = {place for table in tables for place in table.values()}
    places |= {one.place for one in writes if one.place is not None}
    writers: dict[tuple[int, int], set[str]] = {}
    for place in places:
        writers.setdefault((place.system, place.timeline), set()).add(place.server)
    for (_, timeline), names in sorted(writers.items()):
        if len(names) > 1:
            yield f"TWO PRIMARIES: {' and '.join(sorted(names))} wrote on timeline {timeline}"


def _went_back(writes: Sequence[Write]) -> Iterator[str]:
    """Rows on an old timeline that were sent after a newer one had confirmed a row.

    Rows with a warning count, too: the server has taken them.
    """
    taken = [one for one in writes if one.place is not None]
    confirmed = sorted((one.done_ns, one.place) for one in taken if one.place is not None)
    newest: RowOrigin | None = None
    at = 0
    for one in sorted(taken, key=lambda one: one.sent_ns):
        while at < len(confirmed) and confirmed[at][0] < one.sent_ns:
            place = confirmed[at][1]
            newest = place if newest is None or place.timeline > newest.timeline else newest
            at += 1
        if newest is not None and one.place is not None and one.place.timeline < newest.timeline:
            yield (
                f"TWO PRIMARIES: {one.place.server} took row {one.number} on timeline "
                f"{one.place.timeline} after {newest.server} had begun timeline {newest.timeline}"
            )
            return


def _list(numbers: Iterable[int]) -> str:
    found = sorted(numbers)
    few = ", ".join(map(str, found[:SHOWN]))
    return f"{len(found)} rows ({few}{', ...' if len(found) > SHOWN else ''})"
