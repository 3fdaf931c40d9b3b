"""`ServiceState` has one writer: `lifecycle.step` derives it, and only the planner stores it.

It is a tuple, so it can change only through `_replace`. Some of its field names also occur in other
tuples. A call with only those is judged by the name of its receiver.
"""

import ast
from collections.abc import Iterator

import pytest

from tests.conventions.sources import Module, calls, dotted, modules, none, parse
from watchdog.resources.services.rules.state import ServiceState

PACKAGE = "watchdog/resources/services"
SHARED_FIELDS = {"epoch", "phase", "stamp", "why"}


def writes(module: Module) -> Iterator[str]:
    if module.path != f"{PACKAGE}/rules/lifecycle.py":
        for line, name, call in calls(module):
            fields = {keyword.arg for keyword in call.keywords}
            is_candidate = name.endswith("._replace") and fields <= {*ServiceState._fields}
            if is_candidate and (fields - SHARED_FIELDS or "service" in ast.unparse(call.func)):
                yield f"{module.path}:{line}: send an event instead of changing a ServiceState"
    for node in module.nodes:
        for target in node.targets if isinstance(node, ast.Assign) else ():
            is_store = isinstance(target, ast.Subscript) and "services" in dotted(target.value)
            if is_store and not ast.unparse(node.value).startswith("lifecycle.step("):
                yield f"{module.path}:{node.lineno}: store only the result of lifecycle.step"


def test_only_the_lifecycle_changes_the_state_of_a_service() -> None:
    assert issubclass(ServiceState, tuple)
    none(fault for module in modules(PACKAGE) for fault in writes(module))


@pytest.mark.parametrize(
    "text", ["x._replace(job=None)", "services[x]._replace(epoch=0)", "self._services[x] = y"]
)
def test_a_second_writer_is_found(text: str) -> None:
    assert list(writes(parse(f"{PACKAGE}/runner.py", text)))
