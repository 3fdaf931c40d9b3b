"""Tests which capabilities(7) this process has. Root in a container may lack any of them."""

from collections.abc import Mapping
from typing import Final

FOR_VIPS: Final = {"CAP_NET_ADMIN": 12, "CAP_NET_RAW": 13}
FOR_LOCKING_MEMORY: Final = {"CAP_IPC_LOCK": 14}
FOR_SWITCHING_USERS: Final = {"CAP_SETGID": 6, "CAP_SETUID": 7, "CAP_SETPCAP": 8}


def missing(needed: Mapping[str, int]) -> list[str]:
    """Return the names in `needed` whose bit is not in the effective set."""
    with open("/proc/self/status", "rb") as file:
        line = next(line for line in file if line.startswith(b"CapEff:"))
    held = int(line.split()[1], 16)
    return [name for name, bit in needed.items() if not held >> bit & 1]
