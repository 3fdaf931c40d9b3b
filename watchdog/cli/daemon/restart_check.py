"""The child process that tests whether the daemon could restart with the files now on disk.

It has the daemon's privileges and environment, may block on disk I/O, and changes nothing. It reads
the running configuration from descriptor 3 and writes a report to descriptor 4. The report becomes
an alarm that any client of the control socket can read. An error in the configuration file may
quote a password, so the report gives only its location.
"""

import gc
import json
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from watchdog import authkey
from watchdog.cli.common.configured import flags_of
from watchdog.cli.setup import data_files
from watchdog.cli.setup.preflight import ConfigReport, preflight, retired_key_problem
from watchdog.conditions import alarm_texts
from watchdog.conditions.model import Report
from watchdog.config.errors import EXIT_UNREADABLE, ConfigDiagnostic, ConfigError
from watchdog.config.load import LoadedConfig, validate
from watchdog.config.local import files
from watchdog.config.local.addresses import is_local, machine_addresses
from watchdog.config.local.firewall import inspect_firewall
from watchdog.config.local.membership import ACCEPTED_FILE
from watchdog.config.reloading import options_of
from watchdog.plan.feed import FileFindings
from watchdog.plan.model import PLAN_SIZE_MAX
from watchdog.scripts.inspection import inspect_programs
from watchdog.system.file_checks import stamps_of
from watchdog.wire import keyring

RUNNING_FD, REPORT_FD = 3, 4
REMEDY: Final = "run `quorumdog check` for the details, and correct it"


def inspect_files(running: Mapping[str, Any]) -> dict[str, Any]:
    """Check whether the daemon could restart with the configuration and key files now on disk.

    `running` is the configuration in effect. In the result, `findings` has the errors. `stamps` has
    the metadata that the files had before they were read, for detecting later edits.
    `depends_on_host` is true if the configuration is valid but unusable on this machine; such an
    error can disappear without any edit. The result also includes a `ProgramReport`.
    """
    source = running["source"]
    stamps = stamps_of([source["file"]])
    loaded, config_error = _load(running)
    options = options_of(loaded.config) if loaded else source["options"]
    stamps |= stamps_of(files.secret_files(options, os.environ))
    if loaded:
        names = (data_files.FILE_NAME, ACCEPTED_FILE)
        member_stamps = stamps_of(str(Path(loaded.config.cluster.data_dir, n)) for n in names)
        if errors := _host_errors(loaded, running):
            config_error = f"{errors[0].where}: cannot be used on this machine; {REMEDY}"
            stamps |= member_stamps
    key_error, key_id = _key(options["cluster.authkey_file"], running["cluster_id"])
    firewall = inspect_firewall()
    gate = next((alarm_texts.FIREWALL_HAS_GATE.report(path=x) for x in firewall.with_gate), None)
    return {
        "findings": FileFindings(config_error, key_error.text if key_error else "", key_id),
        "stamps": stamps,
        "depends_on_host": bool(loaded and config_error),
        # Not among the findings, because a running 0.3.0 guardian rejects a fourth one.
        "firewall_alarm": gate.text if gate else "",
        "firewall_stamps": firewall.stamps,
        "occurrences": [one.occurrence.encoded() for one in (key_error, gate) if one],
        **inspect_programs(running),
    }


def _load(running: Mapping[str, Any]) -> tuple[LoadedConfig | None, str]:
    """Return the configuration on disk, or why it is invalid."""
    file, name = running["source"]["file"], running["node"]
    if os.access(file, os.F_OK) and not Path(file).is_file():  # reading a FIFO would block
        return None, f"{file}: is not a regular file; restore the file"
    try:
        found = validate(file, env=os.environ, flags=flags_of(running["source"]["settings"]))
    except ConfigError as error:
        first = error.errors[0]
        if error.exit_code == EXIT_UNREADABLE:
            return None, f"{first.where}: {first.what}; restore the file"
        return None, f"{first.where}: has a syntax error; {REMEDY}"
    if found.loaded is None:
        return None, f"{found.errors[0].where}: has an invalid setting; {REMEDY}"
    if name not in found.loaded.config.nodes:
        remedy = "put it back; if it has left the cluster, stop this daemon"
        return None, f"{file}: this node, {name}, is not in [nodes]; {remedy}"
    address = found.loaded.config.nodes[name].address
    if address != running["node_process"]["address"] and not is_local(address, machine_addresses()):
        where = found.loaded.source.where(("nodes", name, "address"))
        return None, f"{where}: this machine, {name}, does not have the address {address}; {REMEDY}"
    return found.loaded, ""


def _host_errors(loaded: LoadedConfig, running: Mapping[str, Any]) -> list[ConfigDiagnostic]:
    """Return what would prevent a start on this machine, apart from the authkey file."""
    config, accepts = loaded.config, running["node_process"]["accept_membership"]
    report = ConfigReport(loaded, running["node"], is_here=True, accepts=accepts)
    preflight(report)
    if not report.errors:
        report.refuse(files.socket_key_warnings(config, os.environ))
    file = config.cluster.authkey_file
    of_key = [*files.authkey_problems(file, os.environ), retired_key_problem(file)]
    ignored = [loaded.locate(problem) for problem in of_key]
    return [error for error in report.errors if error not in ignored]


def _key(option: str, cluster_id: str) -> tuple[Report | None, int]:
    """Validate the cluster's key file; `option` is the configured value of `authkey_file`.

    Return the error, if any, and the numeric ID of the key (0 if unknown).
    """
    if option.startswith(files.CREDENTIAL) and os.environ.get(files.CREDENTIALS_ENV):
        return None, 0  # systemd copied it at the start, and does not reveal the original
    file = files.key_file(option, os.environ)
    if problem := next(files.authkey_problems(option, os.environ), None):
        remedy = authkey.RESTORE if files.key_in(file) is None else f"run: {problem.hint}"
        return alarm_texts.KEY_FILE_REFUSED.report(detail=problem.what, advice=remedy), 0
    key = files.key_in(file)
    return None, keyring.key_of(key, bytes.fromhex(cluster_id)).number if key else 0


def main() -> None:
    report = inspect_files(json.loads(os.pread(RUNNING_FD, PLAN_SIZE_MAX, 0)))
    with os.fdopen(REPORT_FD, "w", encoding="utf-8") as file:
        json.dump(report, file)


if __name__ == "__main__":
    gc.freeze()  # the collections at exit need not examine the imported modules
    main()
