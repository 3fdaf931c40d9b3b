"""Parses the temporary overrides of `check set NAME key=value`. No I/O.

The keys `every`, `timeout`, `fails`, `rises` and `window` apply to all probes of the check. A
number selects one probe, as in `2.every=10s`. Values have the same limits as in the configuration
file, and a timeout that is not set explicitly is capped at `every`. Two keys apply to the whole
check: `on_fail=report` only reports a failure, and `for=10m` sets when all overrides expire.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from watchdog.plan.model import EVERY_MIN_MS, TIMEOUT_MIN_MS, ProbePlan
from watchdog.timing import duration

DAY_MS: Final = 24 * 60 * 60 * 1000
COUNT_MAX: Final = 100
DIGITS_MAX: Final = 9
FOR_MIN_MS: Final = 1000
KEYS: Final = ("every", "timeout", "fails", "rises", "window")
"""The `check set` keys that apply to a probe."""
ON_FAIL: Final = "on_fail"
REPORT: Final = "report"
FOR: Final = "for"
ALL_KEYS: Final = (*KEYS, ON_FAIL, FOR)

_key: Final = re.compile(r"(?:([1-9]\d?)\.)?([a-z]+)").fullmatch


class SettingError(ValueError):
    """An argument of `quorumdog check set` is invalid; the message lists the valid values."""


class SettingsChange(NamedTuple):
    probes: list[ProbePlan]
    """The probes with the settings applied, before timeouts are capped at the probe interval."""
    is_muted: bool
    """True if failures are only to be logged (`on_fail=report`)."""
    for_ms: int | None
    """The time after which all overrides expire, or None if not given."""


def read(probes: Sequence[ProbePlan], settings: Mapping[str, str]) -> SettingsChange:
    """Parse `check set` settings and apply them to a copy of `probes`. Raises SettingError."""
    rest = dict(settings)
    on_fail, length = rest.pop(ON_FAIL, None), rest.pop(FOR, None)
    if on_fail not in {None, REPORT}:
        what = f"{ON_FAIL}={on_fail}: unknown setting"
        raise SettingError(
            f"{what}; only {ON_FAIL}={REPORT} can be set: failures move nothing then"
        )
    for_ms = None if length is None else _duration_ms(FOR, length, FOR_MIN_MS)
    is_muted = on_fail is not None
    changed = apply(probes, rest) if rest or (not is_muted and for_ms is None) else list(probes)
    return SettingsChange(changed, is_muted, for_ms)


def apply(probes: Sequence[ProbePlan], settings: Mapping[str, str]) -> list[ProbePlan]:
    """Return a copy of `probes` with new timings and thresholds. Raises SettingError."""
    if not settings:
        raise SettingError("nothing to set; write for example every=1s timeout=500ms")
    changed = list(probes)
    for key, text in settings.items():
        parts = _key(key)
        if parts is None:
            raise SettingError(f"{key}: {_unknown_setting()}")
        indexes = range(len(probes)) if parts[1] is None else [int(parts[1]) - 1]
        for index in indexes:
            if index >= len(probes):
                raise SettingError(f"{key}: the check has {len(probes)} probe(s)")
            changed[index] = _change(changed[index], key, parts[2], text)
    for number, probe in enumerate(changed, 1):
        is_given = "timeout" in settings or f"{number}.timeout" in settings
        if is_given and _is_timeout_too_long(probe):
            what = f"timeout ({probe.timeout_ms} ms) must not be longer than every"
            both = f"every={probe.every_ms}ms timeout={probe.every_ms}ms"
            raise SettingError(f"{what} ({probe.every_ms} ms): set both, for example {both}")
    return changed


def shortened(probes: Sequence[ProbePlan]) -> dict[str, str]:
    """Return the `check set` overrides that cap each probe's timeout at the probe's interval."""
    found = {
        f"{number}.timeout": _format_ms(probe.every_ms)
        for number, probe in enumerate(probes, 1)
        if _is_timeout_too_long(probe)
    }
    values = set(found.values())
    return {"timeout": values.pop()} if len(found) == len(probes) and len(values) == 1 else found


def _is_timeout_too_long(probe: ProbePlan) -> bool:
    """Return True if the probe's timeout exceeds its interval and must be shortened.

    A command with a `user` is exempt, because keepalived also lets such scripts run for longer.
    """
    return probe.timeout_ms > probe.every_ms and not probe.is_delegated


def _format_ms(ms: int) -> str:
    return f"{ms}ms" if ms % 1000 else f"{ms // 1000}s"


def _change(probe: ProbePlan, key: str, name: str, text: str) -> ProbePlan:
    match name:
        case "every":
            return replace(probe, every_ms=_duration_ms(key, text, EVERY_MIN_MS))
        case "timeout":
            return replace(probe, timeout_ms=_duration_ms(key, text, TIMEOUT_MIN_MS))
        case "window":
            return replace(probe, window_ms=_duration_ms(key, text, 0))
        case "fails":
            return replace(probe, fails=_count(key, text))
        case "rises":
            return replace(probe, rises=_count(key, text))
    raise SettingError(f"{key}: {_unknown_setting()}")


def _count(key: str, text: str) -> int:
    is_number = text.isascii() and text.isdecimal() and len(text) <= DIGITS_MAX
    if not is_number or not 1 <= int(text) <= COUNT_MAX:
        raise SettingError(f"{key}={text}: needs a whole number from 1 to {COUNT_MAX}")
    return int(text)


def _duration_ms(key: str, text: str, lowest_ms: int) -> int:
    exact_ms = duration.in_ms(text)
    if exact_ms is None:
        raise SettingError(f"{key}={text}: needs a duration such as 500ms, 2s or 1m")
    ms = round(exact_ms)
    if not lowest_ms <= ms <= DAY_MS:
        raise SettingError(f"{key}={text}: must be from {lowest_ms}ms to 24h")
    return ms


def _unknown_setting() -> str:
    return f"unknown setting; known: {', '.join(ALL_KEYS)}, or 2.every for the second probe alone"
