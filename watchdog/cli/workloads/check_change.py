"""`quorumdog check set` and `check reset`: override or restore the settings of a running check."""

import re
from collections.abc import Mapping
from typing import Any, Final, NoReturn

import click

from lifecheck.settings import ALL_KEYS, DAY_MS, FOR, SettingError, read
from watchdog.cli.common.local import REFUSED_CODE, DaemonSocket, fail, printable
from watchdog.cli.common.output import rough_duration
from watchdog.plan.model import PROBES_MAX, TIMEOUT_MIN_MS, ProbePlan

USAGE_CODE: Final = 2
REPLY_TIMEOUT_S: Final = 10.0
RESET: Final = "as configured again, fail count 0"
_ANY: Final = ProbePlan("", DAY_MS, TIMEOUT_MIN_MS, 1, 1, 0, 0, {})
"""A dummy probe for syntax-checking settings; the daemon validates them against the real probe."""


def set_check(daemon: DaemonSocket, name: str, changes: tuple[str, ...], *, is_all: bool) -> None:
    """Override a check's settings. Exit with 2 if a change is invalid, or 1 if it is refused."""
    settings = settings_of(changes)
    if is_all:
        _change_on_all_nodes(daemon, name, settings)
        return
    answer = daemon.ask(
        "check_set", {"name": name, "settings": settings}, timeout_s=REPLY_TIMEOUT_S
    )
    click.echo(printable(f"{name}: {_describe(settings, answer)}"))


def _describe(settings: Mapping[str, str], answer: Mapping[str, Any]) -> str:
    """Describe a check's overridden settings and when the overrides expire."""
    if any(key.endswith("every") for key in settings):  # a shorter interval may lower a timeout
        timeouts = re.findall(r"(\S*timeout)=(\S+)", answer.get("changed", ""))
        settings = {**settings, **{key: value for key, value in timeouts if key not in settings}}
    shown = " ".join(f"{key}={value}" for key, value in settings.items() if key != FOR)
    left_s = answer.get("changed_left_s")
    if left_s is None:
        return f"{shown} until it is reset, or until the next reload or restart"
    return f"{shown or answer['changed']} for {rough_duration(left_s)}, then as configured again"


def reset_check(daemon: DaemonSocket, name: str, *, is_all: bool) -> None:
    if is_all:
        _change_on_all_nodes(daemon, name, {})
        return
    daemon.ask("check_reset", {"name": name}, timeout_s=REPLY_TIMEOUT_S)
    click.echo(printable(f"{name}: {RESET}"))


def _change_on_all_nodes(daemon: DaemonSocket, name: str, settings: Mapping[str, str]) -> None:
    """Change a check on all nodes and print each outcome. Exit with 1 unless all confirm."""
    if settings:
        fields: dict[str, object] = {"name": name, "settings": settings}
        answer = daemon.ask_new("check_set_all", fields, "check set --all", REPLY_TIMEOUT_S)
    else:
        answer = daemon.ask_new(
            "check_reset_all", {"name": name}, "check reset --all", REPLY_TIMEOUT_S
        )
    rows = dict(sorted(answer["nodes"].items()))
    for node, row in rows.items():
        if row["outcome"] == "done":
            outcome = f"{name}: {_describe(settings, row) if settings else RESET}"
        elif row["outcome"] == "silent":
            outcome = f"unknown: {row['why']}; it may still apply the change"
        else:
            outcome = f"not changed: {row['why']}"
        click.echo(printable(f"{node}: {outcome}"))
    missing = [node for node, row in rows.items() if row["outcome"] not in ("done", "absent")]
    if missing:
        advice = "remove the cause and repeat the command, or run it there without --all"
        fail(REFUSED_CODE, printable(f"not confirmed by: {', '.join(missing)}"), advice)
    if all(row["outcome"] == "absent" for row in rows.values()):
        advice = "choose one of the checks above"
        fail(REFUSED_CODE, printable(f"no node has a check called {name}"), advice)


def settings_of(changes: tuple[str, ...]) -> dict[str, str]:
    """Parse arguments such as `every=1s` into a dict, or exit with 2 if one is invalid."""
    found: dict[str, str] = {}
    for change in changes:
        key, equals, value = (part.strip() for part in change.partition("="))
        if not equals:
            _fail_usage(f"{change!r} is not KEY=VALUE", f"the keys are: {', '.join(ALL_KEYS)}")
        if key in found:
            _fail_usage(f"{key} is given twice", "write it once")
        found[key] = value
    try:
        read([_ANY] * PROBES_MAX, found)
    except SettingError as error:
        _fail_usage(str(error), "for example: every=1s timeout=500ms fails=5 for=10m")
    return found


def _fail_usage(what: str, advice: str) -> NoReturn:
    fail(USAGE_CODE, printable(what), advice)
