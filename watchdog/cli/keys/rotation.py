"""`quorumdog key rotate` and `key retire`: replace the key of a running cluster.

The commands only start the operation and poll it; the daemons finish it even after Ctrl-C.
"""

import json
import time
from collections.abc import Callable
from typing import Final, Unpack

import click

from watchdog.cli.common.hints import DAEMON_PARAMS
from watchdog.cli.common.local import (
    REFUSED_CODE,
    DaemonOptions,
    DaemonSocket,
    fail,
    fail_too_old,
    find,
    printable,
)
from watchdog.cli.common.times import Duration
from watchdog.status.reply import KeyStatus
from watchdog.wire import authkey

POLL_S: Final = 0.05
PKI: Final = """\
This cluster has `pki`: the key protects only its datagrams, and the certificates stay valid.
To lock out their holder, replace the CA ("Renewing certificates" in docs/operations.md)."""
NEXT: Final = """\
The old key is still accepted. Next:
  quorumdog key retire    on one node: revokes the old key
  quorumdog key save      on every node: writes the new key to authkey_file"""


OPTIONS: Final = (
    click.Option(
        ["--timeout"],
        type=Duration(hours_max=24),
        default="10s",
        show_default=True,
        metavar="TIME",
        help="How long to wait for the other nodes.",
    ),
    click.Option(["--json", "as_json"], is_flag=True, help="Print `key` of `status --json`."),
    *DAEMON_PARAMS,
)


@click.command(params=[*OPTIONS])
def rotate(*, timeout: float, as_json: bool, **where: Unpack[DaemonOptions]) -> None:
    """Rotate the key of the running cluster. The VIPs do not move.

    This node generates the key and sends it to the others over TLS. All members switch to it once
    every member has stored it. While a member is unreachable or runs version 0.1.0, the rotation
    waits, and it resumes automatically. The old key is accepted until `quorumdog key retire`.

    Exit code: 0 all members use the new key, 1 refused or still waiting, 3 the daemon is
    unreachable.
    """
    daemon = _require_rotation_support(find(**where))
    click.echo(daemon.command("key_rotate", {}, "key rotate"), err=as_json)
    key = _poll(daemon, timeout, _is_rotated)
    _finish(key, is_done=_is_rotated(key), as_json=as_json)
    click.echo(f"All members use the new key {key['used']}.\n{NEXT}", err=as_json)


@click.command(params=[*OPTIONS])
@click.option("--force", is_flag=True, help="Proceed even if members may be locked out.")
def retire(*, force: bool, timeout: float, as_json: bool, **where: Unpack[DaemonOptions]) -> None:
    """Revoke the old key on all nodes, after `key rotate`.

    If that may lock out members, the command lists them and changes nothing. --force revokes the
    key anyway, and completes a rotation that is waiting for those members.

    Exit code: 0 done, 1 refused or still waiting, 3 the daemon is unreachable.
    """
    daemon = _require_rotation_support(find(**where))
    answer = daemon.ask("key_retire", {"force": force}, typed="key retire")
    click.echo(printable(answer["MESSAGE"]), err=as_json)
    if locked_out := answer.get("locked_out", []):
        names = ", ".join(locked_out)
        click.echo(
            f"May be locked out: {names}. For a node that stays out,\n{authkey.FETCH}.", err=as_json
        )

    def is_done(key: KeyStatus) -> bool:
        return set(key["waiting_for"]) <= set(locked_out)

    key = _poll(daemon, timeout, is_done)
    _finish(key | {"locked_out": locked_out}, is_done=is_done(key), as_json=as_json)
    click.echo(f"The key in use is {key['used']}.", err=as_json)
    if key["unsaved"]:
        click.echo(f"Next: `quorumdog key save` on {', '.join(key['unsaved'])}.", err=as_json)


def _require_rotation_support(daemon: DaemonSocket) -> DaemonSocket:
    if daemon.status()["key"] is None:
        fail_too_old("key rotation")
    return daemon


def _is_rotated(key: KeyStatus) -> bool:
    return not key["new"] and not key["waiting_for"]


def _poll(
    daemon: DaemonSocket, timeout_s: float, is_done: Callable[[KeyStatus], bool]
) -> KeyStatus:
    """Poll the `key` section of the status until `is_done` or the timeout, and return it."""
    end_s = time.monotonic() + timeout_s
    while True:
        key = daemon.status()["key"] or fail(REFUSED_CODE, "the daemon no longer reports its keys")
        if is_done(key) or time.monotonic() >= end_s:
            return key
        time.sleep(POLL_S)


def _finish(key: KeyStatus, *, is_done: bool, as_json: bool) -> None:
    """Print the result of a key rotation step, and exit with 1 if some nodes have not done it."""
    if as_json:
        click.echo(json.dumps(key, indent=2))
    if key["pki"]:
        click.echo(PKI, err=as_json)
    if is_done:
        return
    waiting = key["waiting_for"] or {"this node": f"has not stored its keys yet. {key['fault']}"}
    fail(
        REFUSED_CODE,
        f"the rotation waits for {', '.join(waiting)}",
        *(printable(f"{name} {why}") for name, why in waiting.items()),
        "It resumes automatically; `quorumdog status` shows its progress.",
        *(["To proceed without them: `quorumdog key retire --force`."] if key["new"] else []),
    )
