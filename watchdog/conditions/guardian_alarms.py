"""The alarms of the guardian, which does not load the catalogue.

Its packet has a fixed layout: the name of the alarm, and one text. That text is the field `detail`.
An alarm that is missing here can end with a remedy, so it travels on as text. The VIP of
ARP_CACHE comes from the preceding packet (`packets.QUOTED_CLAIM`).
"""

from typing import Final

from watchdog.conditions import claims, host, postgresql_failover, vips
from watchdog.conditions.alarms import code_of
from watchdog.conditions.model import Condition
from watchdog.conditions.occurrence import TEXT_ONLY, Occurrence

SAMPLES: Final = {"detail": "exit code 1", "vip": "203.0.113.7"}

ARP_CACHE: Final = vips.ARP_CACHE.variant(
    cause="a network cache answers for {vip} like a live host, and would block a failover",
    remedy="turn off ARP suppression for it",
)
DE_ESCALATION_FAILED: Final = vips.DE_ESCALATION_FAILED.variant(
    cause="the de-escalation hook failed: {detail}", remedy=""
)
HOOK_NOT_REPEATED: Final = vips.HOOK_NOT_REPEATED.variant(
    cause="the escalation hook failed when it was run again: {detail}", remedy=""
)
GATE_FAILED: Final = vips.GATE_FAILED.variant(cause="{detail}", remedy="")
GATE_WAS_GONE: Final = vips.GATE_WAS_GONE.variant(cause="{detail}", remedy="")
LEDGER_FAILED: Final = host.LEDGER_FAILED.variant(cause="{detail}", remedy="")
OFF_FAILED: Final = vips.OFF_FAILED.variant(cause="{detail}", remedy="")
PORT_NOT_GATED: Final = postgresql_failover.PORT_NOT_GATED.variant(cause="{detail}", remedy="")
SENTINEL_LOST: Final = host.SENTINEL_LOST.variant(cause="{detail}", remedy="")
VIP_CLAIMED: Final = vips.VIP_CLAIMED.variant(cause="{detail}", remedy="")
VIP_LEFT_OUT: Final = vips.VIP_LEFT_OUT.variant(cause="{detail}", remedy="")
VIP_WAS_GONE: Final = vips.VIP_WAS_GONE.variant(cause="{detail}", remedy="")
VIP_WAS_LEFT: Final = vips.VIP_WAS_LEFT.variant(cause="{detail}", remedy="")
WATCHDOG_FAILED: Final = host.WATCHDOG_FAILED.variant(cause="{detail}", remedy="")

_BY_CODE: Final = {str(one.code): one for one in [*vars().values()] if isinstance(one, Condition)}


def occurrence_of(alarm: str, detail: str, claim: bytes) -> Occurrence:
    variant = _BY_CODE.get(code_of(alarm))
    if variant is ARP_CACHE:
        return ARP_CACHE.report(**claims.fields_of(claim)).occurrence if claim else TEXT_ONLY
    return variant.report(detail=detail).occurrence if variant else TEXT_ONLY
