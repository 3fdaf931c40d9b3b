"""The end of a run's output: the table of results, and then why suites have failed."""

from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

from tests.suites import summaries
from tests.suites.suite import Mode, Result, Suite, Verdict, log_of, output_of

EXPLANATION_LINES: Final = 32
"""With its heading and make's own lines, an explanation fits into the last 40 lines."""
NOTES: Final = {Mode.ALONE: "", Mode.TOGETHER: "in parallel", Mode.BACKGROUND: "in the background"}


def conclude(suites: Sequence[Suite], results: Mapping[str, Result], directory: Path) -> int:
    """Print the report, and return the exit status."""
    ran = [(suite, results[suite.name]) for suite in suites if suite.name in results]
    print("", *_table(suites, results), f"The logs and durations are in {directory}", sep="\n")
    for suite, _ in ran:
        for line in output_of(suite, directory).splitlines():
            if line.startswith(summaries.RETRY):
                print(line)
    failed = [(suite, result) for suite, result in ran if result.verdict.is_failure]
    for suite, result in sorted(failed, key=lambda one: one[1].verdict is Verdict.UNSAFE):
        print(f"\n{suite.name}: {result.verdict} ({result.reason}); see {log_of(suite, directory)}")
        print(*summaries.explain(output_of(suite, directory), EXPLANATION_LINES), sep="\n")
        print(f"To repeat the whole suite: {suite.command}")
    return int(sum(result.verdict is Verdict.PASSED for _, result in ran) < len(suites))


def _table(suites: Sequence[Suite], results: Mapping[str, Result]) -> Iterator[str]:
    width = max(len(name) for name in ("suite", *(suite.name for suite in suites)))
    yield f"{'suite':{width}}  result     seconds"
    for suite in suites:
        if result := results.get(suite.name):
            cells = f"{result.verdict:9}  {result.seconds:7.0f}  {NOTES[suite.mode]}"
        else:
            cells = "not run"
        yield f"{suite.name:{width}}  {cells}".rstrip()
