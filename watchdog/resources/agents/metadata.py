"""Parses the meta-data of an OCF agent or a fence agent. No I/O."""

import re
from collections.abc import Mapping
from typing import Final, NamedTuple
from xml.etree import ElementTree as ET

from watchdog.plan.services import MonitorPlan

UNITS_MS: Final = {"ms": 1, "msec": 1, "m": 60_000, "min": 60_000, "h": 3_600_000, "hr": 3_600_000}
TIME_MAX_MS: Final = 86_400_000
"""The longest time that the configuration file accepts."""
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


def read(output: str) -> AgentMetadata:
    """Parse the XML in the output of an agent's `meta-data` action. Raises ValueError."""
    begin, end = output.find("<resource-agent"), output.rfind(END)
    if not 0 <= begin < end:
        raise ValueError("it has no <resource-agent> element")
    try:
        root = ET.fromstring(output[begin:end] + END)  # noqa: S314 without DTD, so no entities
    except ET.ParseError as error:
        raise ValueError(f"its XML is invalid: {error}") from None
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
