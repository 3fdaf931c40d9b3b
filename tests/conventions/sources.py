"""Parses the repository for the convention tests: files, modules, imports and calls."""

import ast
import gc
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Final

from tests.support import REPOSITORY

PRODUCT: Final = ("watchdog", "ipc", "lifecheck")
PYTHON: Final = (*PRODUCT, "tests", "bench", "harness", "scripts", "packaging")
FunctionNode = ast.FunctionDef | ast.AsyncFunctionDef


@dataclass(frozen=True)
class Module:
    """A parsed file: `path` is relative to the repository, `name` is the name for imports."""

    path: str
    name: str
    text: str
    tree: ast.Module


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


@cache
def modules(*folders: str) -> tuple[Module, ...]:
    """Return all Python files in these directories, parsed and sorted by path."""
    files = sorted(f for folder in folders for f in (REPOSITORY / folder).rglob("*.py"))
    gc.disable()  # the syntax trees stay until the end: they need no search for garbage
    try:
        return tuple(parse(relative(f), f.read_text(encoding="utf-8")) for f in files)
    finally:
        gc.freeze()
        gc.enable()


def product() -> tuple[Module, ...]:
    """Return all modules that are part of the product."""
    return modules(*PRODUCT)


def relative(file: Path) -> str:
    """Return the path of a file as shown in faults."""
    return file.relative_to(REPOSITORY).as_posix()


def texts() -> Iterator[tuple[str, str]]:
    """Yield (path, text) of each text file: code, documents, scripts and settings."""
    kinds = {".py", ".md", ".toml", ".sh", ".conf", ".txt", ".service", ".lock", ".json"}
    names = {"Makefile", "LICENSE"}
    folders = {"scripts", "packaging", ".ci"}
    hidden = {".venv", ".git", ".hypothesis", "__pycache__", "build"}
    for file in sorted(REPOSITORY.rglob("*")):
        parts = file.relative_to(REPOSITORY).parts
        if hidden.intersection(parts) or parts[0].endswith("_cache") or not file.is_file():
            continue
        if file.suffix in kinds or file.name in names or parts[0] in folders:
            yield relative(file), file.read_text(encoding="utf-8")


def imports(module: Module) -> Iterator[Import]:
    """Yield all imports of a module, with their line, and whether they are inside a function."""
    inner = {
        id(node)
        for function in ast.walk(module.tree)
        if isinstance(function, FunctionNode)
        for node in ast.walk(function)
    }
    for node in ast.walk(module.tree):
        if isinstance(node, ast.Import):
            for alias in node.names:
                yield Import(node.lineno, alias.name, id(node) in inner)
        elif isinstance(node, ast.ImportFrom) and node.module:
            for alias in node.names:
                yield Import(node.lineno, f"{node.module}.{alias.name}", id(node) in inner)


def aliases(module: Module) -> dict[str, str]:
    """Return the full name behind each imported local name."""
    found: dict[str, str] = {}
    for node in ast.walk(module.tree):
        if isinstance(node, ast.Import):
            for alias in node.names:
                local = alias.asname or alias.name.partition(".")[0]
                found[local] = alias.name if alias.asname else local
        elif isinstance(node, ast.ImportFrom) and node.module:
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


def calls(module: Module) -> Iterator[tuple[int, str, ast.Call]]:
    """Yield (line, full name, node) of every call."""
    known = aliases(module)
    for node in ast.walk(module.tree):
        if isinstance(node, ast.Call):
            yield node.lineno, full_name(node.func, known), node


def within(name: str, prefix: str) -> bool:
    """True if a dotted name is `prefix` or below it."""
    return name == prefix or name.startswith(prefix + ".")


def none(faults: Iterable[str]) -> None:
    """Fail with one line per finding, if there are any."""
    found = list(faults)
    assert not found, "\n" + "\n".join(found)
