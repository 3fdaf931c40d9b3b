"""`quorumdog reload`: asks the local daemon to reload its configuration file.

The daemon reads and validates the file itself. This command reads the file only to locate the
control socket. That must work even if the last edit made the file invalid or changed the port.
"""

import contextlib
import json
import os
import sys
import time
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final, Unpack

import click

from ipc import client
from watchdog.cli.common import clusters, local
from watchdog.cli.common.arguments import DAEMON_PARAMS, JSON_HELP, HintingCommand
from watchdog.cli.common.local import (
    REFUSED_CODE,
    DaemonOptions,
    DaemonSocket,
    fail,
    printable,
)
from watchdog.config import SOCKET_PREFIX
from watchdog.status import legacy

ANSWER_S: Final = 35.0
"""Timeout for the reply to a reload request; longer than the daemon's own timeout."""
PID_MAX: Final = 1 << 22
START_POLLS: Final = 100
START_PAUSE_S: Final = 0.1


@click.command(cls=HintingCommand, params=[*DAEMON_PARAMS])
@click.option("--pid", type=click.IntRange(1, PID_MAX), help="Find the daemon by its main process.")
@click.option("--dry-run", is_flag=True, help="Print what would change, and change nothing.")
@click.option("--json", "as_json", is_flag=True, help=JSON_HELP)
def command(
    *, pid: int | None, dry_run: bool, as_json: bool, **where: Unpack[DaemonOptions]
) -> None:
    """Reload the configuration file of the local daemon. Run this on each node.

    If the file has any error, nothing changes. Options that need a restart keep their values and
    are listed. The --set and --node options of `run` still apply. Overrides from `check set` are
    cleared.

    Exit code: 0 done, 1 refused (the reason is printed), 2 the file has errors, 3 the file cannot
    be read or the daemon is unreachable.
    """
    config, node, settings = where["config"], where["node"], where["settings"]
    socket = where["socket"] or _socket_of(pid)
    daemon = _find(config, node, settings, socket)
    if pid is not None:
        _wait_for(daemon.socket)
        # This is `systemctl reload`, whose list of changes nobody sees.
        if errors := _ask(daemon, {"dry_run": True, "node": node}).get("cut_off"):
            fail(REFUSED_CODE, "\n".join(map(printable, errors[0].splitlines())))
    fields: dict[str, object] = {"dry_run": dry_run, "node": node}
    body = _ask(daemon, fields | {"file": None if socket else str(Path(config).absolute())})
    if "code" not in body:  # the daemon uses another path for its file, and has not reloaded
        if os.path.realpath(config) != os.path.realpath(body["file"]):
            what = f"the daemon at {daemon.socket} reads {printable(body['file'])}, not {config}"
            fail(REFUSED_CODE, what, "put the changes into that file, and pass it with --config")
        body = _ask(daemon, fields)
    if as_json:
        click.echo(json.dumps(body, indent=2))
    else:
        for line in "\n".join(lines(body, clusters.unit_of(Path(config)))).split("\n"):
            click.echo(printable(line), err=not body["ok"])
    sys.exit(body["code"])


def lines(body: Mapping[str, Any], unit: str) -> Iterator[str]:
    if not body["ok"]:
        yield from body["faults"]
        count = len(body["faults"])
        yield f"{count} error{'s' if count != 1 else ''}; nothing was changed"
        return
    did = "would reload" if body["dry_run"] else "has reloaded"
    none = "" if body["changes"] or body["restart"] else " no option has changed"
    yield f"{body['node']} {did} {body['file']}:{none}"
    yield from (f"  {line}" for line in body["changes"])
    if body["restart"]:
        yield "not changed, because it needs a restart:"
        yield from (f"  {line}" for line in body["restart"])
        yield f"  do: `systemctl restart {unit}` on each node, standbys first"
    yield from (f"notice: {text}" for text in body["notices"])
    yield from (f"warning: {text}" for text in body["warnings"])
    for name, tables in body["differing"].items():
        yield f"{name} runs another configuration in: {', '.join(tables)}"
    if body.get("members_differ", body["notices"]):  # 0.2.0 has only this notice
        yield f"  do: correct [nodes] in {body['file']} on {body['node']}, and reload again"
    elif body["differing"]:
        yield "  do: compare the files, replace the outdated ones, and reload those nodes"
    if body["dry_run"]:
        yield "dry run: nothing was changed"


def _ask(daemon: DaemonSocket, fields: dict[str, object]) -> dict[str, Any]:
    try:
        return client.call(daemon.socket, "reload", fields, key=daemon.key, timeout_s=ANSWER_S)
    except client.UnreachableError as error:
        daemon.fail_unreachable(error)
    except client.RefusedError as error:
        if legacy.is_unknown_request(error.message):
            what = "the daemon runs an earlier version, which cannot reload; nothing was changed"
            fail(REFUSED_CODE, what, "restart it, one node after the other, standbys first")
        fail(REFUSED_CODE, f"reload refused: {printable(error.message)}")


def _wait_for(socket: Path) -> None:
    """Wait for the control socket: it is missing while the node process restarts."""
    for _ in range(START_POLLS):
        if os.access(socket, os.F_OK):
            return
        time.sleep(START_PAUSE_S)


def _socket_of(pid: int | None) -> str | None:
    """Return the control socket path of the daemon with main process `pid`; None if unreadable."""
    if pid is None:
        return None
    try:
        os.getpgid(pid)  # it exists, even if /proc hides it
        return str(clusters.daemon_of(pid).socket)
    except (PermissionError, FileNotFoundError):
        return None
    except (OSError, ValueError, LookupError):
        advice = "`systemctl show -p MainPID quorumdog` prints the correct PID"
        fail(local.UNREACHABLE_CODE, f"process {pid} is not a running quorumdog daemon", advice)


def _find(
    config: str, node: str | None, settings: tuple[str, ...], socket: str | None
) -> DaemonSocket:
    path, key_file, file_problem = local.location(config, node, settings, socket)
    if not socket and not os.access(path, os.F_OK):
        # The port or run_dir may be new. A daemon of another file refuses the request.
        for directory in (str(path.parent), clusters.run_dir_of(Path(config))):
            other = Path(directory, f"{SOCKET_PREFIX}{clusters.port_in(directory)}")
            if os.access(other, os.F_OK):
                path = other
                break
    daemon = DaemonSocket(path, None, config, file_problem=file_problem)
    with contextlib.suppress(OSError, ValueError):  # root needs no key
        return daemon._replace(key=local.read_key(key_file))
    return daemon
