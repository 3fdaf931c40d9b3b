"""docs/reference/log.md explains every event of the log, and no others.

Event names are collected from the calls that log them. Files that only pass on a name from an
argument are listed here, so that no name can be hidden in a variable.
"""

import ast
import re
from collections.abc import Iterable, Iterator
from typing import Final

from tests.conventions.sources import Module, parse, product
from tests.support import REPOSITORY
from watchdog.core import resources
from watchdog.core.states import Trigger
from watchdog.shell.transport.refusals import RefusalKind

LOGGING_PATHS: Final = (
    "watchdog/core/",
    "watchdog/shell/",
    "watchdog/guardian/",
    "watchdog/log/",
    "watchdog/child/",
    "watchdog/web/",
    "watchdog/scripts/",
    "watchdog/resources/",
    "lifecheck/",
)
LOGGERS: Final = re.compile(
    r"((self\.)?(_?log\.)?(info|warning|error|alarm)|say|log_event|self\._warn_if)$"
)
OUTBOX: Final = re.compile(r"(([a-z_.]*\.)?out\.(log|alarm|set_alarm)|self\.log|AlarmReported)$")
ACTIONS: Final = re.compile(r"(act\.)?(WriteLog|RaiseAlarm)$")
LEVELLED: Final = "self._line"
"""Its first argument is the level."""
PASS_ON: Final = {
    "watchdog/guardian/machine.py": "performs the deadline's WriteLog and Alarm",
    "watchdog/shell/election_loop.py": "performs the core's LogEvent and StateChanged",
    "watchdog/core/resources.py": "raises the alarms that the service runner reports",
    "watchdog/core/node.py": "passes on the alarms that the shell reports",
    "watchdog/core/effects.py": "raises the alarms that the shell reports",
    "watchdog/log/writer.py": "is the log",
    "watchdog/web/log.py": "is the log",
}


def _pairs(node: ast.AST) -> Iterator[tuple[ast.expr, ast.expr]]:
    """Yield (target, value) of an assignment; tuples are taken apart."""
    match node:
        case ast.AnnAssign(target=target, value=ast.expr() as value):
            yield target, value
        case ast.Assign(targets=[ast.Tuple(elts=targets)], value=ast.Tuple(elts=values)):
            yield from zip(targets, values, strict=True)
        case ast.Assign(targets=[target], value=value):
            yield target, value
        case _:
            return


def _assigned(nodes: Iterable[ast.AST]) -> dict[str, set[str]]:
    """Return the strings that these statements assign to each variable."""
    found: dict[str, set[str]] = {}
    for node in nodes:
        for target, value in _pairs(node):
            if isinstance(target, ast.Name) and isinstance(value, ast.Constant):
                found.setdefault(target.id, set()).add(str(value.value))
    return found


def _said(module: Module) -> Iterator[ast.expr]:
    """Yield the event name argument of each log call."""
    for node in module.nodes:
        if not isinstance(node, ast.Call) or not node.args:
            continue
        who = ast.unparse(node.func)
        is_action = ACTIONS.match(who) and module.path.startswith("watchdog/guardian/")
        if who == LEVELLED and len(node.args) > 1:
            yield node.args[1]
        elif LOGGERS.match(who) or OUTBOX.match(who) or (is_action and len(node.args) > 1):
            yield node.args[0]


def names_of(module: Module, known: dict[str, set[str]]) -> set[str]:
    """Return all events that the module logs; `known` has constants of other modules."""
    own, found = _assigned(module.nodes), set()
    for argument in _said(module):
        if isinstance(argument, ast.Constant):
            found.add(str(argument.value))
            continue
        name = ast.unparse(argument)
        texts = own.get(name) or known.get(name, set())
        assert texts or module.path in PASS_ON, f"{module.path}: what is the event {name}?"
        found |= texts
    return found


def _names() -> set[str]:
    scanned = [module for module in product() if module.path.startswith(LOGGING_PATHS)]
    known: dict[str, set[str]] = {}
    for module in scanned:
        for name, texts in _assigned(module.tree.body).items():
            known.setdefault(name, set()).update(texts)
    return set[str]().union(*(names_of(module, known) for module in scanned))


def _explained() -> list[str]:
    text = (REPOSITORY / "docs/reference/log.md").read_text(encoding="utf-8")
    cells = re.findall(r"^\| (`[^|]+`) \|", text, re.MULTILINE)
    return re.findall(r"`([A-Za-z_]+)`", " ".join(cells))


def test_the_log_reference_matches_the_code() -> None:
    """An operator who reads an alarm at night may not be able to read the code."""
    wanted = (
        _names() | {trigger.value for trigger in Trigger} | {kind.value for kind in RefusalKind}
    )
    wanted |= set(resources.ALARMS)
    wanted -= {"alarm"}  # this line carries the alarms of the node; the page explains it above them
    explained = set(_explained())
    assert not wanted - explained, (
        f"docs/reference/log.md does not explain {sorted(wanted - explained)}"
    )
    assert not explained - wanted, (
        f"nobody says {sorted(explained - wanted)} (docs/reference/log.md)"
    )


def test_the_collector_finds_every_form_of_log_call() -> None:
    """The check finds every form of call in a sample."""
    text = (
        'NAME: Final = "c"\n'
        'event, why = "f", "no name"\n'
        'self._log.warning("a")\n'
        'parts.out.log("b")\n'
        "self._ctx.out.alarm(NAME, text)\n"
        'act.RaiseAlarm("d", why)\n'
        'self._warn_if("e", why)\n'
        "log.error(event, why=why)\n"
        'say("g")\n'
        'self._line("warning", "h", {})\n'
    )
    assert names_of(parse("watchdog/guardian/x.py", text), {}) == set("abcdefgh")
