"""`quorumdog check set` and `check reset`: change the settings of a running check, and undo that.

Rule: an invalid key or value is explained before a request is sent, by the rules of lifecheck.
"""

import re
from collections.abc import Mapping
from typing import Any, Final, NoReturn

import click

from lifecheck.settings import ALL_KEYS, DAY_MS, FOR, TIMEOUT_MIN_MS, SettingError, read
from watchdog.cli.common.local import REFUSED_CODE, DaemonSocket, fail, printable
from watchdog.cli.monitoring.status import rough_duration
from watchdog.plan.model import ProbePlan

WRONG_CODE: Final = 2
PROBES_MAX: Final = 16
ANSWER_S: Final = 10.0
RESET: Final = "as configured again, fail count 0"
_ANY: Final = ProbePlan("", DAY_MS, TIMEOUT_MIN_MS, 1, 1, 0, 0, {})
"""A probe for which every single setting is valid; lifecheck compares with the real one."""


def set_check(daemon: DaemonSocket, name: str, changes: tuple[str, ...], *, is_all: bool) -> None:
    """Request the changes; ends the program if one is invalid (2) or refused (1)."""
    settings = settings_of(changes)
    if is_all:
        _everywhere(daemon, name, settings)
        return
    answer = daemon.ask("check_set", {"name": name, "settings": settings}, timeout_s=ANSWER_S)
    click.echo(printable(f"{name}: {_said(settings, answer)}"))


def _said(settings: Mapping[str, str], answer: Mapping[str, Any]) -> str:
    """Return the settings that apply now, and until when; an earlier `for` still applies."""
    if any(key.endswith("every") for key in settings):  # it may have shortened a timeout
        timeouts = re.findall(r"(\S*timeout)=(\S+)", answer.get("changed", ""))
        settings = {**settings, **{key: value for key, value in timeouts if key not in settings}}
    shown = " ".join(f"{key}={value}" for key, value in settings.items() if key != FOR)
    left_s = answer.get("changed_left_s")
    if left_s is None:
        return f"{shown} until it is reset, or until the next reload or restart"
    return f"{shown or answer['changed']} for {rough_duration(left_s)}, then as configured again"


def reset_check(daemon: DaemonSocket, name: str, *, is_all: bool) -> None:
    """Request a return to the configured settings."""
    if is_all:
        _everywhere(daemon, name, {})
        return
    daemon.ask("check_reset", {"name": name}, timeout_s=ANSWER_S)
    click.echo(printable(f"{name}: {RESET}"))


def _everywhere(daemon: DaemonSocket, name: str, settings: Mapping[str, str]) -> None:
    """Print the outcome of each node; ends the program (1) if one has not confirmed the change."""
    if settings:
        fields: dict[str, object] = {"name": name, "settings": settings}
        answer = daemon.ask_new("check_set_all", fields, "check set --all", ANSWER_S)
    else:
        answer = daemon.ask_new("check_reset_all", {"name": name}, "check reset --all", ANSWER_S)
    rows = dict(sorted(answer["nodes"].items()))
    for node, row in rows.items():
        if row["outcome"] == "done":
            said = f"{name}: {_said(settings, row) if settings else RESET}"
        elif row["outcome"] == "silent":
            said = f"unknown: {row['why']}; it may still take the change"
        else:
            said = f"not changed: {row['why']}"
        click.echo(printable(f"{node}: {said}"))
    missing = [node for node, row in rows.items() if row["outcome"] not in ("done", "absent")]
    if missing:
        advice = "remove the cause and repeat the command, or run it there without --all"
        fail(REFUSED_CODE, printable(f"not confirmed by: {', '.join(missing)}"), advice)
    if all(row["outcome"] == "absent" for row in rows.values()):
        advice = "choose one of the checks above"
        fail(REFUSED_CODE, printable(f"no node has a check called {name}"), advice)


def settings_of(changes: tuple[str, ...]) -> dict[str, str]:
    """Return `every=1s` arguments as a dict; ends the program (2) if one is invalid."""
    found: dict[str, str] = {}
    for change in changes:
        key, equals, value = (part.strip() for part in change.partition("="))
        if not equals:
            _wrong(f"{change!r} is no KEY=VALUE", f"the keys are: {', '.join(ALL_KEYS)}")
        if key in found:
            _wrong(f"{key} is given twice", "write it once")
        found[key] = value
    try:
        read([_ANY] * PROBES_MAX, found)
    except SettingError as error:
        _wrong(str(error), "for example: every=1s timeout=500ms fails=5 for=10m")
    return found


def _wrong(what: str, advice: str) -> NoReturn:
    fail(WRONG_CODE, printable(what), advice)
