"""Only the decoders of released formats search, split or rewrite quorumdog's own sentences."""

import ast
import re
from functools import cache

import pytest

from tests.conventions.sources import aliases, full_name, none, parse, product

DECODERS = "status/legacy status/legacy_problems status/legacy_reasons"
LINE_WRAPPING = "cli/common/output"
FOREIGN = {
    "the user's input or scripts": (
        "cli/common/arguments config/local/agents config/local/files masking"
    ),
    "Python or the kernel": (
        "cli/operations/key config/syntax guardian/network/vip "
        "guardian/resources/service_groups log/meanings"
    ),
    "pydantic": "config/validation_errors",
    "a protocol": ("providers/protocol providers/rfc2136 resources/postgresql/rules/payload"),
    "an agent or systemd": (
        "resources/agents/agent resources/agents/calls resources/agents/fence_checks "
        "resources/agents/fencing resources/agents/server_unit resources/agents/systemd "
        "resources/services/installation"
    ),
    "PostgreSQL or its files": (
        "cli/postgresql/clone cli/postgresql/copy_config resources/postgresql/admin/clone "
        "resources/postgresql/admin/destination resources/postgresql/admin/lifecycle "
        "resources/postgresql/admin/local_wal resources/postgresql/admin/preparing "
        "resources/postgresql/login_errors resources/postgresql/login_states "
        "resources/postgresql/markers resources/postgresql/rules/cloning "
        "resources/postgresql/rules/control_data resources/postgresql/rules/forecast "
        "resources/postgresql/rules/node_specific resources/postgresql/rules/preparation "
        "resources/postgresql/rules/retention resources/postgresql/rules/settings "
        "resources/postgresql/rules/synchronous resources/postgresql/tasks/logins "
        "resources/postgresql/trial_start resources/postgresql/admin/last_wal"
    ),
    "Redis, MariaDB or DRBD": (
        "resources/services/mariadb_session resources/services/redis "
        "resources/services/redis_driver resources/services/rules/drbd_state "
        "resources/services/rules/durability"
    ),
}
"""The modules that read a text with spaces that is not a message of quorumdog, by its source."""
EXCEPTIONS = {
    ("core/election/hello_sender", "'; '"): "truncates a long text at the end of a clause",
    ("config/suggestions", "'array of '"): "parses the name of a type",
}
"""The other searches, each with its purpose. Add no others."""
SEARCHES = re.compile(
    r"(starts|ends)with|remove(pre|suf)fix|r?(partition|split|find|index)|replace|count"
    r"|compile|(full)?match|search|subn?|find(all|iter)"
)
PROSE = re.compile(r"[A-Za-z]{2} | [A-Za-z]{2}|[;:.,] ")


@cache
def constants(module):
    found = {}
    for node in module.tree.body:
        match node:
            case ast.AnnAssign(target=ast.Name(id=name)) | ast.Assign(targets=[ast.Name(id=name)]):
                found[name] = node.value
    return found


def is_prose(node, module):
    match node:
        case ast.Constant(value=str(text)):
            return bool(PROSE.search(text))
        case ast.Tuple(elts=parts) | ast.JoinedStr(values=parts):
            return any(is_prose(one, module) for one in parts)
        case ast.BinOp(left=left, right=right):
            return is_prose(left, module) or is_prose(right, module)
        case ast.Name(id=name) | ast.Attribute(attr=name) if name.isupper():
            home = full_name(node, aliases(module)).rpartition(".")[0]
            owners = (one for one in product() if one.name == home) if home else [module]
            return any(is_prose(constants(one).get(name), one) for one in owners)
    return False


def searches(module):
    """Yield each phrase or punctuation mark for which `module` searches a text."""
    for node in module.nodes:
        match node:
            case ast.Call(func=ast.Attribute(attr=method), args=[sought, *_]):
                if SEARCHES.fullmatch(method) and is_prose(sought, module):
                    yield sought
            case ast.Compare(left=sought, ops=[ast.In() | ast.NotIn()]) if is_prose(sought, module):
                yield sought


def test_only_the_decoders_read_a_message():
    readers = {*" ".join([DECODERS, LINE_WRAPPING, *FOREIGN.values()]).split()}
    found = {
        (module.path.removeprefix("watchdog/").removesuffix(".py"), ast.unparse(sought))
        for module in product()
        for sought in searches(module)
    }
    none(
        f"{name} searches for {sought}: pass a field, or list another program's text in FOREIGN"
        for name, sought in sorted(found - EXCEPTIONS.keys())
        if name not in readers
    )
    unused = (readers - {name for name, _ in found}) | (EXCEPTIONS.keys() - found)
    none(f"{one} no longer needs to be listed" for one in unused)


@pytest.mark.parametrize(
    "text",
    [
        "str(error).partition('; ')",
        "cause.removeprefix(f'on {name}, ')",
        "re.sub(r'this node', name, cause)",
        "'not running' in why",
        "START = 'it is '\nwhy.startswith((START, 'x'))",
        "from watchdog.status import legacy\nwhy.removeprefix(legacy.NOT_HERE)",
    ],
)
def test_the_check_rejects_a_bad_sample(text):
    assert [*searches(parse("watchdog/core/x.py", text))]
