"""Compatibility with quorumdog 0.1.0 and 0.2.0, which identify reasons by their English text.

Those versions send and store reasons without a code, so `reason` derives one from the text. The
other functions extract details that only a text has, also in versions up to 0.4.0.

Those versions also match text in this version's peer messages, history pages and status replies.
The public constants below list that text, and must not be reworded while a cluster may contain an
old node. If a constant is a prefix, the text after it may change.
"""

import re
from collections.abc import Collection
from typing import Final

from watchdog.status.reasons import Reason, ReasonCode
from watchdog.status.two_node import VIP_ANSWERS
from watchdog.status.voters import VoterReply
from watchdog.status.workload_roles import RoleCode

NOT_HERE: Final = "not here: "
POSTGRESQL: Final = f"{NOT_HERE}PostgreSQL: "
SERVICE: Final = f"{NOT_HERE}service "
DRAINED: Final = "drained "
SCHEDULED_SWITCHOVER: Final = "planned switchover "
PRIORITY_LOWERED: Final = "priority lowered"
FIRST_SEEN: Final = "first seen"
FELL_SILENT: Final = "fell silent"
IS_LOST: Final = " is lost: "
NODE_DIED: Final = "its node process died"
LEAVES_CLUSTER: Final = " leaves the cluster"
"""The end of "NODE leaves the cluster", the reason of a switchover before NODE is removed."""
HANDED_OVER: Final = " handed over"
"""The end of the reason "NODE handed over", logged if that coordinator never held the VIPs."""
WOKE_LATE: Final = "; it woke "
"""Introduces a scheduling delay at the end of a reason, as in "...; it woke 900 ms late"."""
GUARDIAN_DEAD: Final = "the guardian is dead"
"""The reason that is logged when the backup (sentinel) process has removed the VIPs."""
PROMOTE: Final = "promote the server"
"""The text by which older versions recognize a PostgreSQL promotion in the event history."""
HAS_ALARMS: Final = " has alarms: "
"""The text after the peer's name in a status warning about that peer's alarms."""

_PREFIXES: Final = {
    POSTGRESQL: ReasonCode.POSTGRESQL,
    SERVICE: ReasonCode.SERVICE_FAILED,
    NOT_HERE: ReasonCode.ELSEWHERE,
    DRAINED: ReasonCode.DRAINED,
    SCHEDULED_SWITCHOVER: ReasonCode.SCHEDULED_SWITCHOVER,
    FELL_SILENT: ReasonCode.SILENT,
}
_TEXTS: Final = {
    PRIORITY_LOWERED: ReasonCode.PRIORITY_LOWERED,
    FIRST_SEEN: ReasonCode.FIRST_SEEN,
    NODE_DIED: ReasonCode.NODE_DIED,
    GUARDIAN_DEAD: ReasonCode.GUARDIAN_LOST,
    "state lost": ReasonCode.STATE_LOST,
    "sitting out": ReasonCode.SITTING_OUT,
    "hears no quorum": ReasonCode.NO_QUORUM,
    "never seen": ReasonCode.NEVER_SEEN,
    "closed by the peer": ReasonCode.CLOSED_BY_PEER,
    "connection reset by the peer": ReasonCode.CLOSED_BY_PEER,
}


def reason(code: str, text: str) -> Reason:
    """Return a received or stored reason. If `code` is empty, derive it from `text`."""
    return Reason(ReasonCode(code) if code else _derive_code(text), text)


def _derive_code(text: str) -> ReasonCode:
    if text.startswith(SERVICE) and " could not be stopped" in text.split(": ")[1]:
        return ReasonCode.SERVICE_STOP_FAILED
    for prefix, code in _PREFIXES.items():
        if text.startswith(prefix):
            return code
    if IS_LOST in text:
        return ReasonCode.SILENT
    return _TEXTS.get(text) or ReasonCode(text.partition(WOKE_LATE)[0].partition(": ")[0])


def detail(text: str) -> str:
    """Return a reason's text without its category prefix and its "; it woke ... late" suffix."""
    text = text.partition(WOKE_LATE)[0]
    prefix = next((prefix for prefix in _PREFIXES if text.startswith(prefix)), None)
    return text.removeprefix(prefix) if prefix else text.partition(": ")[2] or text


def clause(text: str) -> str:
    """Return why a node is ineligible, without the prefixes that only older versions need."""
    if not text.startswith(POSTGRESQL):
        return text.removeprefix(NOT_HERE)
    why = text.removeprefix(POSTGRESQL)
    if why.startswith(("a standby", "an old primary")):
        return f"its PostgreSQL server is {why}"
    if why.startswith(("it ", "waits ")):
        return f"its PostgreSQL server {why.removeprefix('it ')}"
    return f"{why} (PostgreSQL)"


def scheduling_delay(text: str) -> str:
    """Return how late a process woke according to a reason's text, as in `900 ms late`; or ""."""
    return text.partition(WOKE_LATE)[2]


def scheduling_delay_ms(text: str) -> int:
    found = re.match(r"\d{1,15}", scheduling_delay(text))
    return int(found[0]) if found else 0


def is_member_removal(text: str, node: str) -> bool:
    """Return whether `text` is the reason of a switchover that precedes the removal of `node`."""
    return text == node + LEAVES_CLUSTER


def role_code(code: RoleCode, words: str) -> RoleCode:
    """Return a server's role. If `code` is empty, derive it from the `words` of version 0.4.0."""
    if code:
        return code
    if words in ("", "unknown"):
        return RoleCode.UNOBSERVED
    return RoleCode(words.partition(" (")[0].replace(" ", "_"))


def is_vip_answering(waiting: str) -> bool:
    """Return whether a pair's standby is `waiting` because its peer seems to hold the VIPs."""
    return VIP_ANSWERS in waiting


def refusal_clause(text: str) -> str:
    """Return the reason of a `transfer_refused` log event as a clause."""
    return clause(text.removeprefix("is not eligible: "))


def verdict_message(text: str) -> str:
    """Return the logged reason of a verdict; "" if it is only the placeholder for a missing one."""
    return "" if re.fullmatch(r"reported dead by uid \d+", text) else text


def exit_code(text: str) -> int | None:
    """Parse a logged `code -9`, `signal 9` or `exit code 1`. A signal is a negative code."""
    found = re.fullmatch(r"(?:exit )?(code|signal) (-?\d{1,9})", text)
    return int(found[2]) * (-1 if found[1] == "signal" else 1) if found else None


def voter_replies(text: str) -> list[VoterReply]:
    """Parse the `why` field of a `lease_lost` log event up to 0.4.0, which lacks `voters`."""
    grant = r"; (\S+): granted (?:none|one of (\d{1,15}) ms ago)"
    pattern = grant + r"(?:, (stopped)|, refuses \((\w+))?"
    return [
        VoterReply(name, int(age) if age else None, bool(stopped), refusal)
        for name, age, stopped, refusal in re.findall(pattern, text)
    ]


def exited_process(text: str) -> str:
    """Return the pid whose exit is the logged reason of a failed process check; "" if none."""
    found = re.search(r"\bpid (\d+)(?: ended| is exiting|; dying)", text)
    return found[1] if found else ""


def is_release_without_vips(text: str, node: str) -> bool:
    """Return whether the failover reason `text` implies that coordinator `node` never held VIPs."""
    return text == node + HANDED_OVER


def is_promotion(action: str, text: str) -> bool:
    """Return whether a logged action of the PostgreSQL manager was a promotion."""
    return action == "promote" or text == PROMOTE


def warning_code(warning: str, alarms: Collection[str]) -> str:
    """Derive the code of a status warning from its text and the names of the node's alarms."""
    if HAS_ALARMS in warning or warning.partition(": ")[0] in alarms:
        return "alarm"
    return "postgresql" if "PostgreSQL" in warning else "other"


def is_unknown_request(refusal: str) -> bool:
    """Return whether a daemon refused a request because it is too old to support it."""
    return "unknown verb" in refusal
