"""`quorumdog run`: validates the configuration, then executes the daemon's privileged process.

The validated configuration is passed on in a memfd. The exec frees the memory used for validation,
and the privileged (guardian) process never parses user input.
"""

import errno
import json
import os
import sys
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, Final, NoReturn

import click

from watchdog.cli.common import inherited
from watchdog.cli.common.arguments import FILE_HELP, NODE_HELP, SET_HELP, HintingCommand
from watchdog.cli.common.local import fail
from watchdog.cli.common.output import nonblocking_stderr
from watchdog.cli.daemon.make_plan import plan_or_exit
from watchdog.cli.setup import installation
from watchdog.conditions import daemon_warnings
from watchdog.conditions.model import Report
from watchdog.config import CONFIG_FILE
from watchdog.config.local import membership
from watchdog.config.local.files import secret_files
from watchdog.config.local.firewall import inspect_firewall
from watchdog.guardian import directories
from watchdog.scripts.inspection import inspect_programs
from watchdog.system import file_checks, libc, private_file, slow_start
from watchdog.system.file_checks import stamps_of

EXIT_REFUSED: Final = 2
EXIT_FAILED: Final = 1


@click.command(cls=HintingCommand)
@click.option("--config", "file", default=CONFIG_FILE, show_default=True, help=FILE_HELP)
@click.option("--node", metavar="NAME", help=NODE_HELP)
@click.option("--set", "settings", multiple=True, metavar="KEY=VALUE", help=SET_HELP)
@click.option(
    "--record",
    type=click.Path(dir_okay=False),
    help="Record the election in this file for `replay`.",
)
@click.option("--accept-membership", is_flag=True, help="Adopt the configured member list.")
def command(
    *,
    file: str,
    node: str | None,
    settings: tuple[str, ...],
    record: str | None,
    accept_membership: bool,
) -> None:
    """Run the daemon in the foreground.

    Exit code: 0 stopped on request, 2 invalid configuration or membership, 3 the configuration file
    cannot be read, 1 any other failure.
    """
    slow_start.extend_unit_timeout()
    _require_open_files(vip_count=0)  # the validation itself needs some
    limit_warning = _raise_open_files_limit()
    installation.require_package(EXIT_FAILED)
    installation.require_system_calls()
    path = Path(file).absolute()
    stamps = stamps_of([str(path)])  # before reading, so that no later edit is missed
    with nonblocking_stderr():
        plan, notice = plan_or_exit(
            file,
            node,
            settings,
            accept_membership=accept_membership,
            record=None if record is None else str(Path(record).absolute()),
        )
        _require_open_files(vip_count=len(plan["vips"]))
        add_notices(plan, notice, (store_addresses(plan), limit_warning))
    if path.is_file():  # a pipe cannot be read again
        stamps |= stamps_of(secret_files(plan["source"]["options"], os.environ))
        firewall = inspect_firewall()
        # An empty stamp makes the guardian check the file, and so raise the alarm.
        stamps |= firewall.stamps | dict.fromkeys(firewall.with_gate, "")
        scripts = inspect_programs(plan)
        stamps |= {
            x: "" if scripts["programs"] else at for x, at in scripts["program_stamps"].items()
        }
        plan["watched_files"] = list((stamps | scripts["directory_stamps"]).items())
    plan["probes_neighbours"] = True
    slow_start.extend_unit_timeout()
    become_guardian(plan)


def _require_open_files(*, vip_count: int) -> None:
    """Exit if the limit of open files is too low for a daemon with `vip_count` VIPs.

    `quorumdog check` cannot test this, because it does not run with the daemon's limits.
    """
    if error := inherited.open_files_error(vip_count):
        fail(EXIT_FAILED, error)


def _raise_open_files_limit() -> Report | None:
    if (limit := inherited.raise_open_files_limit()) is None:
        return None
    return daemon_warnings.FEW_OPEN_FILES.report(limit=limit, detail=inherited.RAISE_LIMIT)


def add_notices(
    plan: dict[str, Any], members: Report | None, others: Iterable[Report | None]
) -> None:
    """Print the start-up warnings, and pass them on to the node process for `status`."""
    notices = [one for one in (members, *others) if one]
    plan["node_process"] |= {
        "notices": [one.text for one in notices],
        "notice_occurrences": [[one.text, one.occurrence.to_json()] for one in notices],
        "members_notice": members.text if members else "",
    }
    for one in notices:
        click.echo(f"warning: {one.text}", err=True)


def store_addresses(plan: Mapping[str, Any]) -> Report | None:
    """Create the data directory and store the members' addresses in it; return a warning or None.

    The addresses serve only to detect that a member's address has changed, so failing to write them
    is not fatal. The node process checks separately that it can store its vote.
    """
    data_dir = plan["data_dir"]
    if directories.is_running(data_dir):
        return None  # another daemon uses it: the guardian will refuse to start
    try:
        if not Path(data_dir).is_dir():
            Path(data_dir).mkdir(mode=0o750, parents=True, exist_ok=True)
            private_file.sync_parents(Path(data_dir))
    except OSError as error:
        remedy = "the node stores its vote there: create the directory, or set [cluster] data_dir"
        fail(
            EXIT_REFUSED,
            f"cannot create {data_dir}: {error.strerror}",
            file_checks.remedy(error, remedy),
        )
    try:
        membership.write_addresses(plan)
    except OSError as error:
        advice = file_checks.remedy(error, "the daemon must be able to write there")
        is_full = error.errno in (errno.ENOSPC, errno.EDQUOT)
        warning = daemon_warnings.DATA_DIR_FULL if is_full else daemon_warnings.DATA_DIR_UNWRITABLE
        return warning.report(path=data_dir, detail=str(error.strerror), advice=advice)
    return None


def become_guardian(plan: Mapping[str, Any]) -> NoReturn:
    """Execute the daemon's privileged main process, passing it the configuration in a memfd."""
    descriptor = libc.memfd_create("quorumdog-plan", 0)
    os.write(descriptor, json.dumps(plan).encode())
    os.lseek(descriptor, 0, os.SEEK_SET)
    sys.stderr.flush()
    module = ("-I", "-m", "watchdog.guardian")
    argv = [sys.executable, *module, "--plan-fd", str(descriptor)]
    os.execve(sys.executable, argv, inherited.with_utf8_locale())
