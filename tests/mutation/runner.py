"""A pytest plugin that collects the tests once, and runs each mutant in a fork.

The fork replaces the code of the loaded functions, so no file changes. A first run without a
mutation records which tests each mutant could affect. Only those run against it.

Most mutants fail one of their first few tests. The others share the remaining tests: they are
applied together, and a failure is bisected. A mutant is killed only by a test that fails with that
mutant alone. One mutant may hide another, so an error can only add a survivor.
"""

import ast
import gc
import inspect
import multiprocessing
import signal
import sys
import time
from bisect import bisect
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import accumulate
from types import CodeType, FunctionType
from typing import Any

import pytest
from _pytest.runner import runtestprotocol

from tests.mutation.mutants import Mutant

SLOWDOWN_MAX = 10
"""A test that needs this multiple of its usual CPU time, plus 2 s, is in an endless loop."""
ALONE_S = 0.05
"""The CPU time of the tests that a mutant runs before it joins a group."""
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
        self._tests: dict[Mutant, set[int]] = {}
        """The tests that each mutant could affect."""
        self._kills = Counter[tuple[str, int]]()

    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        if session.testsfailed or not session.items:
            pytest.exit("cannot collect the tests", 2)
        self._items = session.items
        gc.unfreeze()  # `get_objects` omits frozen objects
        paths = {inspect.getfile(sys.modules[module]) for module in self._trees}
        self._functions = [
            each
            for each in gc.get_objects()
            if type(each) is FunctionType and each.__code__.co_filename in paths
        ]
        gc.freeze()
        measured, status = _in_fork(self._measure)
        if status:
            pytest.exit("the tests must pass without a mutation", 2)
        self._cost_s = {test: cost_s for test, cost_s, _ in measured}
        for mutant in self._mutants:
            signs = _signs(mutant)
            self._tests[mutant] = {test for test, _, reached in measured if signs & reached}
        left = [mutant for mutant in self._mutants if not self._dies_early(mutant)]
        for group in _groups(left):
            for mutant in self._survivors(group):
                self._report(mutant, len(self._tests[mutant]))
        return True

    def _dies_early(self, mutant: Mutant) -> bool:
        """Try the tests that have killed its neighbours, and the cheap ones of its own module."""
        own_file = f"/test_{mutant.module.rpartition('.')[2]}"

        def price(test: int) -> float:
            kills = 20 * self._kills[mutant.function, test] + self._kills[mutant.module, test]
            return self._cost_s[test] / (1 + kills + 10 * (own_file in self._items[test].nodeid))

        ranked = sorted(self._tests[mutant], key=price)
        spent_s = list(accumulate(self._cost_s[test] for test in ranked))
        killer = self._first_failure([mutant], ranked[: bisect(spent_s, ALONE_S) + 1])
        if killer is not None:
            self._kills.update([(mutant.function, killer), (mutant.module, killer)])
        return killer is not None

    def _survivors(self, group: list[Mutant]) -> list[Mutant]:
        tests = sorted(self._cost_s, key=self._cost_s.__getitem__)
        while (test := self._first_failure(group, tests)) is not None:
            killed = self._killed_by(test, [each for each in group if test in self._tests[each]])
            group = [each for each in group if each not in killed]
            tests = tests[tests.index(test) + 1 :]
        return group

    def _killed_by(self, test: int, suspects: list[Mutant]) -> list[Mutant]:
        killed = []
        for half in (suspects[::2], suspects[1::2]):
            if self._first_failure(half, [test]) is not None:
                killed += half if len(half) == 1 else self._killed_by(test, half)
        return killed

    def _first_failure(self, mutants: list[Mutant], tests: list[int]) -> int | None:
        tests = [test for test in tests if any(test in self._tests[each] for each in mutants)]
        if not tests:
            return None
        passed, status = _in_fork(self._try, mutants, tests)
        if status not in (0, -signal.SIGPROF):
            keys = [each.key for each in mutants]
            pytest.exit(f"the process for {keys} exited with status {status}", 2)
        return tests[len(passed)] if len(passed) < len(tests) else None

    def _measure(self) -> Iterator[tuple[int, float, set[Sign]]]:
        reached: set[Sign] = set()

        def reach(node: int, value: object = None) -> object:
            reached.add((node, value if isinstance(value, bool) else None))
            return value

        probes = {node: _probed(node) for node in map(_subject, self._mutants)}
        for module in self._trees:
            vars(sys.modules[module])["_reach"] = reach
        self._install(self._mutants, probes)
        for test, item in enumerate(self._items):
            reached.clear()
            start = time.process_time()
            if not self._passes(test):
                sys.exit(f"{item.nodeid} failed")
            yield test, time.process_time() - start, reached

    def _try(self, mutants: list[Mutant], tests: list[int]) -> Iterator[int]:
        """Yield the tests that pass, up to the first failure."""
        self._install(mutants, {each.node: each.replacement for each in mutants})
        for test in tests:
            signal.setitimer(signal.ITIMER_PROF, 2 + SLOWDOWN_MAX * self._cost_s[test])
            if not self._passes(test):
                return
            yield test

    def _passes(self, test: int) -> bool:
        item = self._items[test]
        session: Any = item.session  # as the next item, it keeps only the session's fixtures
        return not any(each.failed for each in runtestprotocol(item, log=False, nextitem=session))

    def _install(self, mutants: list[Mutant], replacements: dict[ast.AST, ast.AST]) -> None:
        """Recompile the functions of `mutants`. This ruins the trees, so call it in a fork."""
        codes = {}
        for module in {each.module for each in mutants}:
            tree, path = self._trees[module], inspect.getfile(sys.modules[module])
            _prune(tree, {each.function for each in mutants if each.module == module})
            tree = ast.fix_missing_locations(_Replacer(replacements).visit(tree))
            codes |= {_place(code): code for code in _outer_functions(compile(tree, path, "exec"))}
        for function in self._functions:
            if code := codes.get(_place(function.__code__)):
                function.__code__ = code


class _Replacer(ast.NodeTransformer):
    def __init__(self, replacements: dict[ast.AST, ast.AST]) -> None:
        self._replacements = replacements

    def visit(self, node: ast.AST) -> Any:
        return self._replacements.get(self.generic_visit(node), node)


def _prune(scope: ast.Module | ast.ClassDef, functions: set[str], prefix: str = "") -> None:
    kept: list[ast.stmt] = []
    for node in scope.body:
        match node:
            case ast.ClassDef(name):
                _prune(node, functions, f"{prefix}{name}.")
                kept.append(node)
            case ast.FunctionDef(name) if prefix + name in functions:
                kept.append(node)
            case ast.ImportFrom("__future__"):
                kept.append(node)
    scope.body = kept or [ast.Pass()]


def _groups(mutants: list[Mutant]) -> list[list[Mutant]]:
    """Separate the mutants of one function, which could overlap."""
    groups = defaultdict(list)
    seen = Counter[tuple[str, str]]()
    for mutant in mutants:
        groups[seen[mutant.module, mutant.function]].append(mutant)
        seen[mutant.module, mutant.function] += 1
    return list(groups.values())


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
