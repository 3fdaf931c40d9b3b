"""`quorumdog check` without a subcommand: prints configuration errors or failover times.

Everything that `run` would refuse on this machine is an error. Files that this user cannot read are
listed as not checked. Notices need no change, so --strict ignores them. Exit codes: 0 ok, 1
warnings with --strict, 2 errors, 3 the file cannot be read.
"""

import grp
import os
import sys
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final, NoReturn

import click

from ipc.client import RefusedError, UnreachableError, call
from watchdog.cli.common import clusters
from watchdog.cli.common.configured import flags_of, note, warn
from watchdog.cli.keys.stored_key import keys_of
from watchdog.cli.members.stored import read_stored_state
from watchdog.cli.setup.audit import audit_problem, is_recorded
from watchdog.cli.setup.conflicts import shared
from watchdog.cli.setup.privileges import (
    reset_problems,
    scheduling_problem,
    scheduling_refusal,
    vip_problem,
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
from watchdog.config.local.files import (
    check_warnings,
    hook_warnings,
    key_file,
    key_fingerprint,
    key_problems,
    key_warnings,
    pki_problems,
    pki_warnings,
)
from watchdog.config.local.interfaces import interface_problems
from watchdog.config.local.membership import is_accepted, read_addresses, reconcile
from watchdog.config.plan import resolve, timing_ms
from watchdog.config.postgresql import postgresql_warnings
from watchdog.config.schema import Config
from watchdog.config.services.local import cgroup_problem, service_problems, service_warnings
from watchdog.status import postgresql
from watchdog.status.health import coded_warnings
from watchdog.status.parse import normalize
from watchdog.timing.round_trips import too_long
from watchdog.wire import authkey
from watchdog.wire.keyring import KeyringError, RetiredKeyError

STRICT_CODE: Final = 1
ASK_S: Final = 1.0
"""Timeout for the daemon's status reply; without one, the round-trip times are not checked."""


@dataclass(slots=True)
class ConfigReport:
    """A valid configuration, with the errors and warnings found for it on this machine."""

    loaded: LoadedConfig
    name: str | None
    is_here: bool
    """Whether this machine has the address of node `name`, so that host checks apply."""
    accepts: bool = False
    """Whether a changed member list is accepted, as with `run --accept-membership`."""
    is_reload: bool = False
    """Whether this validates a reload, for which a changed node list is not an error."""
    errors: list[ConfigDiagnostic] = field(default_factory=list)
    warnings: list[ConfigDiagnostic] = field(default_factory=list)
    unread: list[str] = field(default_factory=list)
    """What could not be checked, and why."""

    @property
    def config(self) -> Config:
        return self.loaded.config

    @property
    def may_lead_here(self) -> bool:
        return (
            self.is_here
            and self.name is not None
            and self.config.nodes[self.name].role != "witness"
        )

    def refuse(self, problems: Iterable[OptionProblem | None]) -> None:
        self.errors += [self.loaded.locate(problem) for problem in problems if problem is not None]

    def warn(self, problems: Iterable[OptionProblem | None]) -> None:
        self.warnings += [
            self.loaded.locate(problem) for problem in problems if problem is not None
        ]

    def refuse_as_root(self, problems: Iterable[OptionProblem | None]) -> None:
        """Report missing privileges: as errors for root, as warnings for other users."""
        (self.refuse if self.is_here and os.geteuid() == 0 else self.warn)(problems)


def check_file(
    file: str, node: str | None, settings: tuple[str, ...], *, strict: bool, accepts: bool = False
) -> NoReturn:
    report = _load(file, node, settings, accepts=accepts)
    for validator in VALIDATORS:
        validator(report)
    if report.errors:
        _exit_with_errors(report.errors, EXIT_INVALID)
    click.echo(_headline(report.loaded, report.name))
    if not _is_key_hidden(report.config):
        fingerprint = key_fingerprint(report.config, os.environ)
        click.echo(f"authkey: fingerprint {fingerprint}, which must match on every node")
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


def _key(report: ConfigReport) -> None:
    if _is_key_hidden(report.config):
        report.unread.append("the authkey, which this user may not read; run it as root")
        return
    problems = list(key_problems(report.config, os.environ))
    report.refuse(problems)
    if not problems:
        report.warn(key_warnings(report.config, os.environ))
        _rotated_key(report)


def _rotated_key(report: ConfigReport) -> None:
    path, file = ("cluster", "authkey_file"), report.config.cluster.authkey_file
    try:
        keys = keys_of(report.config)
    except (OSError, KeyringError):
        return  # the daemon starts with the key file then, and `status` warns
    except RetiredKeyError:
        report.refuse([retired_key_problem(file)])
        return
    if keys.used != keys.configured:
        what = f"the authkey {file} is old: this node uses {authkey.fingerprint(keys.used)}"
        why = "a node that has only this file cannot join"
        report.warn([OptionProblem(path, what, why, "run `quorumdog key save`")])


def retired_key_problem(file: str) -> OptionProblem:
    what = f"the authkey {file} was retired"
    why = "the cluster has a newer key, and the node would not start"
    return OptionProblem(("cluster", "authkey_file"), what, why, authkey.RECOVER)


def _is_key_hidden(config: Config) -> bool:
    if os.geteuid() == 0:
        return False
    try:
        os.close(os.open(key_file(config.cluster.authkey_file, os.environ), os.O_RDONLY))
    except OSError as error:
        return isinstance(error, PermissionError)
    return False


def _certificates(report: ConfigReport) -> None:
    problems = list(pki_problems(report.config))
    report.refuse(problems)
    if not problems:
        report.warn(pki_warnings(report.config))


def _privileges(report: ConfigReport) -> None:
    report.refuse_as_root([vip_problem(report.config, report.name)])
    report.refuse_as_root([cgroup_problem(report.config, report.name)])
    if report.is_here and os.geteuid() == 0:
        report.refuse([scheduling_problem(report.config)])


def _programs(report: ConfigReport) -> None:
    report.warn(hook_warnings(report.config, report.name))
    report.warn(check_warnings(report.config, report.name))
    report.warn(postgresql_warnings(report.config, report.name))
    report.refuse(service_problems(report.config, report.name))
    report.warn(service_warnings(report.config, report.name))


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


def _resets(report: ConfigReport) -> None:
    if report.may_lead_here:
        report.refuse_as_root(reset_problems(report.config))


def _directories(report: ConfigReport) -> None:
    if not report.is_here:
        return
    cluster = report.config.cluster
    for option, directory in (("data_dir", cluster.data_dir), ("run_dir", cluster.run_dir)):
        if os.access(directory, os.F_OK) and not Path(directory).is_dir():
            what = f"{directory} is not a directory"
            hint = f"move the existing file away, or set another {option}"
            report.refuse([OptionProblem(("cluster", option), what, "", hint)])


def _socket_group(report: ConfigReport) -> None:
    group = report.config.ipc.group
    if group is None or not report.is_here:
        return
    try:
        grp.getgrnam(group)
    except KeyError:
        what = f"the group {group} does not exist on this machine"
        hint = f"create it (`groupadd --system {group}`), or choose another group"
        report.refuse([OptionProblem(("ipc", "group"), what, "the daemon would not start", hint)])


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


def _membership(report: ConfigReport) -> None:
    if not report.is_here or report.name is None:
        return
    file, accepts = report.loaded.file, report.accepts
    plan = resolve(report.loaded, report.name, env=os.environ, accept_membership=accepts)
    memory = read_stored_state(plan)
    if memory.hidden:
        report.unread.append(f"the stored membership: {memory.hidden}; run it as root")
    if memory.foreign:
        hint = (
            "correct [cluster] name, data_dir or --node; or, if this machine is a clone or now "
            "belongs here permanently, start with an empty data_dir"
        )
        report.errors.append(
            ConfigDiagnostic(file, memory.foreign, "the daemon would not start", hint)
        )
    if report.is_reload:
        return
    if is_accepted(plan, memory.members, memory.term, memory.listed):
        plan["node_process"]["accept_membership"] = True
    addresses = read_addresses(plan["data_dir"], plan["cluster_id"])
    try:
        _, alarm = reconcile(plan, memory.members, addresses, memory.listed)
    except ConfigError as error:
        report.errors += error.errors
        return
    if alarm is not None:
        report.warnings.append(ConfigDiagnostic(file, alarm))


VALIDATORS: Final[tuple[Callable[[ConfigReport], None], ...]] = (
    _key,
    _certificates,
    _privileges,
    _programs,
    _interfaces,
    _neighbours,
    _audit,
    _resets,
    _directories,
    _socket_group,
    _membership,
    _measured,
)
"""The functions that validate the configuration against this machine, in the order they run."""
RELOAD_VALIDATORS: Final = tuple(
    validator for validator in VALIDATORS if validator is not _measured
)
"""The validators for a reload: all except the one that queries the running daemon."""


def _print_budget(loaded: LoadedConfig) -> None:
    head, *lines = budget(loaded.config)
    click.echo(f"time budget ({head}):")
    for line in lines:
        click.echo(f"  {line}")
    kind = loaded.config.cluster.scheduling
    refusal = scheduling_refusal(kind)
    verdict = "this process may use it" if refusal is None else f"not permitted here ({refusal})"
    click.echo(f'  scheduling class: "{kind}"; {verdict}')
