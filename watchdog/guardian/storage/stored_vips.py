"""The on-disk list of VIPs and routes that this guardian may have added, for use after a crash.

The configuration file is not reliable for that, because it may have been edited since. A VIP is
listed from before it is added until it is confirmed gone. Addresses do not survive a reboot, so a
list from an earlier boot is ignored, and the file is not synced.
"""

import contextlib
import json
import os
from typing import Any, Final

from watchdog.guardian.network.routes import RouteSet
from watchdog.guardian.network.vip import VipSet, packed_of
from watchdog.guardian.programs import processes
from watchdog.guardian.storage import locks
from watchdog.plan.model import VIP_LIST_SIZE_MAX, RoutePlan, VipPlan, routes_from
from watchdog.system.file_checks import open_own, read_own

FILE: Final = "guardian.vips"
SIZE_MAX: Final = VIP_LIST_SIZE_MAX
VIP_FIELDS: Final = 5
"""Released versions reject a longer row. A VIP can be removed without its label."""


def write(data_dir: str, vips: tuple[VipPlan, ...], routes: tuple[RoutePlan, ...] = ()) -> str:
    """Replace the stored VIP list atomically. Return an error message, or ""."""
    path = os.path.join(data_dir, FILE)
    rows = [vip[:VIP_FIELDS] for vip in vips]
    try:
        with open(open_own(path + ".new"), "w", encoding="ascii") as file:
            file.truncate()
            json.dump({"boot": processes.boot_id(), "routes": routes, "vips": rows}, file)
        os.rename(path + ".new", path)
    except OSError as error:
        return f"cannot write {path}: {error.strerror}"
    return ""


def read(data_dir: str) -> tuple[VipPlan, ...] | None:
    """Return the stored VIPs, or None if the file is missing, untrusted or from an earlier boot."""
    try:
        vips = tuple(VipPlan(*row) for row in _load(data_dir)["vips"])
        return vips if all(map(packed_of, vips)) else None
    except (OSError, ValueError, TypeError, KeyError):
        return None


def remove_routes(data_dir: str) -> str:
    """Remove the stored routes of a dead guardian. Return the errors, or ""."""
    try:
        with contextlib.closing(RouteSet(routes_from(_load(data_dir)["routes"]))) as routes:
            return routes.remove()
    except (OSError, ValueError, TypeError, KeyError):
        return ""  # there is no list, or one of a version without routes


def _load(data_dir: str) -> dict[str, Any]:
    stored: dict[str, Any] = json.loads(read_own(os.path.join(data_dir, FILE), SIZE_MAX))
    return stored if stored["boot"] == processes.boot_id() else {}


def forget(data_dir: str) -> None:
    """Delete the stored VIP list, once all its VIPs are confirmed gone."""
    with contextlib.suppress(OSError):
        os.unlink(os.path.join(data_dir, FILE))


def remove(vips: tuple[VipPlan, ...], own: set[str]) -> str:
    """Remove the VIPs of a dead guardian. Return a description of what remains, or "".

    An address is kept if it is now a node address (`own`), or reserved by a running guardian.
    """
    left = VipSet.unwatched(
        tuple(vip for vip in vips if vip.address not in own and not locks.is_reserved(vip))
    )
    with contextlib.closing(left):
        return left.remove()
