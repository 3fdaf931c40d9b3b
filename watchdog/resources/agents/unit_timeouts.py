"""Derives how long to wait for a unit's start and stop from the unit's own timeouts. No I/O.

systemd enforces those timeouts itself. The limits here only guard against a systemd that hangs, so
they exceed the longest time that systemd would allow.
"""

import re
from typing import Final

START_COMMANDS: Final = ("ExecCondition", "ExecStartPre", "ExecStart", "ExecStartPost")
STOP_COMMANDS: Final = ("ExecStop", "ExecStopPost")
PROPERTIES: Final = ",".join(
    ("TimeoutStartUSec,TimeoutStopUSec,TimeoutUSec,NotifyAccess", *START_COMMANDS, *STOP_COMMANDS)
)
MARGIN_MS: Final = 10_000
LIMIT_MIN_MS: Final = 100_000
"""A job may also wait for other units, however short the unit's own timeout is."""
HOUR_MS: Final = 3_600_000
UNLIMITED_MS: Final = 24 * HOUR_MS
UNITS_MS: Final = {"us": 0, "ms": 1, "s": 1_000, "min": 60_000, "h": HOUR_MS}
"""The units of systemd's time spans below one day."""


def limits_ms(shown: str) -> dict[str, int]:
    """Return the limits for `start` and `stop`, given the PROPERTIES from `systemctl show`.

    A timeout applies to each command, and to the exit after SIGTERM. A unit that may send
    notifications can extend it with EXTEND_TIMEOUT_USEC, as MariaDB does during crash recovery.
    """
    rows = [line.partition("=")[::2] for line in shown.splitlines()]
    found = dict(rows)
    can_extend = found.get("NotifyAccess", "none") != "none"

    def limit(name: str, steps: int, extension_ms: int) -> int:
        step_ms = _span_ms(found.get(name) or found.get("TimeoutUSec", ""))
        total_ms = steps * step_ms + MARGIN_MS + (extension_ms if can_extend else 0)
        return min(max(total_ms, LIMIT_MIN_MS), UNLIMITED_MS)

    starts = sum(name in START_COMMANDS and bool(value) for name, value in rows)
    stops = sum(name in STOP_COMMANDS and bool(value) for name, value in rows)
    return {
        "start": limit("TimeoutStartUSec", max(starts, 1), UNLIMITED_MS),
        "stop": limit("TimeoutStopUSec", stops + 1, HOUR_MS),
    }


def _span_ms(text: str) -> int:
    """Parse a time span such as `1min 30s`. One of a day or more counts as unlimited."""
    if text in ("infinity", "0"):
        return UNLIMITED_MS
    parts = re.findall(r"(\d+(?:\.\d+)?)([a-z]+)", text)
    total_ms = sum(float(number) * UNITS_MS.get(unit, UNLIMITED_MS) for number, unit in parts)
    return min(round(total_ms), UNLIMITED_MS)
