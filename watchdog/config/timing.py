"""The election's timing profiles, the values derived from them, and their safety constraints.

A value that is not configured comes from the profile. Two values default to their smallest safe
setting: `hard`, the deadline for releasing the VIPs, and `promise`, the time for which a voter
refuses other candidates. All values depend only on the configuration file, never on the machine
(docs/internals/election.md, "Timers and the inequalities"). This module uses milliseconds; `Timing`
uses nanoseconds.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Final

from watchdog.core.settings import covering_ms, promise_covers
from watchdog.timing.instant import MS
from watchdog.timing.intervals import Timing

SCHEDULINGS: Final = ("rt", "nice", "normal")
LATE_MS: Final = {"rt": 10, "nice": 64, "normal": 241}
"""The largest measured scheduling delay of the node process in ms, by scheduling class."""
SLACK_LEAST_MS: Final = {"rt": 20, "nice": 80, "normal": 250}
"""The smallest permitted allowance for scheduling delays (`slack`) in ms, by scheduling class."""
SLACK_RAISED_MS: Final = {"rt": 0, "nice": 80, "normal": 300}
"""The minimum default of `slack`, the allowance for scheduling delays, by scheduling class.

If the timing profile has a smaller value, it is raised to this many ms.
"""
FSYNC_MS: Final = 12
"""The slowest disk write that the timing profiles allow for."""
WATCHDOG_MARGIN_MS: Final = 200
"""Time for the reset of the machine after the hardware watchdog has expired."""
VALUE_MAX_MS: Final = 600_000


@dataclass(frozen=True, slots=True)
class TimingProfile:
    """A preset of election timings, in milliseconds.

    `deesc` is the timeout of the hook that runs on releasing the VIPs, if such a hook is set.
    """

    beacon: int
    repeat: int
    soft: int
    deesc: int
    drop: int
    slack: int
    ticket: int
    slot: int
    jitter: int
    window: int
    reach: int
    vote_wait: int
    retry_min: int
    retry_max: int
    min_left: int
    rtt_max: int = 4
    probe: int = 30
    reserve: int = 500
    standdown: int = 1_000
    failback_delay: int = 60_000
    escalation_timeout: int = 10_000
    watchdog: int = 0
    """The hardware watchdog timeout in ms that the profile assumes; 0 if it assumes no watchdog."""


_DEFAULT: Final = TimingProfile(
    beacon=200, repeat=50, soft=900, deesc=500, drop=100, slack=100, ticket=200,
    slot=100, jitter=30, window=200, reach=700, vote_wait=400, retry_min=50, retry_max=150,
    min_left=360,
)  # fmt: skip

PROFILES: Final[Mapping[str, TimingProfile]] = {
    "default": _DEFAULT,
    "fast": TimingProfile(
        beacon=100, repeat=25, soft=420, deesc=200, drop=50, slack=50, ticket=80,
        slot=60, jitter=15, window=120, reach=350, vote_wait=200, retry_min=30, retry_max=90,
        min_left=160, probe=20,
    ),
    "extreme": TimingProfile(
        beacon=25, repeat=8, soft=130, deesc=50, drop=10, slack=20, ticket=30,
        slot=40, jitter=5, window=80, reach=100, vote_wait=100, retry_min=10, retry_max=40,
        min_left=50, probe=10,
    ),
    "relaxed": TimingProfile(
        beacon=500, repeat=100, soft=4000, deesc=700, drop=100, slack=100, ticket=400,
        slot=150, jitter=30, window=300, reach=3800, vote_wait=800, retry_min=100, retry_max=300,
        min_left=1000, rtt_max=20,
    ),
    "wan": TimingProfile(
        beacon=1000, repeat=250, soft=5000, deesc=1800, drop=100, slack=100, ticket=1500,
        slot=750, jitter=100, window=1500, reach=4000, vote_wait=2000, retry_min=250,
        retry_max=750, min_left=2000, rtt_max=300, reserve=1000,
    ),
    "watchdog": replace(_DEFAULT, ticket=1400, watchdog=2000),
}  # fmt: skip

WATCHDOG_OPTIONAL: Final = ("relaxed", "wan")
"""The profiles whose `hard` grows if there is a hardware watchdog."""

DERIVED: Final = ("ticket", "hard", "promise", "reserve")
FIELDS: Final = tuple(name.removesuffix("_ns") for name in Timing.__slots__ if name.endswith("_ns"))
"""The names of all timing values, each of which may be overridden."""


def timing_for(
    profile: str,
    *,
    hook: bool,
    scheduling: str = "rt",
    gate: bool = False,
    has_watchdog: bool = False,
    watchdog_ms: int | None = None,
    overrides_ms: Mapping[str, int] | None = None,
) -> Timing:
    """Return the election timing for `profile`. Raises ValueError for an unknown name.

    `watchdog_ms` replaces the hardware watchdog timeout that the profile assumes or derives.
    """
    explicit = dict(overrides_ms or {})
    _refuse_unknown(profile, scheduling, explicit)
    row = PROFILES[profile]
    ms = {name: getattr(row, name) for name in FIELDS if name not in DERIVED}
    ms["deesc"] = row.deesc if hook else 0
    ms["slack"] = max(row.slack, SLACK_RAISED_MS[scheduling])
    ms.update(explicit)
    if row.watchdog and watchdog_ms is not None:
        row = replace(row, watchdog=watchdog_ms)
    least_hard = 0
    if has_watchdog and profile in WATCHDOG_OPTIONAL:
        row = replace(row, watchdog=watchdog_ms or least_watchdog_ms(ms))
        least_hard = kept_open_ms(ms, row.watchdog)
    _derive(ms, row, scheduling, least_hard, gate=gate)
    ms.update(explicit)
    # Configured values are used even if they are unsafe; `violations` then reports them.
    return Timing(**{f"{name}_ns": value * MS for name, value in ms.items()})


def _refuse_unknown(profile: str, scheduling: str, explicit: Mapping[str, int]) -> None:
    if profile not in PROFILES:
        raise ValueError(f"unknown timing profile {profile!r}; there are {', '.join(PROFILES)}")
    if scheduling not in SCHEDULINGS:
        raise ValueError(f"unknown scheduling {scheduling!r}; there are {', '.join(SCHEDULINGS)}")
    if unknown := sorted(explicit.keys() - set(FIELDS)):
        raise ValueError(f"unknown timing {', '.join(unknown)}; there are {', '.join(FIELDS)}")


def _derive(
    ms: dict[str, int], row: TimingProfile, scheduling: str, least_hard: int, *, gate: bool
) -> None:
    """Add to `ms` the timeouts that are computed from others, such as the VIP release deadline."""
    reset = ms["beacon"] + row.watchdog + WATCHDOG_MARGIN_MS if row.watchdog else 0
    ticket = row.ticket
    if reset:
        ticket = min(ticket, max(_DEFAULT.ticket, reset - ms["soft"] - ms["slack"]))
    ticket = max(ticket, ms["deesc"] + ms["drop"])
    if gate and scheduling != "rt":
        ticket = max(ticket, _up(_ticket_least(ms["rtt_max"], scheduling), 10))
    ms.setdefault("ticket", ticket)
    held = max(ms["deesc"] + ms["drop"], ms["ticket"])
    ms.setdefault("hard", max(ms["soft"] + held + ms["slack"], reset, least_hard))
    ms.setdefault("promise", _round_promise(promise_least(ms["hard"])))
    ms.setdefault("reserve", min(row.reserve, ms["promise"] // 2))


def least_watchdog_ms(ms: Mapping[str, int]) -> int:
    """Return the shortest watchdog timeout that outlasts teardown, and half of it the lease."""
    teardown = ms["soft"] + ms["deesc"] + ms["drop"] + ms["slack"]
    return max(2 * _up(ms["soft"], 1000), _up(teardown, 1000))


def kept_open_ms(ms: Mapping[str, int], watchdog_ms: int) -> int:
    """Return a `hard` with which the guardian can keep the hardware watchdog open.

    It has room for a renewal and two timeouts of the device, which clock slew stretches by 1/11.
    """
    device_ms = min(watchdog_ms, _up(ms["soft"], 1000))
    return ms["beacon"] + _up(2 * device_ms * 12 // 11 + 1, 10)


def promise_least(hard_ms: int) -> int:
    """Return the shortest safe time, in ms, for which a voter must refuse other candidates.

    That time must cover `hard_ms`, the coordinator's deadline for releasing the VIPs.
    """
    least = covering_ms(hard_ms)
    assert promise_covers(least, hard_ms)
    return least


def _round_promise(least_ms: int) -> int:
    step = 5 if least_ms < 700 else 10 if least_ms < 5_000 else 50
    return _up(least_ms, step)


def _up(value: int, step: int) -> int:
    return -(-value // step) * step


def _ticket_least(rtt_max_ms: int, scheduling: str) -> int:
    return rtt_max_ms + 2 * LATE_MS[scheduling]


def violations(
    timing: Timing,
    *,
    scheduling: str,
    gate: bool,
    watchdog_ms: int = 0,
) -> list[str]:
    """Describe each violated timing inequality. `watchdog_ms` is 0 without a hardware watchdog."""
    ms = in_ms(timing)
    found = _ranges(ms)
    if found:
        return found
    found += _soft(ms, scheduling)
    found += _hard(ms, scheduling)
    found += _watchdog(ms, watchdog_ms) if watchdog_ms else []
    found += _gate(ms, scheduling) if gate else []
    return found + _reach(ms) + _slots(ms) + _min_left(ms)


def in_ms(timing: Timing) -> dict[str, int]:
    return {name: getattr(timing, f"{name}_ns") // MS for name in FIELDS}


_MAY_BE_ZERO: Final = ("deesc", "jitter", "retry_min", "standdown", "failback_delay")


def _ranges(ms: Mapping[str, int]) -> list[str]:
    found = []
    for name, value in ms.items():
        least = 0 if name in _MAY_BE_ZERO else 1
        most = 86_400_000 if name == "failback_delay" else VALUE_MAX_MS
        if not least <= value <= most:
            found.append(f"{name} = {value} ms, must be between {least} and {most} ms")
    if ms["repeat"] > ms["beacon"]:
        found.append(f"repeat = {ms['repeat']} ms, must be <= beacon = {ms['beacon']} ms")
    if ms["retry_min"] > ms["retry_max"]:
        found.append(
            f"retry = {ms['retry_min']}-{ms['retry_max']} ms, the first must not be the larger"
        )
    return found


def _soft(ms: Mapping[str, int], scheduling: str) -> list[str]:
    """Return error messages if the lease is too short to survive packet loss.

    It must survive 3 lost heartbeats (2 without real-time scheduling), and also 8 lost retries.
    """
    late = LATE_MS[scheduling]
    times = 4 if scheduling == "rt" else 3
    return _at_most(
        f"I1: {times}*beacon + rtt_max + late(scheduling {scheduling})",
        [times * ms["beacon"], ms["rtt_max"], late], "soft", ms["soft"],
    ) + _at_most(
        "I1: beacon + 8*repeat + rtt_max",
        [ms["beacon"], 8 * ms["repeat"], ms["rtt_max"]], "soft", ms["soft"],
    )  # fmt: skip


def _hard(ms: Mapping[str, int], scheduling: str) -> list[str]:
    """Return error messages if the VIPs might still be up when another node can be elected."""
    held = max(ms["deesc"] + ms["drop"], ms["ticket"])
    found = _at_most(
        "I2: soft + max(deesc + drop, ticket) + slack",
        [ms["soft"], held, ms["slack"]], "hard", ms["hard"],
    )  # fmt: skip
    least = SLACK_LEAST_MS[scheduling]
    if ms["slack"] < least:
        found.append(
            f"I2: slack = {ms['slack']} ms, must be >= {least} ms with scheduling {scheduling}"
        )
    if not promise_covers(ms["promise"], ms["hard"]):
        found.append(
            f"I3: promise = {ms['promise']} ms, must be >= hard*(1+rho)/(1-rho) + 20 ="
            f" {ms['hard']}*1.01/0.99 + 20 = {promise_least(ms['hard'])} ms"
        )
    return found


def _watchdog(ms: Mapping[str, int], watchdog_ms: int) -> list[str]:
    return _at_most(
        "I5: beacon + watchdog timeout + margin",
        [ms["beacon"], watchdog_ms, WATCHDOG_MARGIN_MS], "hard", ms["hard"],
    )  # fmt: skip


def _gate(ms: Mapping[str, int], scheduling: str) -> list[str]:
    found = _at_most(
        "I6: ticket + soft + slack", [ms["ticket"], ms["soft"], ms["slack"]], "hard", ms["hard"]
    )
    return found + _at_most(
        f"I6: rtt_max + 2*late(scheduling {scheduling})",
        [ms["rtt_max"], 2 * LATE_MS[scheduling]], "ticket", ms["ticket"],
    )  # fmt: skip


def _reach(ms: Mapping[str, int]) -> list[str]:
    return _at_most(
        "I8: 3*beacon + rtt_max", [3 * ms["beacon"], ms["rtt_max"]], "reach", ms["reach"],
        strict=True,
    ) + _at_most(
        "I8: reach + beacon", [ms["reach"], ms["beacon"]], "promise", ms["promise"], strict=True
    )  # fmt: skip


def _slots(ms: Mapping[str, int]) -> list[str]:
    return _at_most(
        "I9: jitter + 2*rtt_max + 2*fsync",
        [ms["jitter"], 2 * ms["rtt_max"], 2 * FSYNC_MS], "slot", ms["slot"],
    ) + _at_most("I9: 2*slot", [2 * ms["slot"]], "window", ms["window"])  # fmt: skip


def _min_left(ms: Mapping[str, int]) -> list[str]:
    return _at_most(
        "I10: beacon + rtt_max", [ms["beacon"], ms["rtt_max"]], "min_left", ms["min_left"]
    ) + _at_most(
        "I10: min_left + rtt_max + beacon",
        [ms["min_left"], ms["rtt_max"], ms["beacon"]], "soft", ms["soft"],
    )  # fmt: skip


def _at_most(
    what: str, terms: list[int], name: str, bound: int, *, strict: bool = False
) -> list[str]:
    total = sum(terms)
    if total < bound or (total == bound and not strict):
        return []
    shown = " + ".join(map(str, terms))
    shown = shown if len(terms) == 1 else f"{shown} = {total}"
    sign = "<" if strict else "<="
    return [f"{what} = {shown} ms, must be {sign} {name} = {bound} ms"]


def outage_ms(timing: Timing) -> tuple[int, int, int]:
    """Return the best, median and worst client outage in ms if the coordinator dies silently.

    Voters first refuse other candidates for a fixed time after the last heartbeat, which was up to
    one period before the failure. The election then adds jitter, up to three round trips and the
    disk writes of one vote.
    """
    ms = in_ms(timing)
    best = ms["promise"] - ms["beacon"] + ms["rtt_max"] // 3
    median = ms["promise"] - ms["beacon"] // 2 + ms["jitter"] // 2 + ms["rtt_max"] + FSYNC_MS
    disk = 4 * FSYNC_MS + LATE_MS["rt"]
    worst = ms["promise"] + ms["jitter"] + 3 * ms["rtt_max"] + disk
    return best, median, worst
