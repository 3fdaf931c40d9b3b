"""Whether the nodes are too far apart for the configured timing, as text. Pure.

If round trips are much longer than `rtt_max`, elections may never succeed, or the times that
`quorumdog check` prints are wrong. Both `status` and `check` print this warning.
"""

from collections.abc import Mapping
from typing import Final

MARGIN_MS: Final = 5
"""More than a busy machine adds, and too little to matter in an election."""
WAN_MS: Final = 300
"""The `rtt_max` of `timing = "wan"`."""


def too_long(measured_ms: Mapping[str, float | None], rtt_max_ms: int) -> str:
    """The warning about peers with too long round trips, and what to do; "" if there are none."""
    limit_ms = rtt_max_ms * 5 // 4 + MARGIN_MS
    far = {name: ms for name, ms in measured_ms.items() if ms is not None and ms > limit_ms}
    if not far:
        return ""
    found = ", ".join(f"{ms:.0f} ms to {name}" for name, ms in far.items())
    if rtt_max_ms < WAN_MS:
        do = 'set timing = "wan" in [cluster] on every node'
    else:
        do = "no timing is made for that: choose voters that are nearer to each other"
    return (
        f"round trips are too long for this timing, which reckons with {rtt_max_ms} ms: {found}. "
        f"Elections may fail, and the times that `quorumdog check` prints do not hold; {do}"
    )
