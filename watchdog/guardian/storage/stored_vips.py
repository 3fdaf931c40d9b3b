"""The stored list of the VIPs that this guardian may have added, for the clean-up after its death.

The configuration file cannot say that, because it may have been edited since. A VIP is in the list
before it is added, and until it is confirmed gone. Addresses do not survive a start of the machine,
so the list of an earlier boot is ignored, and it need not survive a power cut.
"""

import contextlib
import json
import os
from typing import Final

from watchdog.guardian.network.vip import VipSet, packed_of
from watchdog.guardian.storage import ledger, locks
from watchdog.plan.model import VipPlan

FILE: Final = "guardian.vips"
SIZE_MAX: Final = 16384
BOOT_ID: Final = "/proc/sys/kernel/random/boot_id"


def write(data_dir: str, vips: tuple[VipPlan, ...]) -> str:
    """Replace the list as a whole. Returns the error text."""
    path = os.path.join(data_dir, FILE)
    try:
        with open(ledger.open_own(path + ".new"), "w", encoding="ascii") as file:
            file.truncate()
            json.dump({"boot": _boot(), "vips": vips}, file)
        os.rename(path + ".new", path)
    except OSError as error:
        return f"cannot write {path}: {error.strerror}"
    return ""


def read(data_dir: str) -> tuple[VipPlan, ...] | None:
    """The list; None if there is none of this boot that only the guardian could have written."""
    try:
        stored = json.loads(ledger.read_own(os.path.join(data_dir, FILE), SIZE_MAX))
        vips = tuple(VipPlan(*row) for row in stored["vips"])
        return vips if stored["boot"] == _boot() and all(map(packed_of, vips)) else None
    except (OSError, ValueError, TypeError, KeyError):
        return None


def forget(data_dir: str) -> None:
    """All VIPs are confirmed gone: their addresses are free for other uses."""
    with contextlib.suppress(OSError):
        os.unlink(os.path.join(data_dir, FILE))


def remove(vips: tuple[VipPlan, ...], own: set[str]) -> str:
    """Remove these VIPs of a dead guardian. Returns what is still there.

    An address stays if it is the `own` one of a node now, or if a running guardian has reserved it.
    """
    left = VipSet.unwatched(
        tuple(vip for vip in vips if vip.address not in own and not locks.is_reserved(vip))
    )
    with contextlib.closing(left):
        return left.remove()


def _boot() -> str:
    try:
        with open(BOOT_ID, encoding="ascii") as file:
            return file.read().strip()
    except OSError:
        return ""
