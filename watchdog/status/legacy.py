"""Decodes the text that released versions send or store in place of a code or a field.

Callers prefer the code or field, and use these functions only if it is absent. For example, 0.1.0
and 0.2.0 identify reasons by their text, so `reason` derives a code from it.

Released versions also match text in this version's peer messages, history pages and replies.
The public constants below list that text, and must not be reworded while a cluster may contain an
old node. If a constant is a prefix, the text after it may change.
"""

import re
from collections.abc import Collection
from functools import lru_cache
from typing import Final, TypedDict

from watchdog.status import reasons
from watchdog.status.reasons import Reason, ReasonCode, ReasonForm
from watchdog.status.voters import VoterReply
from watchdog.status.workload_roles import RoleCode

NOT_HERE: Final = reasons.NOT_HERE
POSTGRESQL: Final = NOT_HERE + reasons.SERVER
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
STORED_NOTICE: Final = "running with the stored membership, not the file's: "
"""The start of the notice that the stored member list overrides the configured one."""
RESET_REMEDY: Final = "; after the repair: quorumdog service reset "
"""The advice at the end of the alarm SERVICE_FAILED, which is not sent to the peers."""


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
_FORMS: Final = {form.value: form for form in ReasonForm if form}
_FORM_PREFIXES: Final = {
    f"{POSTGRESQL}a standby": ReasonForm.SERVER_IS,
    f"{POSTGRESQL}an old primary": ReasonForm.SERVER_IS,
    f"{POSTGRESQL}waits ": ReasonForm.SERVER_DOES,
    POSTGRESQL + reasons.IT: ReasonForm.SERVER_IT,
    POSTGRESQL: ReasonForm.SERVER,
    SERVICE: ReasonForm.SERVICE,
    NOT_HERE: ReasonForm.ELSEWHERE,
    reasons.SERVER: ReasonForm.UNATTENDED,
}


class ReasonFields(TypedDict):
    reason: str
    reason_code: ReasonCode
    reason_form: str


def reason_in(row: ReasonFields) -> Reason:
    return reason(row["reason_code"], row["reason"], row.get("reason_form", ""))


@lru_cache(maxsize=64)  # each peer repeats its reason in every status message
def reason(code: str, text: str, form: str = "") -> Reason:
    """Return a received or stored reason. Derive a missing code or an unusable form from `text`."""
    known = ReasonCode(code) if code else _derive_code(text)
    if form in _FORMS and text.startswith((sent := Reason(known, text, _FORMS[form])).prefix):
        return sent
    return Reason(known, text, _derive_form(known, text) if text else ReasonForm.NONE)


def _derive_form(code: ReasonCode, text: str) -> ReasonForm:
    if prefix := next(filter(text.startswith, _FORM_PREFIXES), ""):
        return _FORM_PREFIXES[prefix]
    if text.endswith((LEAVES_CLUSTER, HANDED_OVER)):
        return ReasonForm.NONE  # only `move_form` knows which node the text must name
    return ReasonForm.LABELLED if text.startswith(f"{code}: ") else ReasonForm.PLAIN


def _derive_code(text: str) -> ReasonCode:
    if text.startswith(SERVICE) and " could not be stopped" in text.split(": ")[1]:
        return ReasonCode.SERVICE_STOP_FAILED
    if prefix := next(filter(text.startswith, _PREFIXES), ""):
        return _PREFIXES[prefix]
    if IS_LOST in text:
        return ReasonCode.SILENT
    return _TEXTS.get(text) or ReasonCode(text.partition(WOKE_LATE)[0].partition(": ")[0])


def has_pending_failure(pending: str) -> bool:
    return pending.startswith(FAILING)


def scheduling_delay_ms(text: str) -> tuple[int, int]:
    """Return the stall and the CPU steal in a reason's text, if no log event has them as fields."""
    found = re.match(r"(\d{1,15}) ms late(?:, (\d{1,15}))?", text.partition(WOKE_LATE)[2])
    return (int(found[1]), int(found[2] or 0)) if found else (0, 0)


def move_form(form: str, text: str, former: str) -> ReasonForm:
    """Return the form of the reason for a move from `former`. Derive a missing one from `text`."""
    derived = {
        former + LEAVES_CLUSTER: ReasonForm.REMOVAL,
        former + HANDED_OVER: ReasonForm.HANDED_OVER,
    }
    return _FORMS.get(form) or derived.get(text, ReasonForm.PLAIN)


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


def refusal_clause(text: str) -> str:
    """Return the reason of a `transfer_refused` log event up to 0.5.0 as a clause."""
    return reason("", text.removeprefix("is not eligible: ")).clause


def verdict_message(text: str) -> str:
    """Return the logged reason of a verdict; "" if it is only the placeholder for a missing one."""
    return "" if re.fullmatch(r"reported dead by uid \d+", text) else text


def is_promotion(action: str, text: str) -> bool:
    """Return whether a logged action of the PostgreSQL manager was a promotion."""
    return action == "promote" or text == PROMOTE


def warning_code(warning: str, alarms: Collection[str]) -> str:
    """Derive the code of a status warning from its text and the names of the node's alarms."""
    if HAS_ALARMS in warning or warning.partition(": ")[0] in alarms:
        return "alarm"
    return "postgresql" if "PostgreSQL" in warning else "other"


def members_notice(sent: str | None, notices: Collection[str]) -> str:
    """Return the start-up notice about the member list. If none was `sent`, search `notices`."""
    if sent is not None:
        return sent
    return next((text for text in notices if text.startswith(STORED_NOTICE)), "")


def is_unknown_request(refusal: str) -> bool:
    """Return whether a daemon refused a request because it is too old to support it."""
    return "unknown verb" in refusal
