"""The state that the PostgreSQL managers (keepers) exchange.

Each keeper sends a *payload* in every heartbeat. It names the latest primary that the sender knows.
During a failover it also holds the state of the sender's server in the current epoch (coordinator
term). The coordinator prompts the other nodes to send theirs with `asks_in`, and then with its own
state. Versions up to 0.3.0 ignore `asks_in`.

In a two-node cluster the payload includes a `PairReport`. Each keeper sends a new timestamp
(*token*) once a second, and echoes its peer's. An echo proves that the report which carries it was
written after that token, however long the report has been under way.
"""

import json
import re
from collections.abc import Mapping
from functools import lru_cache
from typing import Any, Final, NamedTuple

from watchdog.child.resource_api import ElectionView
from watchdog.conditions.postgresql_codes import PostgresqlCode
from watchdog.resources.postgresql.rules.choice import Candidate, CandidateProfile, Drawback
from watchdog.resources.postgresql.rules.server import (
    PrimaryRecord,
    WalExtent,
)
from watchdog.resources.postgresql.rules.synchronous import CommitPolicy, encoded_policy, policy_of
from watchdog.status import postgresql

# --- the part for a two-node cluster

TOKEN_MS: Final = 900
"""The minimum interval between two timestamps for the peer. It is a little shorter than the polling
interval, so that every regular poll produces a new one."""


class Token(NamedTuple):
    """A timestamp that the peer echoes, to prove that its report is more recent."""

    incarnation: str = ""
    """The ID of the current run of the sender's election process. A restart voids older tokens."""
    at_ms: int = 0
    """When the token was created, by the sender's clock. It cannot have been sent earlier."""

    def renewed(self, cluster: ElectionView, now_ms: int) -> "Token":
        """Return the token to send now.

        It is a new one after TOKEN_MS, after a restart of the node process, and when this node has
        just got the deciding vote.
        """
        is_current = self.incarnation == cluster.incarnation and now_ms - self.at_ms < TOKEN_MS
        precedes_vote = self.at_ms < cluster.vote_since_ms <= now_ms
        return self if is_current and not precedes_vote else Token(cluster.incarnation, now_ms)

    def is_after(self, other: "Token") -> bool:
        return self.incarnation == other.incarnation and self.at_ms > other.at_ms


class PairReport(NamedTuple):
    token: Token = Token()
    echo: Token = Token()
    wanted_ms: int = 0
    """For how long the primary must promise not to run without the sender's standby, so that the
    sender has enough time to take over."""
    streamed: int = 0
    """The WAL position that the sender's standby has confirmed; 0 unless it is streaming."""
    promise_ms: int = 0
    """For this long after the timestamp `echo`, the primary promises to acknowledge only commits
    that the standby has, or that a failover is allowed to lose. It is 0 if the sender is a standby,
    or a primary that runs without its standby."""
    is_alone: bool = False
    """True if the sender's primary has run without its standby, which may therefore lack any number
    of commits."""


def pair_report_of(value: object) -> PairReport | None:
    """Decode a report from JSON; None if it is invalid."""
    match value:
        case [
            [str(own), int(at_ms)],
            [str(peer), int(echo_ms)],
            int(wanted_ms),
            int(streamed),
            int(promise_ms),
            bool(is_alone),
            *_,
        ]:
            tokens = Token(own, at_ms), Token(peer, echo_ms)
            return PairReport(*tokens, wanted_ms, streamed, promise_ms, is_alone)
    return None


# --- the part for `synchronous_fallback` with a witness

ABSENT_STANDBY: Final = '"an up-to-date standby"'
"""A standby list that names no node. Version 0.4.0 ignores `FallbackReport`, but its failover waits
for the last primary while a standby in the list of any peer is absent."""


class FallbackReport(NamedTuple):
    number: int | None
    """The sender's stored `KeeperRecord.fallback_no`."""
    asked_in: int = 0
    """The epoch of the latest failover that the sender has seen."""
    obeys: bool = False
    """The sender reports its standby's progress, and does not promote it while it is outdated."""


def _fallback(value: object) -> FallbackReport | None:
    match value:
        case [int() | None as number, int(asked_in), bool(obeys), *_]:
            return FallbackReport(number, asked_in, obeys)
    return None


# --- the payload and its text format

_RECORD: Final = r"1 ([0-9]{1,19}) ([0-9a-f]{1,16}) ([0-9]{1,10}) ([a-z0-9][a-z0-9_.-]{0,62})"
_ANSWER: Final = r"(?: ([0-9]{1,19}) ([0-9a-f]{1,16}) ([0-9]{1,10}) ([0-9a-f]{1,16}) ([0-3]))?"
_POSITION: Final = r"(?: @([0-9]{1,10}) ([0-9a-f]{1,16}) ([01]))?"
_REACHED: Final = r"(?: \+([0-9a-f]{1,16}))?"
_MANUAL: Final = r"( off)?"
_read: Final = re.compile(rf"{_RECORD}{_ANSWER}{_POSITION}{_REACHED}{_MANUAL}(?: (.*))?")
"""The first word is the version. Keepers of 0.2.0 ignore the JSON object at the end."""
NO_RECORD: Final = "1"
"""How the payload of a running PostgreSQL manager begins; see `without_record`."""
_USABLE, _FORK, _NONE, _LATE = "0", "1", "2", "3"
BRANCHES_MAX: Final = 16


class DetachedState(NamedTuple):
    """The state of a node's server after it has stopped receiving WAL for `epoch`."""

    epoch: int
    answer: Candidate | None
    """The server as a candidate for promotion; None if it cannot be promoted."""


class WalPosition(NamedTuple):
    """A server's WAL position, exchanged during a planned switchover."""

    timeline: int
    position: int
    is_final: bool = False
    """The server was shut down cleanly, and this is the end of its WAL."""


class StandbyDisk(NamedTuple):
    """The disk speed and readiness of a standby. It is sent only while the disk works."""

    sync_ms: int
    """How long a sync takes; 0 if the disk is not slow."""
    can_succeed: bool
    """The standby could be promoted now."""
    has_space: bool = False


class Eviction(NamedTuple):
    """An operator asks the coordinator of `epoch` to give up its primary if that hangs."""

    epoch: int
    accepts_loss: bool


class KeeperPayload(NamedTuple):
    """The state that a PostgreSQL manager sends to its peers. `record` names the latest primary."""

    record: PrimaryRecord
    answered: DetachedState | None = None
    wal_position: WalPosition | None = None
    reached: int = 0
    """The highest WAL position of the recorded primary that the sender knows; 0 if unknown."""
    is_manual: bool = False
    """The node has a server that only an operator promotes: `failover = "off"`."""
    published: Mapping[str, object] | None = None
    """Values for the background tasks of the peers, such as addresses, slots and problems."""
    profile: CandidateProfile | None = None
    policy: CommitPolicy | None = None
    """The synchronous replication settings of the recorded primary."""
    is_confirmed: bool = False
    """The sender is the coordinator, and a quorum has recorded its server as the primary."""
    lacks_standbys: bool = False
    """The sender's commits wait, because too few synchronous standbys confirm them."""
    pair: PairReport | None = None
    """None unless the primary may run without its only standby."""
    disk: StandbyDisk | None = None
    is_restored: bool = False
    """The sender's data conflicts with the recorded primary, for example after a restore from a
    backup. An operator must decide which data to keep."""
    is_split: bool = False
    """That data is a former primary's. No operator has put it there, so no restart waits."""
    is_declared: bool = False
    """An operator has declared the sender's server the primary, which is not confirmed yet."""
    declared_in: int = 0
    """The last epoch in which an operator declared a server the primary; 0 if unknown."""
    is_stopped: bool = False
    """The recorded primary was last seen during a planned stop or a cluster pause."""
    extent: WalExtent | None = None
    """The end and the timeline history of the sender's WAL. It is sent only while a peer has
    restored data, to show the operator what each choice would lose."""
    asks_in: int = 0
    """The epoch in which the sender, a new coordinator, asks all standbys to stop streaming and
    report their positions. It is 0 once the sender's own standby has done so, and on other
    nodes."""
    is_reached_outdated: bool = False
    """The recorded primary may have written any amount of WAL beyond `reached`."""
    unlock_notice: int | None = None
    """Not 0 while the recorded primary may lack its start lock; None up to version 0.4.0."""
    is_reached_final: bool = False
    """The sender has the recorded primary, which is down, and `reached` is the end of its WAL."""
    replicated: int = 0
    """The highest position that a member has confirmed to the recorded primary; 0 if unknown."""
    fallback: FallbackReport | None = None
    blocks_old_standby: bool = False
    """Versions up to 0.4.0 read ABSENT_STANDBY instead of the list in `policy`."""
    awaits_list_proof: bool = False
    """During a switchover: a promotion of the sender's standby would wait for a checkpoint."""
    is_unanswered: bool = False
    """The sender's server has not answered its latest poll."""
    is_hung: bool = False
    """The sender's primary does not respond, or its disk has stalled."""
    eviction: Eviction | None = None
    unattended: postgresql.Unattended | None = None
    """Added by the sender's node process."""
    replaces: int = 0
    """For the coordinator's node process; see `machine.succession`."""
    is_stalled: bool = False
    """The sender has a standby whose disk completes no write."""
    held_back_end: int = 0
    """During a switchover: the end of the WAL that a delayed or paused standby has received."""
    is_streaming: bool = False
    """The sender's standby receives WAL. Not sent up to 0.5.0."""

    @property
    def is_keeper_down(self) -> bool:
        """True if the sender's node process repeats the last payload of a silent keeper."""
        problems = postgresql.decode((self.published or {}).get(postgresql.KEY))
        is_reported = any(problem.code == PostgresqlCode.KEEPER_DOWN for problem in problems)
        return is_reported or self.unattended is not None

    def has_primary(self, record: PrimaryRecord) -> bool:
        """Return True if the sender's server runs as a primary on the timeline of `record`."""
        answer = None if self.answered is None else self.answered.answer
        return answer is not None and answer.timeline == record.timeline and not answer.position


def header(record: PrimaryRecord) -> str:
    """Encode `record` as the prefix of the state that a node sends in its heartbeats."""
    return f"1 {record.epoch} {record.system:x} {record.timeline} {record.node}"


def without_record(timeline: int | None) -> str:
    """Return the payload of a manager that has recorded no primary, with its server's timeline.

    An unknown timeline (None) could be any, so no version takes that payload for blank.
    """
    if timeline is None:
        return f"{NO_RECORD} ?"
    return f"{NO_RECORD} {timeline}" if timeline > 1 else NO_RECORD


def is_blank(text: str, timeline: int) -> bool:
    """Return True if a peer's state `text` shows no sign of an earlier primary or promotion.

    The peer must have recorded no primary, and its timeline must not be later than `timeline`.
    """
    found = re.fullmatch(rf"{NO_RECORD}(?: (\d{{1,10}}))?", text)
    return found is not None and int(found[1] or 0) <= timeline


def write(payload: KeeperPayload) -> str:
    record, answered, wal_position, reached, is_manual, *_ = payload
    text = header(record)
    if answered is not None:
        text += f" {answered.epoch} {_format_answer(answered.answer)}"
    if wal_position is not None:
        text += f" @{wal_position.timeline} {wal_position.position:x} {wal_position.is_final:d}"
    text += f" +{reached:x}" if reached else ""
    text += " off" if is_manual else ""
    extension = {
        "published": payload.published,
        "profile": payload.profile and [payload.profile.drawbacks.value, *payload.profile[1:]],
        "policy": encoded_policy(payload.policy),
        "disk": payload.disk,
        "confirmed": payload.is_confirmed,
        "lacks_standbys": payload.lacks_standbys,
        "awaits_proof": payload.awaits_list_proof,
        "held_back_end": payload.held_back_end,
        "unanswered": payload.is_unanswered,
        "hung": payload.is_hung,
        "streaming": payload.is_streaming,
        "stalled": payload.is_stalled,
        "eviction": payload.eviction,
        postgresql.UNATTENDED_KEY: payload.unattended,
        postgresql.REPLACES_KEY: payload.replaces,
        "pair": payload.pair,
        "fallback": payload.fallback,
        "restored": payload.is_restored,
        "split": payload.is_split,
        "declared": payload.is_declared,
        "declared_in": payload.declared_in,
        "asks_in": payload.asks_in,
        "outdated": payload.is_reached_outdated,
        "final": payload.is_reached_final,
        "replicated": payload.replicated,
        "stopped": payload.is_stopped,
        "extent": payload.extent and [*payload.extent[:3], payload.extent.branches[-BRANCHES_MAX:]],
    }
    present = {key: value for key, value in extension.items() if value}
    if payload.blocks_old_standby:
        present["real_policy"] = encoded_policy(payload.policy) or ()
        present["policy"] = encoded_policy(CommitPolicy(ABSENT_STANDBY, waits=False)) or ()
    if payload.unlock_notice is not None:
        present["unlock"] = payload.unlock_notice
    text += f" {json.dumps(present, separators=(',', ':'))}" if present else ""
    return postgresql.fitted(text)


def _format_answer(answer: Candidate | None) -> str:
    if answer is None:
        return f"0 0 0 {_NONE}"
    state = _FORK if answer.is_fork else _USABLE if answer.was_there else _LATE
    return f"{answer.system:x} {answer.timeline} {answer.position:x} {state}"


def _object(text: str | None) -> dict[str, Any]:
    try:
        found = json.loads(text or "{}")
    except (ValueError, RecursionError):
        return {}
    return found if isinstance(found, dict) else {}


def _profile(value: object) -> CandidateProfile | None:
    match value:
        case [int(bits), str(name), int(promoted_in), bool(has_fetched), int(promoted_at), *more]:
            drawbacks = Drawback(bits & (~Drawback.NONE).value)
            is_stale, can_fetch = more[:1] == [True], more[1:2] == [True]
            return CandidateProfile(
                drawbacks, name, promoted_in, has_fetched, promoted_at, is_stale, can_fetch
            )
    return None


def _disk(value: object) -> StandbyDisk | None:
    match value:
        case [int(sync_ms), bool(can_succeed), *more]:
            return StandbyDisk(sync_ms, can_succeed, more[:1] == [True])
    return None


def _eviction(value: object) -> Eviction | None:
    match value:
        case [int(epoch), bool(accepts_loss), *_]:
            return Eviction(epoch, accepts_loss)
    return None


def _unattended(value: object) -> postgresql.Unattended | None:
    return next((state for state in postgresql.Unattended if state == value), None)


def _extent(value: object) -> WalExtent | None:
    match value:
        case [int(system), int(timeline), int(position), [*rows], *_]:
            pairs = (
                row for row in rows if isinstance(row, list) and [*map(type, row)] == [int] * 2
            )
            return WalExtent(system, timeline, position, tuple((x, y) for x, y in pairs))
    return None


@lru_cache(maxsize=32)  # each change of one payload delivers all of them again
def read(text: str, node: str) -> KeeperPayload | None:
    """Decode the PostgreSQL state that `node` has sent; None if it is empty or unparsable."""
    found = _read.fullmatch(text)
    if found is None:
        return None
    record = PrimaryRecord(int(found[1]), int(found[2], 16), int(found[3]), found[4])
    wal_position = None
    if found[10] is not None:
        wal_position = WalPosition(int(found[10]), int(found[11], 16), is_final=found[12] == "1")
    extension = _object(found[15])
    published, profile = extension.get("published"), _profile(extension.get("profile"))
    answered = None
    if found[5] is not None:
        numbers, state = (int(found[6], 16), int(found[7]), int(found[8], 16)), found[9]
        answer = Candidate(node, *numbers, state == _FORK, state != _LATE, profile)
        answered = DetachedState(int(found[5]), None if state == _NONE else answer)
    return KeeperPayload(
        record,
        answered,
        wal_position,
        reached=int(found[13] or "0", 16),
        is_manual=found[14] is not None,
        published=published if isinstance(published, dict) else None,
        profile=profile,
        disk=_disk(extension.get("disk")),
        policy=policy_of(extension.get("real_policy", extension.get("policy"))),
        blocks_old_standby="real_policy" in extension,
        is_confirmed=extension.get("confirmed") is True,
        lacks_standbys=extension.get("lacks_standbys") is True,
        awaits_list_proof=extension.get("awaits_proof") is True,
        held_back_end=held if isinstance(held := extension.get("held_back_end"), int) else 0,
        is_unanswered=extension.get("unanswered") is True,
        is_hung=extension.get("hung") is True,
        is_streaming=extension.get("streaming") is True,
        is_stalled=extension.get("stalled") is True,
        eviction=_eviction(extension.get("eviction")),
        unattended=_unattended(extension.get(postgresql.UNATTENDED_KEY)),
        replaces=no if isinstance(no := extension.get(postgresql.REPLACES_KEY), int) else 0,
        pair=pair_report_of(extension.get("pair")),
        fallback=_fallback(extension.get("fallback")),
        is_restored=extension.get("restored") is True,
        is_split=extension.get("split") is True,
        is_declared=extension.get("declared") is True,
        declared_in=epoch if isinstance(epoch := extension.get("declared_in"), int) else 0,
        is_reached_outdated=extension.get("outdated") is True,
        is_reached_final=extension.get("final") is True,
        replicated=end if isinstance(end := extension.get("replicated"), int) else 0,
        unlock_notice=notice if isinstance(notice := extension.get("unlock"), int) else None,
        is_stopped=extension.get("stopped") is True,
        extent=_extent(extension.get("extent")),
        asks_in=asked if isinstance(asked := extension.get("asks_in"), int) else 0,
    )
