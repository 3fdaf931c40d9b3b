"""Lists the mutants of a module: copies with one small change inside a function.

Assertions, f-strings and `raise` statements are not mutated, because they decide nothing.
"""

import ast
from collections import Counter
from collections.abc import Iterator
from typing import NamedTuple

COMPARISONS: dict[type[ast.cmpop], list[type[ast.cmpop]]] = {
    ast.Eq: [ast.NotEq],
    ast.NotEq: [ast.Eq],
    ast.Is: [ast.IsNot],
    ast.IsNot: [ast.Is],
    ast.In: [ast.NotIn],
    ast.NotIn: [ast.In],
    ast.Lt: [ast.LtE, ast.GtE],
    ast.LtE: [ast.Lt, ast.Gt],
    ast.Gt: [ast.GtE, ast.LtE],
    ast.GtE: [ast.Gt, ast.Lt],
}
OPPOSITES = {"min": "max", "max": "min", "any": "all", "all": "any"}


class Mutant(NamedTuple):
    module: str
    function: str
    node: ast.expr | ast.stmt
    replacement: ast.AST
    operator: str
    change: str

    @property
    def key(self) -> str:
        """A name that survives edits elsewhere in the file."""
        return f"{self.module.rpartition('.')[2]} {self.function}: {self.change}"


def find(module: str, tree: ast.Module) -> Iterator[Mutant]:
    seen = Counter[tuple[str, str]]()
    for name, function in _functions(tree):
        for parent in (node for statement in function.body for node in _walk(statement)):
            for node, replacement, operator, change in _changes(parent):
                seen[name, change] += 1
                suffix = f" #{seen[name, change]}" if seen[name, change] > 1 else ""
                yield Mutant(module, name, node, replacement, operator, change + suffix)


def _functions(
    scope: ast.Module | ast.ClassDef, prefix: str = ""
) -> Iterator[tuple[str, ast.FunctionDef]]:
    for node in scope.body:
        if isinstance(node, ast.FunctionDef):
            yield prefix + node.name, node
        elif isinstance(node, ast.ClassDef):
            yield from _functions(node, f"{prefix}{node.name}.")


def _walk(node: ast.AST) -> Iterator[ast.AST]:
    match node:
        case ast.Assert() | ast.JoinedStr() | ast.Raise() | ast.pattern():
            return
        case ast.Expr(ast.Call(ast.Name("assert_never"))):
            return
    yield node
    for child in ast.iter_child_nodes(node):
        yield from _walk(child)


def _changes(node: ast.AST) -> Iterator[tuple[ast.expr | ast.stmt, ast.AST, str, str]]:
    if isinstance(node, ast.BoolOp):
        word = type(node.op).__name__.lower()
        for dropped in node.values:
            rest = [value for value in node.values if value is not dropped]
            shorter = ast.BoolOp(node.op, rest) if len(rest) > 1 else rest[0]
            yield node, shorter, "operand", f"drop `{word} {ast.unparse(dropped)}`"
    for test in _conditions(node):
        # `_replacements` already negates these.
        if not isinstance(test, ast.Compare | ast.UnaryOp):
            yield test, ast.UnaryOp(ast.Not(), test), "negation", f"negate `{ast.unparse(test)}`"
    if isinstance(node, ast.expr | ast.stmt):
        for new, operator in _replacements(node):
            yield node, new, operator, f"`{ast.unparse(node)}` -> `{ast.unparse(new)}`"


def _conditions(node: ast.AST) -> list[ast.expr]:
    match node:
        case ast.If(test) | ast.IfExp(test) | ast.match_case(guard=ast.expr() as test):
            return [test]
        case ast.comprehension(ifs=tests):
            return tests
    return []


def _replacements(node: ast.AST) -> Iterator[tuple[ast.AST, str]]:
    match node:
        case ast.Compare(left, signs, others):
            for i, sign in enumerate(signs):
                for new in COMPARISONS[type(sign)]:
                    changed = [*signs[:i], new(), *signs[i + 1 :]]
                    yield ast.Compare(left, changed, others), "comparison"
        case ast.UnaryOp(ast.Not(), operand):
            yield operand, "negation"
        case ast.Constant(bool(value)):
            yield ast.Constant(not value), "value"
        case ast.BinOp(left, ast.Add() | ast.Sub() as old, right):
            opposite = ast.Sub() if isinstance(old, ast.Add) else ast.Add()
            yield ast.BinOp(left, opposite, right), "value"
        case ast.Name(name) if name in OPPOSITES:
            yield ast.Name(OPPOSITES[name], ast.Load()), "value"
        case ast.Expr(ast.Call()) | ast.Assign([ast.Attribute()]):
            yield ast.Pass(), "statement"
