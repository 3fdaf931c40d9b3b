"""Counts connections and datagrams refused at the peer port, for `status` and the log.

A refused peer gets no reply other than a TLS alert. Each kind of refusal is logged at most once
every ten seconds, and only the last address is stored, so a flood costs little.
"""

from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum
from typing import Final

from watchdog.status.reply import RefusalCount
from watchdog.timing.instant import SECOND

REPORT_INTERVAL_NS: Final = 10 * SECOND


class RefusalKind(Enum):
    """Why a connection or datagram was refused. The value appears in `status` and in the log."""

    WRONG_KEY = "wrong_key"
    WRONG_NAME = "wrong_name"
    NOT_A_MEMBER = "not_a_member"
    NO_CERTIFICATE = "no_certificate"
    CERTIFICATE = "certificate"
    TLS_VERSION = "tls_version"
    NOT_TLS = "not_tls"
    BAD_RECORD = "bad_record"
    HANDSHAKE_TIMEOUT = "handshake_timeout"
    GAVE_UP = "gave_up"
    TOO_MANY = "too_many"
    PROTOCOL = "protocol"
    OLD_PROCESS = "old_process"
    BAD_EXIT_RELEASE = "bad_will"
    BAD_ROUND = "bad_round"
    UNKNOWN_ROUND = "unknown_round"
    REPLAYED_ROUND = "replayed_round"


@dataclass(slots=True)
class _Tally:
    count: int = 0
    address: str = ""
    detail: str = ""
    last_ns: int = 0
    reported_ns: int | None = None
    unreported: int = 0


Report = Callable[[RefusalKind, str, str, int], None]
"""Logging callback: (kind, address, detail, refusals since the last log line of that kind)."""


class RefusalCounter:
    def __init__(self, now_ns: Callable[[], int], report: Report | None = None) -> None:
        self._now_ns = now_ns
        self._report = report
        self._tallies: dict[RefusalKind, _Tally] = {}

    def record(
        self, kind: RefusalKind, address: str, detail: str, *, is_expected: bool = False
    ) -> None:
        """Count a refused connection or datagram, and log it (rate-limited) unless expected."""
        tally = self._tallies.setdefault(kind, _Tally())
        now_ns = self._now_ns()
        tally.count += 1
        tally.unreported += 1
        tally.address, tally.detail, tally.last_ns = address, detail, now_ns
        last = tally.reported_ns
        if is_expected:
            return
        if self._report is not None and (last is None or now_ns - last >= REPORT_INTERVAL_NS):
            self._report(kind, address, detail, tally.unreported)
            tally.reported_ns, tally.unreported = now_ns, 0

    def count(self, kind: RefusalKind) -> int:
        tally = self._tallies.get(kind)
        return 0 if tally is None else tally.count

    def snapshot(self) -> dict[str, RefusalCount]:
        now_ns = self._now_ns()
        return {
            kind.value: RefusalCount(
                count=tally.count,
                last_address=tally.address,
                last_ago_s=round((now_ns - tally.last_ns) / SECOND, 1),
                detail=tally.detail,
            )
            for kind, tally in self._tallies.items()
        }
