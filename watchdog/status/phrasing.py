"""Fits a text that another node or process has rendered into a sentence for the local reader.

The released formats carry a cause and its remedy as one text, in the sender's perspective. These
functions take text and return text, and no result may feed a decision. If a pattern does not match,
the reader sees the sender's own words, and the remedy from the catalogue.
"""

import re
from typing import Final

from watchdog.status.legacy import NOT_HERE, POSTGRESQL, RESET_REMEDY, WOKE_LATE, prefix_of

_REMEDY: Final = (
    r"[;:] (?=(?:run `|set |check the |see |remove |stop it|install |make sure |put both |turn off "
    r"|chown |chmod |switch off |correct |if this recurs|use |after the repair))"
)
_SERVER_SUBJECTS: Final = ("it ", "the server ", "the standby ")


def detail(text: str) -> str:
    """Return a reason's text without its category prefix and its "; it woke ... late" suffix."""
    text = text.partition(WOKE_LATE)[0]
    prefix = prefix_of(text)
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


def refusal_clause(text: str) -> str:
    """Return the reason of a `transfer_refused` log event as a clause."""
    return clause(text.removeprefix("is not eligible: "))


def verdict_message(text: str) -> str:
    """Return the logged reason of a verdict; "" if it is only the placeholder for a missing one."""
    return "" if re.fullmatch(r"reported dead by uid \d+", text) else text
