"""The sets of rules that `make mutate` samples, and the tests that must detect their mutants."""

from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).parents[2]
UNIT = "tests/unit/watchdog"


class RuleSet(NamedTuple):
    package: str
    patterns: str
    tests: tuple[str, ...]

    @property
    def modules(self) -> list[str]:
        directory = ROOT / self.package.replace(".", "/")
        found = [sorted(directory.glob(f"{pattern}.py")) for pattern in self.patterns.split()]
        assert all(found), f"{self.package} lacks one of {self.patterns}"
        paths = (path for group in found for path in group if path.stem != "__init__")
        return [str(path.relative_to(directory)) for path in paths]


def _scenarios(pattern: str) -> list[str]:
    test = "tests/scenarios/test_scenarios.py::test_a_scenario_produces_its_recorded_output"
    return [f"{test}[{path.stem}]" for path in sorted(ROOT.glob(f"tests/scenarios/{pattern}.txt"))]


RULE_SETS = {
    "postgresql": RuleSet(
        "watchdog.resources.postgresql.rules",
        "choice machine/*",
        (f"{UNIT}/resources/postgresql/rules",),
    ),
    "services": RuleSet(
        "watchdog.resources.services.rules",
        "absence admission candidates choice comparison confirmed_commits contact decision "
        "drbd evidence exclusion gtid_domains gtid_reuse "
        "fallback former_primary promotion rank record recorder released scores survey",
        (f"{UNIT}/resources/services/rules",),
    ),
    "election": RuleSet(
        "watchdog.core",
        "election/*",
        (f"{UNIT}/core", "tests/scenarios/test_ranking.py", *_scenarios("*")),
    ),
    "two-node": RuleSet(
        "watchdog.core.two_node", "*", (f"{UNIT}/core/two_node", *_scenarios("pair_*"))
    ),
    "guardian": RuleSet("watchdog.guardian.rules", "*", (f"{UNIT}/guardian/rules",)),
}
