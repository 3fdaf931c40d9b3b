"""Parses the repository for the convention tests: files, modules, imports and calls."""

import ast
import gc
import os
from collections import deque
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import cache, cached_property
from pathlib import Path
from typing import Final

from tests.support import REPOSITORY

PRODUCT: Final = ("watchdog", "ipc", "lifecheck")
PYTHON: Final = (*PRODUCT, "tests", "bench", "harness", "scripts", "packaging")
FunctionNode = ast.FunctionDef | ast.AsyncFunctionDef
ImportNode = ast.Import | ast.ImportFrom
BLOCKS: Final = ("body", "handlers", "cases", "orelse", "finalbody")
"""The fields of a statement that lead to other statements."""


@dataclass(frozen=True, eq=False)
class Module:
    """A parsed file: `path` is relative to the repository, `name` is the name for imports."""

    path: str
    name: str
    text: str
    tree: ast.Module

    @cached_property
    def nodes(self) -> tuple[ast.AST, ...]:
        """All nodes of the tree. Walking it costs more than parsing it, so it is walked once."""
        nodes: list[ast.AST] = [self.tree]
        for node in nodes:  # the same as `ast.walk`, without its three levels of generators
            for field in node._fields:
                value = getattr(node, field, None)
                if isinstance(value, list):
                    nodes += [item for item in value if isinstance(item, ast.AST)]
                elif isinstance(value, ast.AST):
                    nodes.append(value)
        return tuple(nodes)


@dataclass(frozen=True)
class Import:
    """One imported name: `from a.b import c` has target `a.b.c`, `import a.b` has `a.b`."""

    line: int
    target: str
    inside_function: bool


def parse(path: str, text: str) -> Module:
    """Parse one file; `path` is relative to the repository."""
    parts = path.removesuffix(".py").split("/")
    if parts[-1] == "__init__":
        parts.pop()
    return Module(path, ".".join(parts), text, ast.parse(text, path))


def paths(*folders: str) -> list[str]:
    """Return the paths of all Python files in these directories, sorted."""
    files = sorted(f for folder in folders for f in (REPOSITORY / folder).rglob("*.py"))
    return list(map(relative, files))


@cache
def module_at(path: str) -> Module:
    gc.disable()  # the syntax trees stay until the end: they need no search for garbage
    try:
        return parse(path, (REPOSITORY / path).read_text(encoding="utf-8"))
    finally:
        gc.freeze()
        gc.enable()


@cache
def modules(*folders: str) -> tuple[Module, ...]:
    """Return all Python files in these directories, parsed and sorted by path."""
    return tuple(map(module_at, paths(*folders)))


def product() -> tuple[Module, ...]:
    """Return all modules that are part of the product."""
    return modules(*PRODUCT)


def relative(file: Path) -> str:
    """Return the path of a file as shown in faults."""
    return file.relative_to(REPOSITORY).as_posix()


@cache
def texts() -> tuple[tuple[str, str], ...]:
    """Return (path, text) of each text file: code, documents, scripts and settings."""
    kinds = {".py", ".md", ".toml", ".sh", ".conf", ".txt", ".service", ".lock", ".json"}
    names = {"Makefile", "LICENSE"}
    folders = ("scripts/", "packaging/", ".ci/")
    return tuple(
        (relative(file), file.read_text(encoding="utf-8"))
        for file in sorted(_files())
        if file.suffix in kinds or file.name in names or relative(file).startswith(folders)
    )


def _files() -> Iterator[Path]:
    hidden = {".venv", ".git", ".hypothesis", "__pycache__", "build"}
    hidden |= {folder.name for folder in REPOSITORY.glob("*_cache")}
    for parent, folders, names in os.walk(REPOSITORY):
        folders[:] = set(folders) - hidden
        yield from filter(Path.is_file, (Path(parent, name) for name in names))


@cache
def imports(module: Module) -> tuple[Import, ...]:
    """Return all imports of a module, with their line, and whether they are inside a function."""
    return tuple(
        Import(node.lineno, _target(node, alias), inside_function)
        for node, inside_function in _import_statements(module)
        for alias in node.names
    )


def _target(node: ImportNode, alias: ast.alias) -> str:
    return alias.name if isinstance(node, ast.Import) else f"{node.module}.{alias.name}"


@cache
def _import_statements(module: Module) -> list[tuple[ImportNode, bool]]:
    """Like `ast.walk`, but skips the expressions, which are most of a tree and have no imports."""
    found, queue = [], deque([(module.tree, False)])
    while queue:
        node, inside_function = queue.popleft()
        if isinstance(node, ast.Import) or (isinstance(node, ast.ImportFrom) and node.module):
            found.append((node, inside_function))
        inside_function = inside_function or isinstance(node, FunctionNode)
        for block in BLOCKS:
            if children := getattr(node, block, None):
                queue.extend((child, inside_function) for child in children)
    return found


@cache
def aliases(module: Module) -> dict[str, str]:
    """Return the full name behind each imported local name."""
    found: dict[str, str] = {}
    for node, _ in _import_statements(module):
        if isinstance(node, ast.Import):
            for alias in node.names:
                local = alias.asname or alias.name.partition(".")[0]
                found[local] = alias.name if alias.asname else local
        else:
            for alias in node.names:
                found[alias.asname or alias.name] = f"{node.module}.{alias.name}"
    return found


def dotted(node: ast.expr) -> str:
    """Return `a.b.c` for a chain of names; parts that are no names become `?`."""
    if isinstance(node, ast.Name):
        return node.id
    if isinstance(node, ast.Attribute):
        return f"{dotted(node.value)}.{node.attr}"
    return "?"


def full_name(node: ast.expr, known: dict[str, str]) -> str:
    """Return the dotted name, with the first part replaced by its full name."""
    first, _, rest = dotted(node).partition(".")
    first = known.get(first, first)
    return f"{first}.{rest}" if rest else first


@cache
def calls(module: Module) -> tuple[tuple[int, str, ast.Call], ...]:
    """Return (line, full name, node) of every call."""
    known = aliases(module)
    return tuple(
        (node.lineno, full_name(node.func, known), node)
        for node in module.nodes
        if isinstance(node, ast.Call)
    )


def within(name: str, prefix: str) -> bool:
    """True if a dotted name is `prefix` or below it."""
    return name == prefix or name.startswith(prefix + ".")


def none(faults: Iterable[str]) -> None:
    """Fail with one line per finding, if there are any."""
    found = list(faults)
    assert not found, "\n" + "\n".join(found)
