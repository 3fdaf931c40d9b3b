"""Lists the public names of the checked-out code, one string for each promise.

`capture` stores the lists of a release, and `test_surface` requires that they remain subsets of
today's. When an internal table moves, adapt the function that reads it, never the stored list.
"""

import ast
import importlib
import inspect
import json
import pkgutil
import re
import subprocess
import sys
from collections import defaultdict
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

import click

import ipc
from tests.conventions.log_reference import CATALOGUE as LOG_CATALOGUE
from tests.conventions.sources import product
from tests.support import REPOSITORY
from watchdog.cli.group import main
from watchdog.conditions.alarms import AlarmName
from watchdog.config.options import OPTIONS
from watchdog.web.answers import ROUTES
from watchdog.web.series import SERIES
from watchdog.web.server import PATHS

LOG_METHODS = {"info", "warning", "error", "note", "log", "_line", "say", "log_event"}
MINIMAL_CONFIG = """
[cluster]
name = "demo"
data_dir = "{directory}"
run_dir = "{directory}/run"
[nodes]
alpha = {{ address = "127.0.0.1" }}
beta = {{ address = "127.0.0.2" }}
gamma = {{ address = "127.0.0.3" }}
"""


def commands(command=main, path="quorumdog"):
    """Commands, options, positional arguments and their choices."""
    yield path
    position = 0
    for parameter in command.params:
        if isinstance(parameter, click.Option):
            value = "" if parameter.is_flag else " VALUE" + "..." * parameter.multiple
            spellings = [*parameter.opts, *parameter.secondary_opts]
            names = [] if parameter.hidden else [f"{path} {one}{value}" for one in spellings]
        else:
            position += 1
            names = [f"{path} ARGUMENT{position}" + "..." * (parameter.nargs < 0)]
        for name in names:
            yield name
            yield from (f"{name} = {one}" for one in getattr(parameter.type, "choices", ()))
            if not parameter.required:
                yield f"{name} is optional"
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            yield from commands(command.get_command(context, name), f"{path} {name}")


def configuration():
    """Configuration keys, their defaults and their choices."""
    for path, option in OPTIONS.items():
        key = ".".join(path)
        yield key
        if option.default is not None:
            yield f"{key} defaults to {option.default}"
        if " | " in option.kind:
            yield from (f"{key} = {one}" for one in option.kind.split(" | ") if " " not in one)


def environment():
    """What a hook receives, and the variables that are set for agents and fence programs."""
    with TemporaryDirectory() as directory:
        file = Path(directory, "quorumdog.conf")
        hooks = '[hooks]\nstate_change = ["/bin/true"]\n'
        file.write_text(MINIMAL_CONFIG.format(directory=directory) + hooks)
        arguments = ["state_change", "--config", file, "--node", "alpha", "--dry-run", "--here"]
        command = [sys.executable, "-I", "-m", "watchdog", "hook", "test", *arguments]
        output = subprocess.check_output(command, text=True)
    yield from (f"hook {name}" for name in re.findall(r"\b(QUORUMDOG_\w+)=", output))
    yield from (f"hook stdin {key}" for key in json.loads(re.search(r"\{.*\}", output)[0]))
    pattern = re.compile(r"(QUORUMDOG|OCF|HA)_[A-Za-z_]*[A-Za-z]")
    agents = [module for module in product() if "/cli/" not in module.path]
    names = literals(agents) - {"QUORUMDOG_SCHEMA"}
    yield from (f"agent {name}" for name in names if pattern.fullmatch(name))


def http():
    """Paths of the health port."""
    return (*PATHS, *ROUTES)


def metrics():
    """Metrics with their types and labels."""
    for name, series in SERIES.items():
        yield f"quorumdog_{name}{{{','.join(series.labels)}}} {series.kind}"


def ipc_package():
    """Public constants, functions, classes and parameters of the `ipc` package."""
    for found in pkgutil.iter_modules(ipc.__path__, "ipc."):
        if found.name.startswith("ipc._"):
            continue
        module = importlib.import_module(found.name)
        yield found.name
        imported = {
            alias.asname or alias.name
            for node in ast.parse(inspect.getsource(module)).body
            if isinstance(node, ast.Import | ast.ImportFrom)
            for alias in node.names
        }
        for name, value in vars(module).items():
            if not name.startswith("_") and name not in imported and not inspect.ismodule(value):
                yield from _definition(f"{found.name}.{name}", value)


def _definition(path, value):
    yield path
    if inspect.isclass(value):
        yield from (f"{path} is a {base.__name__}" for base in value.__mro__[1:-1])
        for name, member in vars(value).items():
            if not name.startswith("_"):
                yield from _definition(f"{path}.{name}", getattr(value, name, member))
            elif name == "__init__":
                yield from _parameters(path, member)
    elif inspect.isfunction(value) or inspect.ismethod(value):
        yield from _parameters(path, value)
    elif isinstance(value, dict):
        for key, items in value.items():
            items = items if isinstance(items, tuple) else ()  # noqa: PLW2901
            yield from (f"{path} has {key} {item}".strip() for item in ("", *items))
    elif isinstance(value, tuple | frozenset):
        yield from (f"{path} has {item}" for item in value if isinstance(item, str))
    elif isinstance(value, str) and " " not in value:
        yield f"{path} = {value}"


def _parameters(path, function):
    for position, parameter in enumerate(inspect.signature(function).parameters.values()):
        if parameter.name == "self":
            continue
        name = f"{path}({parameter.name})"
        yield name
        if parameter.kind is not parameter.KEYWORD_ONLY:
            yield f"{name} is at position {position}"
        if parameter.default is not parameter.empty:
            yield f"{name} is optional"


def log():
    """Log events, and the fields of the calls that name their event in a literal."""
    page = (REPOSITORY / "docs/reference/log.md").read_text(encoding="utf-8")
    cells = re.findall(r"^\| (`[^|]+`) \|", page, re.MULTILINE)
    producers = [one for one in product() if one.path != LOG_CATALOGUE]
    events = set(re.findall(r"`([A-Za-z_]+)`", " ".join(cells))) & literals(producers)
    events |= {name.value for name in AlarmName}
    yield from events
    for event, fields in _log_calls()[0].items():
        if event in events:
            yield from (f"{event} {field}" for field in fields)


def may_be_logged_indirectly(name):
    """True if `EVENT FIELD` can come from a call that gets its event or fields from a variable."""
    event, _, field = name.partition(" ")
    _, indirect_events, indirect_fields = _log_calls()
    return event in indirect_events and field in indirect_fields


@cache
def _log_calls():
    direct, indirect_events, indirect_fields = defaultdict(set), set(), set()
    for module in (one for one in product() if one.path != LOG_CATALOGUE):
        nodes, named = module.nodes, set()
        for call in (node for node in nodes if isinstance(node, ast.Call) and node.args):
            if getattr(call.func, "attr", getattr(call.func, "id", "")) not in LOG_METHODS:
                continue
            fields = {keyword.arg for keyword in call.keywords}
            if None in fields:
                indirect_fields |= _words(nodes)
            if not _is_text(event := call.args[0]):
                indirect_fields |= fields
                continue
            direct[event.value] |= fields - {None}
            if None not in fields:
                named.add(event)
        indirect_events |= {node.value for node in nodes if _is_text(node) and node not in named}
    return direct, indirect_events, indirect_fields


def literals(modules):
    """All string literals in these modules."""
    return set().union(*map(_literals, modules))


@cache
def _literals(module):
    return {node.value for node in module.nodes if _is_text(node)}


@cache
def possible_keys():
    """Every word that the product could use as the key of a JSON object."""
    return set().union(*(_words(module.nodes) for module in product()))


def _words(nodes):
    words = set()
    for node in nodes:
        match node:
            case (
                ast.Constant(value=str(word))
                | ast.keyword(arg=str(word))
                | ast.AnnAssign(target=ast.Name(id=word))
            ):
                words.add(word)
    return words


def _is_text(node):
    return isinstance(node, ast.Constant) and isinstance(node.value, str)


def entry_points():
    """Modules that the product starts with `python -m`."""
    for module in product():
        if "/demo/" not in module.path:
            yield from re.findall(r'"-m",\s*"([\w.]+)"', module.text)


KINDS = {
    function.__name__: function
    for function in (commands, configuration, environment, http, metrics, ipc_package, log)
}
