"""`python -m tests.nemesis --latent`: runs the trials, and prints a row for each and a summary."""

import argparse
import json
from collections import Counter
from collections.abc import Sequence
from dataclasses import asdict
from typing import Final

from tests.nemesis.latent import plan, trial
from tests.nemesis.latent.trial import TrialResult
from tests.nemesis.latent.verdict import Verdict

ROW: Final = "{:<58} {:<12} {:<10} {:<10} {}"


def main(options: argparse.Namespace) -> int:
    """Return the exit code. Raises PlanError or SafetyViolation."""
    trials = plan.trials(options.seed, options.faults, options.only)
    print(f"seed {options.seed}, {len(trials)} trials")
    print(ROW.format("fault", "status", "noticed s", "successor", "verdict"), flush=True)
    results = []
    try:
        for one in trials:
            results.append(trial.run(one, options.timing, options.notice))
            print(_report(results[-1]), flush=True)
    finally:
        print(summary(results))
        if options.json is not None:
            document = {"seed": options.seed, "trials": [asdict(one) for one in results]}
            options.json.write_text(json.dumps(document, indent=1) + "\n", encoding="utf-8")
    failed = [one for one in results if one.verdict is not Verdict.PREDICTED]
    for one in failed:
        print(f'PROBLEM: {one.verdict}; to repeat: --latent --only "{one.name}"')
    return 1 if failed else 0


def _report(result: TrialResult) -> str:
    state = next((one.state for one in result.predictions if one.node == result.leader), "-")
    noticed = "-" if result.noticed_s is None else f"{result.noticed_s:.1f}"
    lines = [ROW.format(result.name, state, noticed, result.successor or "none", result.verdict)]
    if result.reasons:
        lines += [f"  {reason}" for reason in result.reasons]
        lines += [f"--- status on {one.node}:\n{one.text}" for one in result.predictions]
        lines.append(result.log)
    return "\n".join(lines)


def summary(results: Sequence[TrialResult]) -> str:
    counts = Counter(one.verdict for one in results)
    blocked = sum(not one.successor for one in results if one.verdict is not Verdict.NOT_RUN)
    verdicts = ", ".join(f"{counts[verdict]} {verdict.lower()}" for verdict in Verdict)
    return f"{len(results)} trials, {blocked} without a failover: {verdicts}"
