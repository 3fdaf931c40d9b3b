"""One full and one minimal message of every kind, for the tests that work with bytes.

The full ones are frozen in tests/compatibility: never change one, add another.
"""

import string
from dataclasses import replace
from random import Random
from typing import Final, cast

from watchdog.core.effects import HardState
from watchdog.core.members.membership import MemberEntry, Membership
from watchdog.core.messages import (
    GONE_NO,
    Beacon,
    CheckReply,
    CheckRequest,
    Grant,
    Hello,
    HistoryReply,
    HistoryRequest,
    KeyOffer,
    KeyState,
    MaintenanceEntry,
    MembersRequest,
    Message,
    Nack,
    PreVote,
    PreVoteReply,
    Ready,
    Release,
    ResignReply,
    ResignRequest,
    StateReply,
    StateRequest,
    Tenure,
    TickleReply,
    TickleRequest,
    Transfer,
    Vote,
    WorkRequest,
)
from watchdog.timing.instant import Instant

INC: Final = bytes(range(16))
OTHER_INC: Final = bytes(range(16, 32))
CLUSTER_ID: Final = bytes(range(100, 132))
DIGEST: Final = bytes(range(200, 232))
AUTHKEY: Final = bytes(range(64, 96))
NONCE: Final = bytes(range(12))
TERM: Final = 1_770_000_000_123
TENURE: Final = Tenure("alpha", INC, 7)
SENT: Final = Instant(123_456_789_012_345, 123_456_700_000_000)
DRAIN: Final = MaintenanceEntry(
    "drain", "beta", TERM, "alpha", 7_200_000, 60_000, "root", "new disk"
)


def largest_store():
    """Entries for 31 members and 16 services, with the longest names and incompressible texts."""
    rng = Random(1)

    def word(size):
        return "".join(rng.choices(string.ascii_lowercase + string.digits, k=size))

    def entry(kind, node, author, for_ms):
        by, reason = (
            "".join(chr(rng.randrange(0x20000, 0x2A000)) for _ in range(n)) for n in (64, 200)
        )
        return MaintenanceEntry(kind, node, rng.randrange(2**41), author, for_ms, 0, by, reason)

    nodes, services = [word(63) for _ in range(31)], [word(32) for _ in range(16)]
    subjects = [("pause", None), ("switchover", nodes[0]), *(("drain", node) for node in nodes)]
    entries = [entry(kind, node, rng.choice(nodes), 2**62) for kind, node in subjects]
    for name in services:
        entries.append(entry("stop", name, "", 2**62))
        entries.append(entry("restart", name, rng.choice(nodes), 0))
        entries.append(entry("reset", name, "", 0))
    return tuple(entries)


MEMBER_ENTRIES: Final = (
    MemberEntry("alpha", "10.0.0.11", 9000, 3),
    MemberEntry("beta", "10.0.0.12", 9000, 2, witness=True),
)
JOINT: Final = Membership(
    1,
    TERM,
    4,
    (MEMBER_ENTRIES[0], MemberEntry("beta", "fd00::2", 9001, 2, joining=True)),
    MEMBER_ENTRIES,
)

FULL: Final[tuple[Message, ...]] = (
    Hello(
        inc=INC,
        cluster_id=CLUSTER_ID,
        proto=1,
        digest=DIGEST,
        seq=12,
        hard_ms=1200,
        promise_ms=1250,
        priority=100,
        witness=False,
        eligible=True,
        standing_down=False,
        quorum_connected=True,
        state="STANDBY",
        leader="beta",
        term=TERM,
        healthy=True,
        verdicts=("gamma",),
        alarms=("clock: rate of gamma is off by 0.6 %",),
        config_digests=(("cluster", bytes(8)), ("timing", bytes(range(8)))),
        unfit="upstream: none of 2 targets answers",
        vetoed=True,
        unwatched=True,
    ),
    PreVote(rid=1, next_term=TERM + 1, tenure=TENURE, priority=100, hard_ms=1200, digest=DIGEST),
    PreVoteReply(rid=1, ok=False, term=TERM, reason="promise", retry_ms=640),
    Vote(
        term=TERM + 1,
        tenure=TENURE,
        round=1,
        sent=SENT,
        hard_ms=1200,
        digest=DIGEST,
        transfer=Tenure("beta", OTHER_INC, 3),
    ),
    Beacon(
        term=TERM,
        tenure=TENURE,
        round=4321,
        sent=SENT,
        hard_ms=1200,
        digest=DIGEST,
        epoch=TERM - 5,
    ),
    Grant(term=TERM, tenure=TENURE, round=4321, sent=SENT, voter_inc=OTHER_INC, is_vote=False),
    Nack(term=TERM + 2, leading=True, reason="promise to gamma"),
    Release(tenure=Tenure("alpha", INC, GONE_NO), term=TERM, successor="beta", gone=True),
    Transfer(tenure=TENURE),
    Ready(tenure=TENURE, ok=False, reason="hook /etc/quorumdog/up.sh is world-writable"),
    ResignRequest(rid=9, target="beta", reason="änderung", by_verdict=False),
    ResignReply(rid=9, ok=True, reason=""),
    StateRequest(rid=10, seq=11),
    StateReply(
        rid=10,
        inc=OTHER_INC,
        seq=44,
        term=TERM,
        max_promise_ms=7200,
        amnesiac=False,
        digest=DIGEST,
        wall_ms=TERM + 90,
        remembered_seq=11,
    ),
    HistoryRequest(rid=11, before=4321, until_ms=TERM),
    HistoryReply(rid=11, wall_ms=TERM, before=4000, data=(INC, OTHER_INC), fault="disk"),
    WorkRequest(rid=12, work=DRAIN),
    CheckRequest(rid=14, check="db", settings=(("every", "1s"),), uid=1000),
    CheckReply(rid=14, outcome="done", text="every=1s", left_ms=600_000),
    KeyState(INC, OTHER_INC, NONCE, DIGEST, proofs=(DIGEST,), saved=True, fault="disk"),
    KeyOffer(after=INC, key=DIGEST),
    MembersRequest(rid=13, base=MEMBER_ENTRIES, entries=JOINT.entries, by="root"),
    TickleRequest(rid=15, connections=bytes(range(36))),
    TickleReply(rid=15),
)
"""Sorted by the numbers of their kinds."""

GROWN: Final[dict[str, Message]] = {
    "Hello-vips-down": replace(cast("Hello", FULL[0]), vips_down=2),
    "Hello-claimants": replace(cast("Hello", FULL[0]), claimants=(bytes(range(22)),)),
    "Hello-findings": replace(
        cast("Hello", FULL[0]), findings=(("disk_slow", "250 ms"),), unreachable=("gamma",)
    ),
    "Hello-stopping": replace(
        cast("Hello", FULL[0]), stop_ms=75_000, stopping=True, restarting=True, may_exit=("gamma",)
    ),
    "Hello-left-out": replace(cast("Hello", FULL[0]), left_out=("beta", "gamma")),
    "Hello-foreign": replace(cast("Hello", FULL[0]), foreign=(bytes(range(22)), bytes(22))),
    "Hello-hook-runs": replace(cast("Hello", FULL[0]), hook_runs=True),
    "Hello-history": replace(cast("Hello", FULL[0]), history=True),
    "Hello-work": replace(
        cast("Hello", FULL[0]),
        work=(DRAIN, MaintenanceEntry("pause", None, TERM + 1, "beta", 0, 0, "alice", "")),
    ),
    "Hello-rotates": replace(cast("Hello", FULL[0]), rotates=True),
    "Hello-note": replace(cast("Hello", FULL[0]), payload="1 7f3a 2 alpha"),
    "Hello-sets-checks": replace(cast("Hello", FULL[0]), sets_checks=True),
    "Hello-tickles": replace(cast("Hello", FULL[0]), tickles=True),
    "TickleRequest-remaining": TickleRequest(0, bytes(range(36)), remaining=2),
    "Hello-heir": replace(cast("Hello", FULL[0]), can_succeed=True),
    "Hello-membership": replace(cast("Hello", FULL[0]), address="10.0.0.11 9000", membership=JOINT),
    "Grant-stored": replace(cast("Grant", FULL[5]), stored=DIGEST),
    "Release-prepared": Release(TENURE, TERM, "beta", gone=False, was_on=True, prepared=TERM),
    "HistoryRequest-moves": HistoryRequest(rid=11, before=4321, until_ms=TERM, moves=True),
}
"""One message for each field that is newer than the first release, frozen under this name."""

BARE: Final[tuple[Message, ...]] = (
    Hello(
        inc=INC,
        cluster_id=CLUSTER_ID,
        proto=1,
        digest=DIGEST,
        seq=0,
        hard_ms=0,
        promise_ms=0,
        priority=0,
        witness=True,
        eligible=False,
        standing_down=False,
        quorum_connected=False,
        state="LOADING",
        leader=None,
        term=0,
        healthy=False,
    ),
    Vote(term=1, tenure=TENURE, round=1, sent=Instant(0, 0), hard_ms=0, digest=DIGEST),
    Release(tenure=TENURE, term=0, successor=None, gone=False),
    ResignRequest(rid=0, target=None, reason="", by_verdict=True),
)
"""Messages in which every field that may be empty or nil is so."""

RECORD: Final = HardState(
    seq=44,
    term=TERM,
    voted_for="beta",
    max_promise_ms=1250,
    digest=DIGEST,
    members=(("alpha", 2), ("beta", 3), ("gamma", 2)),
    old_members=(("alpha", 1), ("delta", 1)),
)
RECORD_WITH_LIST: Final = replace(RECORD, members=(("alpha", 3),), membership=JOINT)
