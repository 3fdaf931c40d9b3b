"""`quorumdog check` without a subcommand: prints configuration errors or failover times.

The errors come from the preflight that `run` uses too; this module adds advice. Files that this
user cannot read are listed as not checked. Notices need no change, so --strict ignores them. Exit
codes: 0 ok, 1 warnings with --strict, 2 errors, 3 the file cannot be read.
"""

import os
import sys
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final, NoReturn

import click

from ipc.client import RefusedError, UnreachableError, call
from watchdog.cli.common import clusters
from watchdog.cli.common.configured import flags_of, note, warn
from watchdog.cli.setup.audit import audit_problem, is_recorded
from watchdog.cli.setup.conflicts import shared
from watchdog.cli.setup.preflight import VALIDATORS, ConfigReport, is_key_hidden, preflight
from watchdog.cli.setup.privileges import (
    scheduling_refusal,
)
from watchdog.config.budget import budget
from watchdog.config.derived import final_weights, socket_path
from watchdog.config.errors import EXIT_INVALID, ConfigDiagnostic, ConfigError, OptionProblem
from watchdog.config.load import LoadedConfig, validate
from watchdog.config.local.addresses import (
    find_node,
    interface_addresses,
    is_behind_nat,
    machine_addresses,
    nat_notice,
)
from watchdog.config.local.files import key_fingerprint
from watchdog.config.local.interfaces import interface_problems
from watchdog.config.plan import timing_ms
from watchdog.status import postgresql
from watchdog.status.health import coded_warnings
from watchdog.status.parse import normalize
from watchdog.timing.round_trips import too_long

STRICT_CODE: Final = 1
ASK_S: Final = 1.0
"""Timeout for the daemon's status reply; without one, the round-trip times are not checked."""


def check_file(
    file: str, node: str | None, settings: tuple[str, ...], *, strict: bool, accepts: bool = False
) -> NoReturn:
    report = _load(file, node, settings, accepts=accepts)
    preflight(report)
    for advisor in (*ADVISORS, _measured):
        advisor(report)
    if report.errors:
        _exit_with_errors(report.errors, EXIT_INVALID)
    click.echo(_headline(report.loaded, report.name))
    if not is_key_hidden(report.config):
        fingerprint = key_fingerprint(report.config, os.environ)
        click.echo(f"authkey: fingerprint {fingerprint}, which must match on every node")
    if not report.is_here:
        click.echo("not checked: whether the daemon would start; run this on each node")
    if report.membership_warning is not None:
        report.warnings.append(ConfigDiagnostic(report.loaded.file, report.membership_warning))
    for text in report.unread:
        click.echo(f"not checked: {text}")
    warn(report.warnings, err=False)
    note(report.loaded.notices)
    _print_budget(report.loaded)
    sys.exit(STRICT_CODE if strict and report.warnings else 0)


def _load(file: str, node: str | None, settings: tuple[str, ...], *, accepts: bool) -> ConfigReport:
    try:
        validated = validate(file, env=os.environ, flags=flags_of(settings))
    except ConfigError as error:
        _exit_with_errors(error.errors, error.exit_code)
    loaded = validated.loaded
    if loaded is None:
        _exit_with_errors(validated.errors, EXIT_INVALID)
    machine = machine_addresses()
    nodes, listen = loaded.config.nodes, loaded.config.cluster.listen
    name, finding = find_node(nodes, node, machine, listen)
    is_here = name is not None and finding is None
    if name is not None and is_behind_nat(nodes, machine, listen):
        notice = loaded.locate(nat_notice(name, nodes[name].address))
        loaded = replace(loaded, notices=(*loaded.notices, notice))
    report = ConfigReport(loaded, name, is_here, accepts, warnings=[*loaded.warnings])
    is_misspelt = node is not None and name is None
    (report.refuse if is_misspelt else report.warn)([finding])
    return report


def _exit_with_errors(errors: Sequence[ConfigDiagnostic], code: int) -> NoReturn:
    for error in errors:
        click.echo(str(error))
    click.echo(f"{len(errors)} error{'s' if len(errors) != 1 else ''}")
    sys.exit(code)


def _headline(loaded: LoadedConfig, name: str | None) -> str:
    weights = final_weights(loaded.config.cluster, loaded.config.nodes)
    total = sum(weights.values())
    here = f"this is {name}" if name else "local node unknown"
    count = len(weights)
    nodes = f"{count} node{'s' if count != 1 else ''}"
    return f"{loaded.file}: ok ({nodes}, quorum {total // 2 + 1} of {total}, {here})"


def _interfaces(report: ConfigReport) -> None:
    if report.may_lead_here and report.name is not None:
        report.warn(interface_problems(report.config, report.name, interface_addresses()))


def _neighbours(report: ConfigReport) -> None:
    if report.is_here:
        file = Path(report.loaded.file).absolute()
        report.warn(shared(report.config, file, clusters.known()))


def _audit(report: ConfigReport) -> None:
    has_gate = report.config.cluster.gate != "none" and report.config.vip
    if report.may_lead_here and has_gate and is_recorded():
        report.warn([audit_problem(report.config)])


def _measured(report: ConfigReport) -> None:
    if not report.is_here:
        return
    try:
        path = Path(socket_path(report.config.cluster))
        body = normalize(call(path, "status", timeout_s=ASK_S))
    except (UnreachableError, RefusedError):
        return
    measured = {row["name"]: row["rtt_ms"] for row in body["nodes"]}
    what = too_long(measured, timing_ms(report.config)["rtt_max"])
    report.warn([OptionProblem(("cluster", "timing"), what)] if what else [])
    warnings = (text for code, text in coded_warnings(body) if code == "postgresql")
    report.warn(OptionProblem(("postgresql",), text) for text in warnings)
    report.warn(
        OptionProblem(("postgresql",), f"PostgreSQL on {one.node}: {one.cause}", "", one.remedy)
        for one in postgresql.in_status(body)
    )


ADVISORS: Final = (_interfaces, _neighbours, _audit)
"""Functions that only add warnings. A reason to refuse a start belongs in `preflight`."""
RELOAD_VALIDATORS: Final = (*VALIDATORS, *ADVISORS)
"""The functions that validate the configuration for a reload."""


def _print_budget(loaded: LoadedConfig) -> None:
    head, *lines = budget(loaded.config)
    click.echo(f"time budget ({head}):")
    for line in lines:
        click.echo(f"  {line}")
    kind = loaded.config.cluster.scheduling
    refusal = scheduling_refusal(kind)
    verdict = "this process may use it" if refusal is None else f"not permitted here ({refusal})"
    click.echo(f'  scheduling class: "{kind}"; {verdict}')
