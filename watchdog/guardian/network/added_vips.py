"""Checks that VIPs added by a reload are unused, both on this host and on the network.

These checks block, so they use their own sockets and run outside the event loop.
"""

import contextlib
from collections.abc import Callable
from typing import Final

from watchdog.guardian.network.vip import VipSet, missing_capabilities
from watchdog.plan.model import VipPlan
from watchdog.timing import clock
from watchdog.timing.instant import MS, SECOND

PROBES: Final = 3
PROBE_MIN_NS: Final = 50 * MS
"""Minimum wait for answers; longer than in a failover, because no client is waiting."""


def problem(added: tuple[VipPlan, ...], fresh: tuple[VipPlan, ...]) -> str:
    """Return why `added` VIPs cannot be used here, or "". The `fresh` ones have new addresses."""
    missing = missing_capabilities() if added else []
    if missing:
        return f"a VIP needs {' and '.join(missing)}: grant that, and restart the daemon"
    for vip in added:
        with contextlib.closing(VipSet.unwatched((vip,))) as one:
            why, present = one.problem(), one.present() if vip in fresh else 0
        if why:
            return why
        if present < 0:
            return "the addresses of this machine cannot be listed; try again"
        if present:
            return (
                f"{vip.address} ([vip.{vip.name}]) is already an address of this machine: remove "
                f"it (`ip addr del`), or choose another one"
            )
    return ""


def conflict(vips: tuple[VipPlan, ...], probe_ns: int) -> str:
    """Probe the network for `vips`. Return a description of a conflict or an error, or ""."""
    readers: dict[int, Callable[[], None]] = {}
    claims: list[str] = []
    client = VipSet(
        vips, readers.__setitem__, readers.__delitem__, lambda how, _: claims.append(how)
    )
    with contextlib.closing(client):
        for _ in range(PROBES):
            why = client.probe()
            if why:
                return f"cannot ask whether another machine has an added VIP: {why}"
            clock.pause(max(probe_ns, PROBE_MIN_NS) / SECOND)
            for read in list(readers.values()):
                read()
            if claims:
                return (
                    f"another machine answers for an added VIP: {claims[0]}; remove the address "
                    f'there, or set cluster.on_conflict = "takeover"'
                )
    return ""
