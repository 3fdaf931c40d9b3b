"""Shortens the texts inside a reason that have no fields, so that they fit into a sentence.

These functions take text and return text, and no result may feed a decision. If a pattern does not
match, the reader sees the original words. A `Reason` itself is worded by its form.
"""

import textwrap
from typing import Final

from watchdog.status import legacy

CAUSE_SIZE_MIN: Final = 40


def without_delay(detail: str) -> str:
    """Drop "; it woke ... late", which the guardian appends to the one text in its packet."""
    return detail.partition(legacy.WOKE_LATE)[0]


def start_error(why: str) -> str | None:
    """Return the error in the reason of a service's failure; None unless its start failed."""
    action, _, error = why.partition(": ")
    return error if action == "start" else None


def with_whole_remedy(text: str, size_max: int) -> str:
    """Shorten the cause, if the remedy in the last sentence then fits into `size_max`."""
    cause, _, remedy = text.rpartition(". ")
    room = size_max - len(f". {remedy}")
    if not CAUSE_SIZE_MIN <= room < len(cause):
        return text
    return f"{textwrap.shorten(cause, room, break_on_hyphens=False)}. {remedy}"
