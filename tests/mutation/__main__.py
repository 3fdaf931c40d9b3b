"""Run a seeded sample of mutants of one set of rules against its fast tests.

mutmut and Cosmic Ray exchange `and` and `or`, but do not drop one operand, which is what reveals
an untested guard. mutmut also skips decorated functions, and Cosmic Ray edits the checkout.
"""

import argparse
import ast
import importlib
import inspect
import random
import sys
import tempfile
from collections import Counter
from pathlib import Path

import pytest

from tests.mutation.mutants import Mutant, find
from tests.mutation.rule_sets import RULE_SETS
from tests.mutation.runner import Runner

EQUIVALENT = Path("tests/mutation/equivalent.txt")
SURVIVORS_MAX_PERCENT = 10
PYTEST = "-qq -s --tb=native --assert=plain -p no:randomly -p no:logging -p no:cacheprovider"


def read_explanations(text: str) -> dict[str, str]:
    explanations: dict[str, str] = {}
    key = ""
    for line in text.splitlines():
        if line.startswith(" "):
            explanations[key] = f"{explanations.get(key, '')} {line.strip()}".strip()
        elif line and not line.startswith("#"):
            key = line.rstrip()
    return explanations


def failure(count: int, survivors: list[str], explanations: dict[str, str]) -> str | None:
    if not all(explanations.get(key) for key in survivors):
        return f"add a test for each unexplained survivor, or explain it in {EQUIVALENT}"
    if 100 * len(survivors) > SURVIVORS_MAX_PERCENT * count:
        return f"over {SURVIVORS_MAX_PERCENT} % survived: simplify the redundant conditions"
    return None


def main() -> str | int | None:
    parser = argparse.ArgumentParser(prog="python -m tests.mutation", description=__doc__)
    parser.add_argument("files", nargs="*", help="rules, by name or path")
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(100_000))
    parser.add_argument("--mutants", default="100", help="the size of the sample, or `all`")
    parser.add_argument("--match", default="", help="only mutants whose name contains this text")
    parser.add_argument("--rules", choices=RULE_SETS, default="postgresql")
    parser.add_argument("--tests", action="append", help="replaces the tests of the rules")
    parser.add_argument("--package")
    options = parser.parse_args()
    rules = RULE_SETS[options.rules]
    options.files = options.files or rules.modules
    options.package = options.package or rules.package
    options.tests = options.tests or rules.tests

    modules = [
        f"{options.package}.{dotted.removeprefix(options.package + '.')}"
        for dotted in (name.removesuffix(".py").replace("/", ".") for name in options.files)
    ]
    trees = {name: ast.parse(inspect.getsource(importlib.import_module(name))) for name in modules}
    known = [m for name in trees for m in find(name, trees[name]) if options.match in m.key]
    if not known:
        parser.error("no mutant matches")
    count = len(known) if options.mutants == "all" else min(int(options.mutants), len(known))
    chosen = random.Random(options.seed).sample(range(len(known)), count)
    sample = [known[index] for index in sorted(chosen)]
    print(f"RULES={options.rules} SEED={options.seed}: {count} of {len(known)} mutants", flush=True)

    explanations = read_explanations(EQUIVALENT.read_text())
    survivors: list[Mutant] = []

    def report(mutant: Mutant, tests: int) -> None:
        survivors.append(mutant)
        place = f"{mutant.module.replace('.', '/')}.py:{mutant.node.lineno}"
        why = explanations.get(mutant.key) or "UNEXPLAINED"
        print(f"{mutant.key}\n    {place}, could affect {tests} tests: {why}", flush=True)

    with tempfile.TemporaryDirectory() as scratch:
        arguments = [*PYTEST.split(), "-m", "not slow", f"--basetemp={scratch}/t", *options.tests]
        if status := pytest.main(arguments, [Runner(trees, sample, report)]):
            return int(status)
    tried, left = (Counter(each.operator for each in group) for group in (sample, survivors))
    shares = ", ".join(f"{name} {left[name]}/{total}" for name, total in tried.most_common())
    print(f"{len(survivors)} of {count} survived ({shares})")
    return failure(count, [mutant.key for mutant in survivors], explanations)


if __name__ == "__main__":
    sys.exit(main())
