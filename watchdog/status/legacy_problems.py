"""Decodes the problems and alarms that arrive only as text, without a usable `Occurrence`.

The released formats carry a cause and its remedy as one text, in the sender's perspective. Peers up
to 0.5.0 send nothing else, and nor does a variant that quotes a `{message}`. No result may feed a
decision. If a pattern does not match, the reader sees the sender's own words, and the remedy from
the catalogue.
"""

import re
from typing import Final

from watchdog.status.legacy import RESET_REMEDY

_REMEDY: Final = (
    r"[;:] (?=(?:run `|set |check the |see |remove |stop it|install |make sure |put both |turn off "
    r"|chown |chmod |switch off |correct |if this recurs|use |after the repair|run: "
    r"|check that cluster|stop and disable |when they run again|restore a backup|put the file "
    r"|move it |free some space"
    r"|look for `|wait for a primary|try again|`quorumdog (?:key save|check)` (?:restores|shows)))"
    r"|\. (?=Switch off |Upgrade it|Give both |If the (?:other nodes use|keeper cannot)|To accept )"
)
_REPLICA_REMEDY: Final = r"( on (\S+) [^;()]*\([^;()]*); ([^()]*)(\)|$)"
_SERVER_SUBJECTS: Final = ("it ", "the server ", "the standby ")


def without_reset_remedy(text: str) -> str:
    return text.partition(RESET_REMEDY)[0]


def split_remedy(message: str) -> tuple[str, str]:
    """Return the cause in an alarm or warning, and the remedy at its end; "" if it has none."""
    cause, remedy, *_ = *re.split(_REMEDY, message, maxsplit=1), ""
    return cause, remedy[:1].lower() + remedy[1:]


def split_runner_failure(failure: str) -> tuple[str, str]:
    """Split "cannot ...: CAUSE; REMEDY", or "db on b ... (CAUSE; REMEDY)", which may be cut."""
    if local := re.fullmatch(r"(cannot [^()]*); ((?:check|set|see|move|remove|give) .*)", failure):
        return local[1], local[2]
    quoted = re.findall(_REPLICA_REMEDY, failure)
    remedies = (f"on {node}, {remedy}" for _, node, remedy, end in quoted if end)
    return re.sub(_REPLICA_REMEDY, r"\1)", failure), "; ".join(remedies)


def attributed(node: str, message: str) -> tuple[str, str]:
    """Split an alarm or warning into cause and remedy, and name `node` for readers elsewhere."""
    cause, remedy = split_remedy(message)
    named = re.sub(r"(?<= )here\b|(?<=^PostgreSQL)(?=:)", f" on {node}", cause)
    named = named.replace("  on ", " on ").replace("this node", node)
    remedy = re.sub(r" here$", f" on {node}", remedy).replace("this node", node)
    return f"on {node}, {cause}" if named == cause else named, remedy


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
