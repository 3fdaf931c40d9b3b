"""The message table of protocol version 1: the number and the fields of each message.

A field's key is its attribute name in `core.messages`; a field with a default there is optional.
Numbers and keys never change their meaning; a new meaning gets a new number or key. A field
introduced after the first release is wrapped in `added(...)`, so that older messages keep their
encoding. docs/internals/protocol.md lists this table, and tests/compatibility has a frozen frame of
each message.
"""

from collections.abc import Callable
from dataclasses import MISSING, dataclass, fields
from typing import Final

from watchdog.core import messages
from watchdog.core.messages import Message
from watchdog.wire.fields import (
    CONNECTIONS,
    DIGEST,
    FLAG,
    INC,
    INSTANT,
    MARK,
    MEMBERSHIP,
    MS,
    NAME,
    PIECE,
    SEATS,
    TENURE,
    TEXT,
    U64,
    WORK,
    FieldKind,
    added,
    many,
    maybe,
    pair,
)
from watchdog.wire.maintenance import COMMANDS

REQUIRED: Final = object()


@dataclass(frozen=True, slots=True)
class MessageLayout:
    """The wire layout of one message type: its number, class and (key, kind, default) per field."""

    number: int
    make: Callable[..., Message]
    name: str
    fields: tuple[tuple[str, FieldKind, object], ...]
    readers: tuple[tuple[str, Callable[[object], object], object], ...]
    added: frozenset[str]


def _layout(number: int, cls: type[Message], **kinds: FieldKind) -> MessageLayout:
    defaults = {f.name: REQUIRED if f.default is MISSING else f.default for f in fields(cls)}
    assert list(defaults) == list(kinds), f"layout of {cls.__name__} differs from its class"
    rows = tuple((key, kind, defaults[key]) for key, kind in kinds.items())
    readers = tuple((key, kind.read, default) for key, kind, default in rows)
    later = frozenset(key for key, kind in kinds.items() if kind.is_added)
    assert REQUIRED not in [defaults[key] for key in later], "an added field has a default"
    return MessageLayout(number, cls, cls.__name__, rows, readers, later)


LAYOUTS: Final = (
    _layout(
        1,
        messages.Hello,
        inc=INC,
        cluster_id=DIGEST,
        proto=U64,
        digest=DIGEST,
        seq=U64,
        hard_ms=MS,
        promise_ms=MS,
        priority=U64,
        witness=FLAG,
        eligible=FLAG,
        standing_down=FLAG,
        quorum_connected=FLAG,
        state=TEXT,
        leader=maybe(NAME),
        term=U64,
        healthy=FLAG,
        verdicts=many(NAME),
        alarms=many(TEXT),
        config_digests=many(pair(NAME, MARK)),
        unfit=TEXT,
        vetoed=FLAG,
        unwatched=FLAG,
        vips_down=added(U64),
        claimants=added(many(MARK)),
        foreign=added(many(MARK)),
        hook_runs=added(FLAG),
        left_out=added(many(NAME)),
        history=added(FLAG),
        note=added(TEXT),
        work=added(maybe(many(WORK))),
        successor=added(maybe(NAME)),
        stored_for=added(maybe(TEXT)),
        heir=added(FLAG),
        rotates=added(FLAG),
        address=added(TEXT),
        membership=added(maybe(MEMBERSHIP)),
        note_rest=added(many(PIECE)),
        sets_checks=added(FLAG),
        tickles=added(FLAG),
        superseded=added(FLAG),
        successor_gone=added(FLAG),
        commands=added(maybe(COMMANDS)),
        unfit_code=added(TEXT),
        runner_note=added(many(PIECE)),
        findings=added(maybe(many(pair(NAME, TEXT)))),
        unreachable=added(many(NAME)),
        stop_ms=added(U64),
        stopping=added(FLAG),
        restarting=added(FLAG),
        may_exit=added(many(NAME)),
        two_node=added(TEXT),
        two_node_stored=added(FLAG),
        deciding=added(FLAG),
        standby_gap_ms=added(U64),
        facts=added(many(pair(NAME, PIECE))),
    ),
    _layout(
        2,
        messages.PreVote,
        rid=U64,
        next_term=U64,
        tenure=TENURE,
        priority=U64,
        hard_ms=MS,
        digest=DIGEST,
    ),
    _layout(3, messages.PreVoteReply, rid=U64, ok=FLAG, term=U64, reason=TEXT, retry_ms=MS),
    _layout(
        4,
        messages.Vote,
        term=U64,
        tenure=TENURE,
        round=U64,
        sent=INSTANT,
        hard_ms=MS,
        digest=DIGEST,
        transfer=maybe(TENURE),
    ),
    _layout(
        5,
        messages.Beacon,
        term=U64,
        tenure=TENURE,
        round=U64,
        sent=INSTANT,
        hard_ms=MS,
        digest=DIGEST,
        epoch=U64,
    ),
    _layout(
        6,
        messages.Grant,
        term=U64,
        tenure=TENURE,
        round=U64,
        sent=INSTANT,
        voter_inc=INC,
        is_vote=FLAG,
        stored=added(maybe(DIGEST)),
        two_node=added(TEXT),
    ),
    _layout(7, messages.Nack, term=U64, leading=FLAG, reason=TEXT),
    _layout(
        8,
        messages.Release,
        tenure=TENURE,
        term=U64,
        successor=maybe(NAME),
        gone=FLAG,
        was_on=FLAG,
        reason=TEXT,
        prepared=added(U64),
        reason_code=added(TEXT),
    ),
    _layout(9, messages.Transfer, tenure=TENURE),
    _layout(10, messages.Ready, tenure=TENURE, ok=FLAG, reason=TEXT),
    _layout(11, messages.ResignRequest, rid=U64, target=maybe(NAME), reason=TEXT, by_verdict=FLAG),
    _layout(12, messages.ResignReply, rid=U64, ok=FLAG, reason=TEXT),
    _layout(13, messages.StateRequest, rid=U64, seq=U64),
    _layout(
        14,
        messages.StateReply,
        rid=U64,
        inc=INC,
        seq=U64,
        term=U64,
        max_promise_ms=MS,
        amnesiac=FLAG,
        digest=DIGEST,
        wall_ms=U64,
        remembered_seq=U64,
    ),
    _layout(15, messages.HistoryRequest, rid=U64, before=U64, until_ms=U64, moves=added(FLAG)),
    _layout(
        16,
        messages.HistoryReply,
        rid=U64,
        wall_ms=U64,
        before=U64,
        data=many(PIECE),
        fault=TEXT,
    ),
    _layout(17, messages.WorkRequest, rid=U64, work=WORK),
    _layout(
        18, messages.CheckRequest, rid=U64, check=TEXT, settings=many(pair(TEXT, TEXT)), uid=U64
    ),
    _layout(19, messages.CheckReply, rid=U64, outcome=NAME, text=TEXT, left_ms=maybe(MS)),
    _layout(
        20,
        messages.KeyState,
        used=MARK,
        new=maybe(MARK),
        old=maybe(MARK),
        retired=maybe(MARK),
        proofs=many(DIGEST),
        saved=FLAG,
        fault=TEXT,
    ),
    _layout(21, messages.KeyOffer, after=MARK, key=DIGEST),
    _layout(22, messages.MembersRequest, rid=U64, base=SEATS, seats=SEATS, by=TEXT),
    _layout(
        23, messages.TickleRequest, rid=U64, connections=CONNECTIONS, remaining=added(maybe(U64))
    ),
    _layout(24, messages.TickleReply, rid=U64),
)
