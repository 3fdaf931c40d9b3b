"""Encodes a `ResourceReport` for the control socket, and decodes it. No I/O.

Released versions expect it in the `own` object of a health report, under other names. A manager and
its node process may run different versions, so that format stays, but only this module and `ipc`
know it. A new field that is a non-negative integer needs no change in either.
"""

from typing import Any, Final

from ipc.messages import NodeHealth
from watchdog.child.resource_api import HandoverProgress, ResourceReport
from watchdog.status.reasons import Reason, ReasonCode

HANDOVER_KEYS: Final = ("needed", "heir", "done", "successor", "failure")
"""The JSON keys for the first fields of `HandoverProgress`. The others are in `manager`."""
NUMBERS: Final = ResourceReport._fields[ResourceReport._fields.index("pulse") :]
"""The fields that travel in `ManagerDetails.numbers`, under their own names."""


def encode_report(report: ResourceReport) -> dict[str, object]:
    return {
        "verdict": "alive",
        "reason": report.warning,
        "elsewhere": report.ineligible_text,
        "veto": report.unsuitable,
        "note": report.payload,
        "consent": report.ready_epoch,
        "preparation": dict(zip(HANDOVER_KEYS, report.handover, strict=False)),
        "manager": {
            "code": report.ineligible_code,
            "form": report.ineligible_form,
            "occurrence": report.warning_occurrence,
            "failure_cause": report.handover.cause,
            "failure_remedy": report.handover.remedy,
            "completed": report.completed_epoch,
            "record": report.record,
            "sync_ms": report.sync_ms,
            "measured_ms": report.measured_ms,
            "promised_until_ms": report.promised_until_ms,
            "killable": report.is_killable,
            "postmaster": report.postmaster,
            **{name: getattr(report, name) for name in NUMBERS},
        },
    }


def decode_report(own: NodeHealth) -> ResourceReport:
    """The verdict is ignored, because the managers of all versions send "alive"."""
    details = own.manager
    numbers: dict[str, Any] = {name: value for name, value in details.numbers if name in NUMBERS}
    progress = HandoverProgress(*(getattr(own.preparation, key) for key in HANDOVER_KEYS))
    return ResourceReport(
        ineligible=Reason(ReasonCode(details.code), own.elsewhere) if own.elsewhere else None,
        unsuitable=own.veto,
        ready_epoch=own.consent,
        completed_epoch=details.completed,
        handover=progress._replace(cause=details.failure_cause, remedy=details.failure_remedy),
        payload=own.note,
        record=details.record,
        warning=own.reason,
        sync_ms=details.sync_ms,
        measured_ms=details.measured_ms,
        promised_until_ms=details.promised_until_ms,
        is_killable=details.killable,
        postmaster=details.postmaster,
        ineligible_form=details.form,
        warning_occurrence=details.occurrence,
        **numbers,
    )
