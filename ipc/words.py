"""Constants of the control socket: type bytes, field names and limits.

They are separate from `messages` so that a client does not load code that only the daemon needs.
"""

from collections.abc import Mapping
from typing import Final

REGISTER: Final = "0"
STATUS_CHANGE: Final = "2"
NODE_LIST: Final = "3"
VARIABLE: Final = "v"
NATIVE: Final = "q"

IN_TRANSITION: Final = "5"
BAD: Final = "6"
OK: Final = "7"
TIMED_OUT: Final = "8"
NODES_PUSH: Final = "4"
"""Frame type of the node list that subscribed clients receive after each change."""
NATIVE_PUSH: Final = "q"
"""Frame type of quorumdog's own notifications, which have no pgpool equivalent."""

SOCKET_PREFIX: Final = ".s.PGPOOLWD_CMD."
TOO_MANY_CLIENTS: Final = "too many clients, try again"
NO_DESCRIPTOR: Final = "no free descriptor, try again"
"""Clients recognize these two refusals by their text, so it must not change."""

AUTH_KEY_FIELD: Final = "IPCAuthKey"
TEXT_MAX: Final = 200
"""Maximum length of a name or a reason from a client, in characters."""
NAME_MAX: Final = 63
"""Maximum length of the name under which a client registers, in characters."""

DEAD_STATUS: Final = 1
ALIVE_STATUS: Final = 2
STARTED_STATUS: Final = 3

INT_VALUE: Final = 1
BOOL_VALUE: Final = 3
"""`ValueDataType` of a boolean variable, sent as 0 or 1. pgpool's type 2 (text) is unused."""


class Indexed(dict[str, object]):
    """A JSON object in which `find` needs no search."""

    def __init__(self, body: Mapping[str, object]) -> None:
        for key, value in body.items():
            self.setdefault(bare(key), value)


def find(body: Mapping[str, object], field: str) -> object:
    """Return the value of the first key in `body` that matches `field`, or None.

    Case is ignored, as in pgpool, and so are hyphens and underscores: `dryRun` is `dry_run`.
    """
    wanted = bare(field)
    if type(body) is Indexed:
        return body.get(wanted)
    return next((value for key, value in body.items() if bare(key) == wanted), None)


def bare(key: str) -> str:
    return key.lower().replace("-", "").replace("_", "")
