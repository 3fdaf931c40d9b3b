"""A pytest plugin that collects the tests once, and runs each mutant in a fork.

The fork replaces the code of the loaded functions, so no file changes. A first run without a
mutation records which tests each mutant could affect. Only those run against it.
"""

import ast
import gc
import inspect
import multiprocessing
import signal
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress
from types import CodeType, FunctionType
from typing import Any

import pytest
from _pytest.runner import runtestprotocol

from tests.mutation.mutants import Mutant

SLOWDOWN_MAX = 10
"""A test that needs this multiple of its usual CPU time, plus 2 s, is in an endless loop."""
Sign = tuple[int, bool | None]
"""The ID of a node that was evaluated, and its value if that was a boolean."""


class Runner:
    def __init__(
        self,
        trees: dict[str, ast.Module],
        mutants: list[Mutant],
        report: Callable[[Mutant, int], None],
    ) -> None:
        """`report` receives each survivor, and the number of tests that it could affect."""
        self._trees, self._mutants, self._report = trees, mutants, report
        self._functions: list[FunctionType] = []
        self._items: list[pytest.Item] = []
        self._cost_s: dict[int, float] = {}

    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        if session.testsfailed or not session.items:
            pytest.exit("cannot collect the tests", 2)
        self._items = session.items
        gc.unfreeze()  # `get_objects` omits frozen objects
        self._functions = [each for each in gc.get_objects() if type(each) is FunctionType]
        gc.freeze()
        measured, status = _in_fork(self._measure)
        if status:
            pytest.exit("the tests must pass without a mutation", 2)
        self._cost_s = {test: cost_s for test, cost_s, _ in measured}
        kills = Counter[tuple[str, int]]()
        for mutant in self._mutants:
            ranked = sorted(
                (-kills[mutant.function, test], cost_s / (1 + 5 * kills[mutant.module, test]), test)
                for test, cost_s, reached in measured
                if _signs(mutant) & reached
            )
            killers, status = _in_fork(self._try, mutant, [test for *_, test in ranked])
            if status not in (0, -signal.SIGPROF):
                pytest.exit(f"the process for {mutant.key} exited with status {status}", 2)
            for test in killers:
                kills.update([(mutant.function, test), (mutant.module, test)])
            if not (killers or status):
                self._report(mutant, len(ranked))
        return True

    def _measure(self) -> Iterator[tuple[int, float, set[Sign]]]:
        reached: set[Sign] = set()

        def reach(node: int, value: object = None) -> object:
            reached.add((node, value if isinstance(value, bool) else None))
            return value

        probes = {node: _probed(node) for node in map(_subject, self._mutants)}
        for module in self._trees:
            vars(sys.modules[module])["_reach"] = reach
            self._install(module, probes)
        for test, item in enumerate(self._items):
            reached.clear()
            start = time.process_time()
            if not self._passes(test):
                sys.exit(f"{item.nodeid} failed")
            yield test, time.process_time() - start, reached

    def _try(self, mutant: Mutant, tests: list[int]) -> Iterator[int]:
        self._install(mutant.module, {mutant.node: mutant.replacement})
        for test in tests:
            signal.setitimer(signal.ITIMER_PROF, 2 + SLOWDOWN_MAX * self._cost_s[test])
            if not self._passes(test):
                yield test
                return

    def _passes(self, test: int) -> bool:
        item = self._items[test]
        session: Any = item.session  # as the next item, it keeps only the session's fixtures
        return not any(each.failed for each in runtestprotocol(item, log=False, nextitem=session))

    def _install(self, module: str, replacements: dict[ast.AST, ast.AST]) -> None:
        path = inspect.getfile(sys.modules[module])
        tree = ast.fix_missing_locations(_Replacer(replacements).visit(self._trees[module]))
        codes = {_place(code): code for code in _outer_functions(compile(tree, path, "exec"))}
        for function in self._functions:
            if code := codes.get(_place(function.__code__)):
                function.__code__ = code


class _Replacer(ast.NodeTransformer):
    def __init__(self, replacements: dict[ast.AST, ast.AST]) -> None:
        self._replacements = replacements

    def visit(self, node: ast.AST) -> Any:
        return self._replacements.get(self.generic_visit(node), node)


def _subject(mutant: Mutant) -> ast.expr | ast.stmt:
    """Return the dropped operand, or else the changed node."""
    if mutant.operator != "operand":
        return mutant.node
    kept = set(ast.walk(mutant.replacement))
    return next(operand for operand in mutant.node.values if operand not in kept)


def _signs(mutant: Mutant) -> set[Sign]:
    """Dropping `and x` changes nothing while x is True, nor `or x` while it is False."""
    subject, values = _subject(mutant), {True, False, None}
    assigns = any(isinstance(node, ast.NamedExpr) for node in ast.walk(subject))
    if mutant.operator == "operand" and not assigns:
        values.remove(isinstance(mutant.node.op, ast.And))
    return {(id(subject), value) for value in values}


def _probed(node: ast.expr | ast.stmt) -> ast.AST:
    probe = ast.Call(ast.Name("_reach", ast.Load()), [ast.Constant(id(node))], [])
    if isinstance(node, ast.expr):
        probe.args.append(node)
        return probe
    return ast.If(probe, [ast.Pass()], [node])


def _place(code: CodeType) -> tuple[str, str, int]:
    return code.co_filename, code.co_qualname, code.co_firstlineno


def _outer_functions(code: CodeType) -> Iterator[CodeType]:
    for inner in code.co_consts:
        if isinstance(inner, CodeType) and "<" not in inner.co_qualname:
            yield inner
            yield from _outer_functions(inner)


def _in_fork(job: Callable[..., Iterator[Any]], *arguments: object) -> tuple[list[Any], int | None]:
    """Return what `job` yields in a child process, and the exit status."""
    reader, writer = multiprocessing.Pipe(duplex=False)

    def send() -> None:
        for result in job(*arguments):
            writer.send(result)

    child = multiprocessing.get_context("fork").Process(target=send, daemon=True)
    child.start()
    writer.close()
    results = []
    with reader, suppress(EOFError):
        while True:
            results.append(reader.recv())
    child.join()
    return results, child.exitcode
