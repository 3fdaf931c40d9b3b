"""`quorumdog key rotate` and `key retire`: replace the key of a running cluster.

The daemons do the work, and go on without the command. It only gives the order and watches.
"""

import json
import time
from collections.abc import Callable
from typing import Any, Final

import click

from watchdog.cli.common.local import (
    CONFIG_FILE,
    CONFIG_HELP,
    NODE_HELP,
    REFUSED_CODE,
    SET_HELP,
    SOCKET_HELP,
    DaemonSocket,
    fail,
    find,
    printable,
)
from watchdog.cli.common.times import Duration
from watchdog.wire import authkey

LOOK_S: Final = 0.05
PKI: Final = """\
This cluster has `pki`: the key seals only its datagrams, and the certificates stay valid.
To lock out their holder, replace the CA ("Renewing certificates" in docs/operations.md)."""
NEXT: Final = """\
The old key is still accepted. Next:
  quorumdog key retire    on one node: ends the old key
  quorumdog key save      on every node: writes the new key to authkey_file"""


OPTIONS: Final[tuple[click.Parameter, ...]] = (
    click.Option(
        ["--timeout"],
        type=Duration(hours_max=24),
        default="10s",
        show_default=True,
        metavar="TIME",
        help="How long to wait for the other nodes.",
    ),
    click.Option(["--json", "as_json"], is_flag=True, help="Print `key` of `status --json`."),
    click.Option(["--config"], default=CONFIG_FILE, show_default=True, help=CONFIG_HELP),
    click.Option(["--node"], metavar="NAME", help=NODE_HELP),
    click.Option(["--set", "settings"], multiple=True, metavar="KEY=VALUE", help=SET_HELP),
    click.Option(["--socket"], metavar="PATH", help=SOCKET_HELP),
)


@click.command(params=[*OPTIONS])
def rotate(
    *,
    timeout: float,
    as_json: bool,
    config: str,
    node: str | None,
    settings: tuple[str, ...],
    socket: str | None,
) -> None:
    """Give the running cluster a new key. The VIPs do not move.

    This node makes the key and sends it to the others over TLS. When every member has stored it,
    all use it. While a member is away or runs version 0.1.0, the rotation waits, and goes on later
    by itself. The old key is accepted until `quorumdog key retire`.

    Exit code: 0 all members use the new key, 1 refused or still waiting, 3 the daemon is
    unreachable.
    """
    daemon = _daemon(find(config, node, settings, socket))
    click.echo(daemon.order("key_rotate", {}, "key rotate"), err=as_json)
    key = _watch(daemon, timeout, _is_rotated)
    _finish(key, is_done=_is_rotated(key), as_json=as_json)
    click.echo(f"All members use the new key {key['used']}.\n{NEXT}", err=as_json)


@click.command(params=[*OPTIONS])
@click.option("--force", is_flag=True, help="Also if that locks out members.")
def retire(
    *,
    force: bool,
    timeout: float,
    as_json: bool,
    config: str,
    node: str | None,
    settings: tuple[str, ...],
    socket: str | None,
) -> None:
    """End the old key on all nodes, after `key rotate`.

    It names the members that may be locked out, and then does nothing without --force. With
    --force it also completes a rotation that waits for them.

    Exit code: 0 done, 1 refused or still waiting, 3 the daemon is unreachable.
    """
    daemon = _daemon(find(config, node, settings, socket))
    answer = daemon.ask("key_retire", {"force": force}, typed="key retire")
    click.echo(printable(answer["MESSAGE"]), err=as_json)
    if out := answer.get("locked_out", []):
        names = ", ".join(out)
        click.echo(
            f"May be locked out: {names}. For a node that stays out,\n{authkey.FETCH}.", err=as_json
        )

    def is_done(key: dict[str, Any]) -> bool:
        return set(key["waiting_for"]) <= set(out)

    key = _watch(daemon, timeout, is_done)
    _finish(key | {"locked_out": out}, is_done=is_done(key), as_json=as_json)
    click.echo(f"The key in use is {key['used']}.", err=as_json)
    if key["unsaved"]:
        click.echo(f"Next: `quorumdog key save` on {', '.join(key['unsaved'])}.", err=as_json)


def _daemon(daemon: DaemonSocket) -> DaemonSocket:
    """Return the daemon; ends the program if it cannot rotate."""
    if "key" not in daemon.status():
        advice = "upgrade and restart it, one node after the other, standbys first"
        fail(REFUSED_CODE, "the daemon is of an earlier version, which knows only one key", advice)
    return daemon


def _is_rotated(key: dict[str, Any]) -> bool:
    return not key["new"] and not key["waiting_for"]


def _watch(
    daemon: DaemonSocket, timeout_s: float, is_done: Callable[[dict[str, Any]], bool]
) -> dict[str, Any]:
    """Return `key` of the status when it is done, or when the time is over."""
    end_s = time.monotonic() + timeout_s
    while True:
        key: dict[str, Any] = daemon.status()["key"]
        if is_done(key) or time.monotonic() >= end_s:
            return key
        time.sleep(LOOK_S)


def _finish(key: dict[str, Any], *, is_done: bool, as_json: bool) -> None:
    """Print what both commands have in common; ends the program if the nodes still wait."""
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
        "It goes on by itself; `quorumdog status` shows how far it is.",
        *(["To go on without them: `quorumdog key retire --force`."] if key["new"] else []),
    )
