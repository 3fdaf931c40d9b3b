"""Interprets `synchronous_standby_names`: which standbys may hold an acknowledged commit.

`2 (a, b, c)`, `FIRST 2 (a, b, c)` and `ANY 2 (a, b, c)` wait for two of the three. FIRST prefers
the first ones, but takes any two while others are disconnected. `a, b` means `FIRST 1 (a, b)`, and
`*` matches any standby. Names are node names and, as in PostgreSQL, case-insensitive.
"""

import re
from collections.abc import Collection, Iterable, Mapping
from typing import Final, NamedTuple

ANY_NAME: Final = "*"
NAMES_MAX: Final = 1000
_method: Final = re.compile(r"(?:(?:first|any)\s*)?(\d+)\s*\((.*)\)", re.IGNORECASE | re.DOTALL)
_name: Final = re.compile(r'\s*(?:"((?:[^"]|"")*)"|([^\s",()]+))\s*(?:,|$)')

_token: Final = re.compile(r'"((?:[^"]|"")+)"|([^\s",()]+)')


class SynchronousStandbys(NamedTuple):
    """A commit waits for `need` of the standbys in `names`; `need` is 0 if it is asynchronous."""

    need: int = 0
    names: tuple[str, ...] = ()

    def missing(
        self, answering: Collection[str], primary: str, members: Iterable[str]
    ) -> tuple[str, ...]:
        """Return the absent standbys that may hold a commit that no standby in `answering` has.

        The result is empty if too few standbys are absent to have confirmed a commit by themselves.
        `*` stands for `members`, the nodes with a server. `primary` never counts as a standby.
        """
        if not self.need:
            return ()
        here = {name.lower() for name in answering}
        names = {name.lower() for name in self.names}
        if ANY_NAME in names:
            names = names - {ANY_NAME} | {name.lower() for name in members}
        absent = sorted(names - here - {primary.lower()})
        return tuple(absent) if len(absent) >= self.need else ()


def turned(text: str, primary: str, node: str) -> str:
    """Adapt the `synchronous_standby_names` of `primary` for use on `node` after a promotion.

    `node` is replaced by `primary`, unless the list already contains `primary`.
    """
    head, bracket, rest = text.partition("(")
    names = rest if bracket else head
    tokens = [found[1] or found[2] for found in _token.finditer(names)]
    quoted = primary.replace('"', '""')
    if quoted.lower() in [token.lower() for token in tokens]:
        return text

    def replaced(found: re.Match[str]) -> str:
        name = (found[1] or found[2]).replace('""', '"')
        return f'"{quoted}"' if name.lower() == node.lower() else found[0]

    changed = _token.sub(replaced, names)
    return f"{head}({changed}" if bracket else changed


def read(text: str) -> SynchronousStandbys:
    """Parse `synchronous_standby_names`. Raises ValueError."""
    text = text.strip()
    if not text:
        return SynchronousStandbys()
    found = _method.fullmatch(text)
    count, rest = (int(found[1]), found[2]) if found else (1, text)
    names: list[str] = []
    at = 0
    while at < len(rest) and len(names) < NAMES_MAX:
        name = _name.match(rest, at)
        if name is None:
            raise ValueError(f"synchronous_standby_names cannot be read: {text!r}")
        names.append(name[2] if name[1] is None else name[1].replace('""', '"'))
        at = name.end()
    return SynchronousStandbys(count, tuple(names))


def managed(need: int, names: Iterable[str]) -> str:
    """Format the setting in the spelling by which quorumdog recognizes its own list."""
    quoted = sorted('"' + name.replace('"', '""') + '"' for name in names)
    return f"Any {need} ({', '.join(quoted)})"


def is_managed(text: str) -> bool:
    return text.startswith("Any ")


class StandbyList:
    """Decides when the primary's list follows the members and the requested number of standbys.

    A failover looks for acknowledged commits only on the listed standbys. So a new list takes
    effect only after its standbys have flushed a position that was read when every standby that it
    drops had disconnected. A member that is merely down stays listed, and the number is never
    lowered for lack of standbys.
    """

    def __init__(self) -> None:
        self.barrier: tuple[str, int] | None = None
        """The next value, and the position that its standbys must flush first."""

    def step(
        self,
        text: str,
        need: int,
        primary: str,
        members: Collection[str],
        senders: Mapping[str, int],
        position: int,
    ) -> str:
        """Return the value to use instead of `text`. All names are lower-case application names.

        `senders` has the flush position of each connected standby, or 0 unless it is streaming.
        `position` is that of the primary, read after them.
        """
        barrier, self.barrier = self.barrier, None
        if need < 1 or (text and not is_managed(text)):
            return text
        listed = {name.lower() for name in read(text).names} | {primary}
        streaming = {name for name in members if senders.get(name)} - {primary}
        wanted = managed(need, streaming | (listed & {primary, *members, *senders}))
        if wanted == text or len(streaming) < need:
            return text
        if barrier is None or barrier[0] != wanted:
            barrier = wanted, position
        if sum(senders[name] >= barrier[1] for name in streaming) >= need:
            return wanted
        self.barrier = barrier
        return text


def member_names(text: str, nodes: Iterable[str], published: Mapping[str, str]) -> set[str]:
    """Return the application names that may be listed for the standbys `nodes`.

    A node that has `published` none has no running keeper, which a failover would have to ask. So
    it is not added, but it stays if `text` lists it.
    """
    listed = {name.lower() for name in read(text).names}
    absent = {node.lower() for node in nodes if not published.get(node)}
    return {name.lower() for name in published.values() if name} | (absent & listed)
