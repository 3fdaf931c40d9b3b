"""The conditions that the probes of the VIPs, the comparison of networks and drills find."""

from typing import Final

from watchdog.conditions.codes import Code, Severity
from watchdog.conditions.model import Condition, Impact

TITLE: Final = "Networks, probes and drills"
SAMPLES: Final = {"runner": "b"}

DRILL_RUNNING: Final = Condition(
    Code.DRILL_RUNNING,
    Severity.NOTE,
    Impact.NONE,
    blocks_switchover=False,
    meaning="A drill is moving the VIPs from node to node, so short interruptions are expected.",
    confirm="`quorumdog history` lists its switchovers.",
    cause="`quorumdog drill` is running on {runner}, and moves the VIPs",
    remedy="",
)
