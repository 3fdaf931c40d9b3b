"""The declaration of a condition, and the two forms in which an occurrence of it is reported."""

import zlib
from enum import Flag, IntEnum, auto
from typing import Final, Literal, NamedTuple, TypedDict, Unpack

from watchdog.conditions.codes import Code, Severity
from watchdog.conditions.occurrence import TEXT_ONLY, Occurrence
from watchdog.conditions.postgresql_codes import PostgresqlCode
from watchdog.conditions.text import Text, Value, formatted_fields, render

SEE_LOG: Final = "see quorumdog's log on {node}"
AFTER_RESUME: Final = "{remedy}; that command needs `quorumdog resume` first"
UNTIL_RESUME: Final = "{remedy}; no check causes a failover until `quorumdog resume`"
OWN_MESSAGE: Final = "{message}"
"""In a main condition: the cause in the words of the alarm or warning that was raised.

In a report: a quoted sentence that exists only as text, such as one from the guardian. It may
contain pronouns and a remedy, so the whole report travels as text.
"""

Separator = Literal["; ", ": ", ". ", ", so "]


class Impact(IntEnum):
    """What a problem prevents, in order of increasing impact.

    With LEAD, the affected node cannot become coordinator. With VOTE, it cannot vote either. With
    FAILOVER, no node at all can take over. A failover assumes that the coordinator is gone, so
    LEAD and VOTE do not matter for that node.
    """

    NONE = 0
    LEAD = 1
    VOTE = 2
    FAILOVER = 3


class Trait(Flag):
    """The effects that only some conditions have."""

    NONE = 0
    WINS_ANYWAY = auto()
    """The election ignores it, so the node may still become and stay the coordinator."""
    DETAILED = auto()
    """It replaces a less specific problem with the same node and code."""
    SETTLING = auto()
    """It is normal after a start or a move and clears by itself, so a switchover waits for that."""
    EXPECTED_IN_PAUSE = auto()
    """It counts as maintenance while the cluster is paused."""
    NEEDS_RESUME = auto()
    """Its remedy includes a command that is refused while the cluster is paused."""

    OWN_REMEDY = auto()
    """The text that the affected node sends may end with a more specific remedy."""
    WITHOUT_ALARM = auto()
    """The self-test finds it, but raises no alarm, because a failover still works."""
    WITHOUT_FINDING = auto()
    """The alarm's text is not sent to the peers, which learn of its cause in another way."""
    EXPIRES = auto()
    """The node process cannot detect its end, so the alarm expires."""
    REPAIRED = auto()
    """The guardian has already repaired it when it raises the alarm."""
    CLEARED_BY_NODE = auto()
    """Unlike the guardian's other alarms, it does not expire, but lasts as long as its cause."""

    NO_WAL_POSITION = auto()
    """A PostgreSQL standby can neither report which commits it has, nor confirm new ones."""
    NO_STREAMING = auto()
    """A PostgreSQL standby could not confirm the commits of the next primary."""
    BEHIND = auto()
    """A PostgreSQL standby lacks WAL, which is not its own fault if the primary is CLOSED."""
    CLOSED = auto()
    """No standby can connect to the PostgreSQL server."""
    OUTAGE_ON_PRIMARY = auto()
    """Clients are affected if the coordinator's PostgreSQL server has it."""
    FAILS_CLIENTS = auto()
    """The PostgreSQL server runs but cannot serve. That is reported even without failover."""
    RESTORE = auto()
    """The server was restored from a backup. On the coordinator, that prevents a failover."""


class Problem(NamedTuple):
    """An occurrence of a condition on `node`, or in the whole cluster. See `Condition.at`."""

    node: str | None
    code: str
    """The code that `status` shows. That of a newer peer may be unknown to this version."""
    severity: Severity
    impact: Impact
    blocks_switchover: bool
    text: Text | str
    """A `str` if another process has rendered it."""
    remedy: Text | str
    explains: tuple[str, ...] = ()
    wins_anyway: bool = False
    is_detailed: bool = False
    switchover_remedies: tuple[tuple[str, Text | str], ...] = ()
    """For a problem of the coordinator: each standby that lacks it, with the advice to move there.

    That advice replaces `remedy` if nothing prevents the switchover.
    """
    repair: Text | None = None
    """See `Condition.repair`."""

    def without_impact(self) -> "Problem":
        return self._replace(impact=Impact.NONE, blocks_switchover=False)

    def preventing_failover(self) -> "Problem":
        """Return this problem of the coordinator as one that keeps all others from taking over."""
        return self._replace(impact=Impact.FAILOVER, blocks_switchover=False)


class Report(NamedTuple):
    """An occurrence of a condition, with its texts in the affected node's own words."""

    code: Code | PostgresqlCode
    cause: str
    remedy: str
    occurrence: Occurrence = TEXT_ONLY
    separator: Separator = "; "

    @property
    def text(self) -> str:
        """The cause and the remedy on one line, for the log and for older peers."""
        remedy = self.remedy
        if self.separator == ". ":
            remedy = remedy[:1].upper() + remedy[1:]
        return self.separator.join(filter(None, (self.cause, remedy)))


class _Changes(TypedDict, total=False):
    severity: Severity
    impact: Impact
    blocks_switchover: bool
    cause: str
    remedy: str
    explains: tuple[Code | PostgresqlCode, ...]
    traits: Trait
    separator: Separator
    repair: str | None


class Condition(NamedTuple):
    code: Code | PostgresqlCode
    severity: Severity
    impact: Impact
    blocks_switchover: bool
    """Whether a planned switchover to the affected node is refused."""
    meaning: str
    """One or two sentences for the manual, without fields."""
    confirm: str
    """How an operator verifies the condition, in full sentences without fields."""
    cause: str
    """The template of the one sentence that `status` shows."""
    remedy: str
    """The template of the next step; "" if there is nothing to do."""
    explains: tuple[Code | PostgresqlCode, ...] = ()
    """The consequences, which are not listed if the same node or the whole cluster has them."""
    traits: Trait = Trait.NONE
    is_variant: bool = False
    separator: Separator = "; "
    """What joins the cause and the remedy in `Report.text`."""
    repair: str | None = None
    """The template that replaces `remedy` after a failed drill, if that would not fit.

    The drill has then moved the VIPs away, and `status` already advises another drill. It is "" if
    nothing is left to advise.
    """

    def variant(self, **changes: Unpack[_Changes]) -> "Condition":
        """Declare a special case with the same code, but with other texts or effects."""
        if "remedy" in changes:
            changes.setdefault("repair", None)
        return self._replace(is_variant=True, **changes)

    def at(self, node: str | None, /, **fields: Value) -> Problem:
        """Return an occurrence on `node`, which is also the field `node`; None for the cluster."""
        if node is not None:
            fields["node"] = node
        return Problem(
            node,
            status_code(self.code),
            self.severity,
            self.impact,
            self.blocks_switchover and node is not None,
            Text(self.cause, fields),
            Text(self.remedy, fields),
            tuple(map(status_code, self.explains)),
            Trait.WINS_ANYWAY in self.traits,
            Trait.DETAILED in self.traits,
            repair=None if self.repair is None else Text(self.repair, fields),
        )

    def report(self, **fields: Value) -> Report:
        """Render an occurrence. Its receiver looks up the effects by code, so not a variant's."""
        texts = render(self.cause, fields), render(self.remedy, fields)
        if OWN_MESSAGE in self.cause:
            return Report(self.code, *texts, TEXT_ONLY, self.separator)
        used = formatted_fields(self.cause + self.remedy, fields)
        return Report(self.code, *texts, Occurrence(*self.key, tuple(used.items())), self.separator)

    def quoting(self, text: str, occurrence: Occurrence) -> Report:
        """Return a warning that is listed as `text`, and worded as a problem by `occurrence`."""
        return Report(self.code, text, "", occurrence)

    @property
    def key(self) -> tuple[str, str]:
        """The code and the variant of its occurrences."""
        checksum = zlib.crc32(f"{self.cause}\n{self.remedy}".encode())
        return str(status_code(self.code)), f"{checksum:08x}"


def status_code(code: Code | PostgresqlCode) -> str:
    """Return the spelling of `code` in `status` and in the metrics."""
    return code.prefixed if isinstance(code, PostgresqlCode) else code
