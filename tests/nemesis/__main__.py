"""`python -m tests.nemesis`: breaks clusters of real daemons, and checks them from outside.

Needs root. Exit code 0: nothing failed, and no fault was injected too seldom; 1: otherwise; 2:
wrong arguments; 86: a safety violation. CONTRIBUTING.md, "Nemesis", explains the table.
"""

import argparse
import os
import platform
import random
import signal
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

from harness.leftovers import isolate_shared_memory
from harness.safety import UNSAFE, SafetyViolation
from tests.nemesis import monitor_faults, pair_faults, plan, report
from tests.nemesis.engine import Result, Run
from tests.nemesis.fallback_faults import FALLBACK_FAULTS
from tests.nemesis.faults import FAULTS
from tests.nemesis.latent import command as latent
from tests.nemesis.latent.trial import NOTICE_S
from tests.nemesis.pooler_faults import WITH_POOLER
from tests.nemesis.power_faults import POWER_FAULTS
from tests.nemesis.production_faults import IN_PRODUCTION
from tests.nemesis.provider import command as provider
from tests.nemesis.server_faults import WITH_SERVERS
from tests.nemesis.services import command as services
from tests.nemesis.stale_primary_faults import STALE_PRIMARY
from tests.nemesis.testbed import PAIR, Topology
from watchdog.cli.demo import host
from watchdog.config.timing import PROFILES

WITH_POSTGRESQL: Final = (*WITH_SERVERS, *STALE_PRIMARY, *POWER_FAULTS)
CATALOGUES: Final = (
    FAULTS,
    WITH_POSTGRESQL,
    FALLBACK_FAULTS,
    IN_PRODUCTION,
    WITH_POOLER,
    monitor_faults.WITH_MONITORS,
    pair_faults.faults_of("manual"),
)
NAMES: Final = {fault.name: None for catalogue in CATALOGUES for fault in catalogue}


def main(arguments: Sequence[str] | None = None) -> int:
    """Run with these arguments. Returns the exit code, or raises SafetyViolation."""
    parser = _parser()
    options = parser.parse_args(arguments)
    if lacking := host.missing(host.FOR_LAB):
        parser.error(f"cannot create a network of namespaces; {host.remedy(lacking)}")
    if options.stage and not options.service:
        parser.error("--stage needs --service")
    if options.plant and not options.provider:
        parser.error("--plant needs --provider")
    if options.provider:
        return _run_mode(parser, options, "provider", provider.main, "gate", "release")
    if options.latent:
        return _run_mode(parser, options, "latent", latent.main, "gate", "release")
    if options.service:
        return _run_mode(parser, options, "service", services.main)
    options.catalogue = WITH_POSTGRESQL if options.postgresql else FAULTS
    if options.postgresql == "fallback":
        options.nodes, options.catalogue = "2w", (*WITH_POSTGRESQL, *FALLBACK_FAULTS)
    if options.release:  # no release has `second_address`
        options.catalogue = [fault for fault in options.catalogue if fault.kind != "links"]
    short = plan.SHORT_SERVERS if options.postgresql else plan.SHORT
    if options.production:
        options.postgresql = options.postgresql or "sync"
        options.catalogue, short = IN_PRODUCTION, plan.SHORT_PRODUCTION
    if options.pgbouncer:
        options.postgresql = options.postgresql or "sync"
        options.catalogue, short = WITH_POOLER, plan.SHORT_POOLER
    if options.two_node:
        if options.postgresql or options.release or options.nodes != "3":
            parser.error("--two-node cannot be used with --nodes, --postgresql or --release")
        options.nodes, short = PAIR, pair_faults.SHORT
        options.catalogue = pair_faults.faults_of(options.two_node)
    if options.monitors:
        if options.postgresql or options.nodes == "2w":
            parser.error("--monitors always runs five nodes without PostgreSQL")
        options.nodes, short = "5", monitor_faults.SHORT
        options.catalogue = monitor_faults.WITH_MONITORS
    only = list(short) if options.short else options.only
    try:
        steps = plan.steps(options.nodes, options.seed, options.faults, only, options.catalogue)
    except plan.PlanError as error:
        parser.error(str(error))
    command = repeat(options)
    print(f"seed {options.seed}, {len(steps)} faults; to repeat: {command}", flush=True)
    shape = Topology(
        options.nodes,
        "plain",
        options.gate,
        options.timing,
        options.postgresql,
        options.production,
        options.release,
        options.pgbouncer,
        options.two_node,
        options.monitors,
    )
    run = Run(shape)
    began = time.monotonic()
    print(report.head(), flush=True)
    try:
        run.play(steps, _say)
    finally:
        code = _end(options, run.results, len(steps), command, time.monotonic() - began)
    return code


def _run_mode(
    parser: argparse.ArgumentParser,
    options: argparse.Namespace,
    mode: str,
    run: Callable[[argparse.Namespace], int],
    *unsupported: str,
) -> int:
    for name in ("nodes", "postgresql", "short", *unsupported):
        if getattr(options, name) != parser.get_default(name):
            parser.error(f"--{name} cannot be used with --{mode}")
    try:
        return run(options)
    except plan.PlanError as error:
        parser.error(str(error))


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m tests.nemesis", description=__doc__)
    parser.add_argument("--faults", type=int, help="how many; more than the list: pairs at random")
    parser.add_argument("--seed", type=int, default=random.SystemRandom().getrandbits(31))
    parser.add_argument(
        "--only",
        action="append",
        default=[],
        metavar="NAME",
        help=f"of {', '.join(NAMES)}; with --service or --provider, a pattern such as 'kill*'",
    )
    parser.add_argument("--nodes", choices=("3", "5", "2w"), default="3")
    parser.add_argument("--timing", choices=tuple(PROFILES), default="default")
    parser.add_argument("--gate", choices=("auto", "none"), default="auto")
    parser.add_argument(
        "--postgresql",
        choices=("sync", "async", "fallback"),
        default="",
        help="with servers, and clients; `fallback` implies --nodes 2w",
    )
    variants = parser.add_mutually_exclusive_group()
    variants.add_argument(
        "--pgbouncer", action="store_true", help="servers with PgBouncer as a service, and fencing"
    )
    variants.add_argument(
        "--production", action="store_true", help="servers with TLS, slots, archive and replay lag"
    )
    variants.add_argument(
        "--two-node", choices=pair_faults.MODES, default="", help="a pair in this mode"
    )
    variants.add_argument(
        "--monitors", action="store_true", help="five nodes with only external monitors"
    )
    variants.add_argument(
        "--latent", action="store_true", help="test whether `status` predicts the next failover"
    )
    variants.add_argument(
        "--service",
        choices=tuple(services.DATABASES),
        help="this replicated database as a service, on three machines with systemd",
    )
    variants.add_argument(
        "--provider", action="store_true", help="an address that a slow, unreliable cloud API moves"
    )
    parser.add_argument(
        "--plant", choices=tuple(provider.PLANTS), help="with --provider: a defect to detect"
    )
    parser.add_argument(
        "--stage",
        type=Path,
        metavar="DIRECTORY",
        help="with --service: test this result of `make install DESTDIR=DIRECTORY`",
    )
    parser.add_argument(
        "--notice",
        type=float,
        default=NOTICE_S,
        metavar="SECONDS",
        help="with --latent: the time within which `status` must notice a fault",
    )
    parser.add_argument("--release", default="", metavar="COMMIT", help="test an earlier version")
    parser.add_argument("--json", type=Path, metavar="FILE", help="write everything there")
    parser.add_argument("--short", action="store_true", help="a few faults, in about a minute")
    return parser


def repeat(options: argparse.Namespace) -> str:
    """The command that repeats this run."""
    words = ["python -m tests.nemesis", f"--seed {options.seed}"]
    words += [f"--two-node {options.two_node}" if options.two_node else f"--nodes {options.nodes}"]
    words += [f"--timing {options.timing}", f"--gate {options.gate}"]
    words += [f"--postgresql {options.postgresql}"] if options.postgresql else []
    words += ["--production"] if options.production else []
    words += ["--pgbouncer"] if options.pgbouncer else []
    words += ["--monitors"] if options.monitors else []
    words += [f"--release {options.release}"] if options.release else []
    words += [f"--faults {options.faults}"] if options.faults is not None else []
    words += [f'--only "{name}"' for name in options.only]
    return " ".join([*words, "--short"] if options.short else words)


def _say(result: Result) -> None:
    print(report.row(result), flush=True)
    if result.failures:
        print(*report.failure(result), sep="\n", flush=True)


def _end(
    options: argparse.Namespace, results: list[Result], asked: int, command: str, took_s: float
) -> int:
    is_full = not options.short and not options.only
    problems = list(
        report.problems(results, options.nodes, asked, is_full=is_full, faults=options.catalogue)
    )
    facts: dict[str, Any] = {
        "seed": options.seed,
        "command": command,
        "nodes": options.nodes,
        "two_node": options.two_node,
        "timing": options.timing,
        "gate": options.gate,
        "postgresql": options.postgresql,
        "pgbouncer": options.pgbouncer,
        "kernel": platform.release(),
        "processors": os.cpu_count(),
        "seconds": round(took_s, 1),
        "problems": problems,
    }
    if options.json is not None:
        options.json.write_text(report.document(results, facts), encoding="utf-8")
    print(report.summary(results, took_s))
    print(*(f"PROBLEM: {text}" for text in problems), sep="\n")
    if problems:
        print(f"to repeat: {command}")
    return 1 if problems else 0


if __name__ == "__main__":
    isolate_shared_memory()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # everything is removed nevertheless
    try:
        sys.exit(main())
    except SafetyViolation as violation:
        print(f"SAFETY VIOLATION: {violation}")
        sys.exit(UNSAFE)
