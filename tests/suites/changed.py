"""Finds the system and integration tests that have changed since a commit.

A test has changed if its code has, or that of a fixture, function or constant of its file that it
uses, however indirectly. Imports are not followed: most changes to the harness would select all.
"""

import ast
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Final

SYSTEM: Final = "tests/system"
FOLDERS: Final = (SYSTEM, "tests/integration", "tests/nemesis", "harness")
WHOLE_FILE: Final = "pytestmark"
"""This name also stands for the other statements that affect every test of a file."""


def git(*words: str) -> str:
    """Raises CalledProcessError."""
    command = ["git", "-c", f"safe.directory={Path.cwd()}", "-c", "core.quotePath=off", *words]
    return subprocess.check_output(command, text=True, errors="replace", stderr=subprocess.PIPE)


def since(commit: str) -> tuple[list[str], list[str]]:
    """Return the IDs of the changed tests, and the changed support files; also uncommitted ones."""
    places = ("--", *FOLDERS)
    files = git("diff", "--name-only", "--diff-filter=d", commit, *places).splitlines()
    files += git("ls-files", "--others", "--exclude-standard", *places).splitlines()
    existed = git("ls-tree", "-r", "--name-only", commit, *places).splitlines()
    tests, support = [], []
    for file in sorted(files):
        if Path(file).match("test_*.py"):
            old = git("show", f"{commit}:{file}") if file in existed else ""
            new = Path(file).read_text(encoding="utf-8-sig")
            tests += [f"{file}::{name}" for name in in_source(old, new, file)]
        else:
            support.append(file)
    return tests, support


def in_source(old: str, new: str, file: str = "") -> list[str]:
    """Return the names of the changed tests. Raises SyntaxError."""
    before, after = _definitions(ast.parse(old, file)), _definitions(ast.parse(new, file))
    changed = {
        name
        for name in before | after
        if [*map(ast.dump, before.get(name, ()))] != [*map(ast.dump, after.get(name, ()))]
    }
    uses = {name: {WHOLE_FILE, *_mentioned(nodes)} for name, nodes in after.items()}
    while affected := {name for name in uses.keys() - changed if uses[name] & changed}:
        changed |= affected
    return [
        name
        for name, nodes in after.items()
        if name in changed and name.startswith(("test_", "Test")) and hasattr(nodes[-1], "body")
    ]


def _definitions(module: ast.Module) -> dict[str, list[ast.AST]]:
    found: dict[str, list[ast.AST]] = {}
    for statement in module.body:
        for name, node in _defined_by(statement):
            found.setdefault(name, []).append(node)
    return found


def _defined_by(statement: ast.stmt) -> Iterator[tuple[str, ast.AST]]:
    match statement:
        case ast.FunctionDef() | ast.AsyncFunctionDef() | ast.ClassDef():
            is_automatic = any("autouse" in ast.dump(one) for one in statement.decorator_list)
            yield WHOLE_FILE if is_automatic else statement.name, statement
        case ast.Assign(targets=[target]) | ast.AnnAssign(target=target):
            yield from ((name, statement) for name in _mentioned([target]))
        case ast.Import(names=aliases) | ast.ImportFrom(names=aliases):
            for alias in aliases:
                origin = ast.Constant(f"{getattr(statement, 'module', '')}.{alias.name}")
                yield alias.asname or alias.name.partition(".")[0], origin
        case ast.Expr(value=ast.Constant()):
            pass  # a docstring
        case _:
            yield WHOLE_FILE, statement


def _mentioned(nodes: list[ast.AST]) -> Iterator[str]:
    """A parameter or a string may be the name of a fixture."""
    for node in (inner for outer in nodes for inner in ast.walk(outer)):
        match node:
            case ast.Name(id=name) | ast.arg(arg=name) | ast.Constant(value=str(name)):
                yield name
