"""Reads the parameters and timeouts that an OCF agent or a systemd unit declares. No I/O.

systemd enforces a unit's timeouts itself. The limits that are derived from them only guard against
a systemd that hangs, so they exceed the longest time that systemd would allow.
"""

import re
from collections.abc import Mapping
from typing import Final, NamedTuple
from xml.etree import ElementTree as ET

from watchdog.plan.services import MonitorPlan

UNITS_MS: Final = {"ms": 1, "msec": 1, "m": 60_000, "min": 60_000, "h": 3_600_000, "hr": 3_600_000}
TIME_MAX_MS: Final = 86_400_000
"""The longest time that the configuration file accepts."""
BEGIN: Final = "<resource-agent"
END: Final = "</resource-agent>"
_time: Final = re.compile(r"\s*(\d{1,9})\s*([a-z]*)").match


class AgentParameter(NamedTuple):
    is_required: bool
    default: str
    summary: str


class AgentMetadata(NamedTuple):
    """The parameters and actions that an agent declares. Unspecified times are 0."""

    parameters: Mapping[str, AgentParameter]
    timeouts_ms: Mapping[str, int]
    """The recommended timeout of each supported action."""
    monitors: Mapping[int, MonitorPlan]
    """The monitor of each check level; if there are several, the most frequent one."""


def parse_xml(output: str) -> ET.Element:
    """Return the <resource-agent> element in the output of an agent. Raises ValueError."""
    begin, end = output.find(BEGIN), output.rfind(END)
    if not 0 <= begin < end:
        raise ValueError("it has no <resource-agent> element")
    try:
        return ET.fromstring(output[begin:end] + END)  # noqa: S314 without DTD, so no entities
    except ET.ParseError as error:
        raise ValueError(f"its XML is invalid: {error}") from None


def read(output: str) -> AgentMetadata:
    """Parse the XML in the output of an agent's `meta-data` action. Raises ValueError."""
    root = parse_xml(output)
    actions = root.findall("actions/action")
    monitors = [
        MonitorPlan(int(row.get("depth") or 0), _ms(row, "interval"), _ms(row, "timeout"))
        for row in actions
        if row.get("name") == "monitor"
    ]
    monitors.sort(key=lambda monitor: (monitor.every_ms > 0, -monitor.every_ms))
    return AgentMetadata(
        {row.get("name", ""): _parameter(row) for row in root.findall("parameters/parameter")},
        {row.get("name", ""): _ms(row, "timeout") for row in actions},
        {monitor.level: monitor for monitor in monitors if monitor.level >= 0},
    )


def _parameter(row: ET.Element) -> AgentParameter:
    content = row.find("content")
    return AgentParameter(
        is_required=row.get("required") in {"1", "true"},
        default="" if content is None else content.get("default", ""),
        summary=" ".join(row.findtext("shortdesc", "").split()),
    )


def _ms(row: ET.Element, key: str) -> int:
    found = _time(row.get(key, ""))
    return min(int(found[1]) * UNITS_MS.get(found[2], 1000), TIME_MAX_MS) if found else 0


# --- the timeouts of a systemd unit

START_COMMANDS: Final = ("ExecCondition", "ExecStartPre", "ExecStart", "ExecStartPost")
STOP_COMMANDS: Final = ("ExecStop", "ExecStopPost")
TIMEOUT_PROPERTIES: Final = ",".join(
    ("TimeoutStartUSec,TimeoutStopUSec,TimeoutUSec,NotifyAccess", *START_COMMANDS, *STOP_COMMANDS)
)
MARGIN_MS: Final = 10_000
LIMIT_MIN_MS: Final = 100_000
"""The minimum time that quorumdog allows for starting or stopping a unit. A systemd job may have to
wait for other units, however short its own timeout is."""
HOUR_MS: Final = 3_600_000
UNLIMITED_MS: Final = 24 * HOUR_MS
SYSTEMD_UNITS_MS: Final = {"us": 0, "ms": 1, "s": 1_000, "min": 60_000, "h": HOUR_MS}
"""The units of systemd's time spans below one day."""


def unit_limits_ms(shown: str) -> dict[str, int]:
    """Return the limits for `start` and `stop`, from a unit's TIMEOUT_PROPERTIES.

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
    total_ms = sum(
        float(number) * SYSTEMD_UNITS_MS.get(unit, UNLIMITED_MS) for number, unit in parts
    )
    return min(round(total_ms), UNLIMITED_MS)
