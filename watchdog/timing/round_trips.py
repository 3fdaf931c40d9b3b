"""Builds the warning about network round trips that are too long for the configured timing.

If round trips are much longer than `rtt_max`, elections may never succeed, and the failover times
that `quorumdog check` prints are wrong. Both `status` and `check` print the warning.
"""

from collections.abc import Mapping
from typing import Final

MARGIN_MS: Final = 5
"""Tolerance for the latency that a busy host adds; too small to affect an election."""
WAN_MS: Final = 300
"""The longest round trip, in ms, that the "wan" timing profile allows for."""


def too_long(measured_ms: Mapping[str, float | None], rtt_max_ms: int) -> str:
    """Return a warning about peers whose round trip exceeds `rtt_max_ms`; "" if there are none."""
    limit_ms = rtt_max_ms * 5 // 4 + MARGIN_MS
    far = {name: ms for name, ms in measured_ms.items() if ms is not None and ms > limit_ms}
    if not far:
        return ""
    found = ", ".join(f"{ms:.0f} ms to {name}" for name, ms in far.items())
    if rtt_max_ms < WAN_MS:
        advice = 'set timing = "wan" in [cluster] on every node'
    else:
        advice = (
            "no timing profile supports this latency: choose voters that are nearer to each other"
        )
    return (
        f"round trips are too long for this timing, which allows for {rtt_max_ms} ms: {found}. "
        f"Elections may fail, and the times that `quorumdog check` prints are wrong; {advice}"
    )
