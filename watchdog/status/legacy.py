"""The one decoder of English text, for what released versions send or store without a code.

0.1.0 and 0.2.0 identify reasons by their text, so `reason` derives a code from it. The other
functions extract details that the released formats carry only in a text, such as an alarm's remedy.

Released versions also match text in this version's peer messages, history pages and replies.
The public constants below list that text, and must not be reworded while a cluster may contain an
old node. If a constant is a prefix, the text after it may change.
"""

import re
from collections.abc import Collection
from typing import Final

from watchdog.status.reasons import Reason, ReasonCode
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
VIP_ANSWERS: Final = "the VIP still answers"
"""Part of the reason why the standby of a pair does not take over from its unreachable peer."""
NOT_PREPARED: Final = "it has been neither prepared nor cloned"
"""Part of the reason why a node without a PostgreSQL database is ineligible."""
FAILING: Final = "failing"
"""The start of a check's `pending` text while it has failures that do not count yet."""
RESET_REMEDY: Final = "; after the repair: quorumdog service reset "
"""The advice at the end of the alarm SERVICE_FAILED, which is not sent to the peers."""

_REMEDY: Final = (
    r"[;:] (?=(?:run `|set |check the |see |remove |stop it|install |make sure |put both |turn off "
    r"|chown |chmod |switch off |correct |if this recurs|use |after the repair))"
)
_SERVER_SUBJECTS: Final = ("it ", "the server ", "the standby ")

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


def has_pending_failure(pending: str) -> bool:
    return pending.startswith(FAILING)


def is_unprepared(text: str) -> bool:
    return NOT_PREPARED in text


def is_about_a_vip(text: str) -> bool:
    """Return whether the text of the alarm NOT_READY blames a VIP, rather than a hook or disk."""
    return text.startswith("VIP ")


def without_subject(node: str, text: str) -> str:
    return text.removeprefix(f"{node} ")


def without_reset_remedy(text: str) -> str:
    return text.partition(RESET_REMEDY)[0]


def start_error(why: str) -> str | None:
    """Return the error in the reason of a service's failure; None unless its start failed."""
    action, _, error = why.partition(": ")
    return error if action == "start" else None


def split_remedy(message: str) -> tuple[str, str]:
    """Return the cause in an alarm or warning, and the remedy at its end; "" if it has none."""
    cause, remedy, *_ = *re.split(_REMEDY, message, maxsplit=1), ""
    return cause, remedy


def attributed(node: str, message: str) -> tuple[str, str]:
    """Split an alarm or warning into cause and remedy, and name `node` for readers elsewhere."""
    cause, remedy = split_remedy(message)
    named = re.sub(r"(?<= )here\b|(?<=^PostgreSQL)(?=:)", f" on {node}", cause)
    named = named.replace("  on ", " on ").replace("this node", node)
    return f"on {node}, {cause}" if named == cause else named, remedy.replace("this node", node)


def attributed_to_server(node: str, cause: str, remedy: str) -> tuple[str, str]:
    """Name `node` in the cause and the remedy that its PostgreSQL manager has published."""
    subject = next(filter(cause.startswith, _SERVER_SUBJECTS), "")
    text = f"PostgreSQL on {node}{'' if subject else ':'} {cause.removeprefix(subject)}"
    return text, remedy.replace(" there", f" on {node}").replace("that node", node)


def conflicting_addresses(text: str) -> tuple[str, str]:
    """Return the VIP and the other machine's MAC address in an alarm's text; "" if not there."""
    words = (word.strip("(),;") for word in text.split())
    addresses = (word for word in words if word.count(".") == 3 or word.count(":") > 1)
    return next(addresses, ""), next(addresses, "")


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
