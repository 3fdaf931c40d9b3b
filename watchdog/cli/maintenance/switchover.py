"""`quorumdog switchover`: moves the coordinator to another node, now or at a later time.

Any node accepts the command and forwards it to the coordinator. A scheduled switchover is
stored on all nodes, and does not need a waiting client.
"""

import time
from datetime import UTC, datetime
from typing import Final, Unpack

import click

from watchdog.cli.common import hints
from watchdog.cli.common.hints import DAEMON_PARAMS, HintingCommand, text
from watchdog.cli.common.local import (
    REFUSED_CODE,
    DaemonOptions,
    DaemonSocket,
    fail,
    find,
    printable,
)
from watchdog.cli.common.times import read_coming, short_moment
from watchdog.cli.maintenance import options
from watchdog.status import health, switchover
from watchdog.status.failover import FailoverCode
from watchdog.status.reasons import ReasonCode
from watchdog.status.reply import StatusReply

REPLY_TIMEOUT_S: Final = 35.0
POLL_S: Final = 0.05
SETTLE_S: Final = 20.0
SETTLE_POLL_S: Final = 0.1
LASTING: Final = (FailoverCode.DRAINED, FailoverCode.UNREACHABLE, FailoverCode.DRILL_FAILED)


@click.command(cls=HintingCommand, params=[*DAEMON_PARAMS])
@click.argument("node_to", metavar="[TO]", required=False)
@click.option("--to", help="The new coordinator; by default the best other node.")
@click.option(
    "--reason",
    default="operator",
    show_default=True,
    callback=text,
    help="Shown in the log and in `status`.",
)
@click.option("--at", metavar="TIME", help="Schedule it for 02:30, or 2026-01-31 02:30.")
@click.option("--cancel", is_flag=True, help="Cancel the switchover scheduled with --at.")
@click.option("--dry-run", is_flag=True, help="Only show what would happen.")
@click.option("--force", is_flag=True, help="Accept a target that is known not to work.")
@click.option("--wait", is_flag=True, help="Return when the other node has taken over completely.")
def command(
    *,
    node_to: str | None,
    to: str | None,
    reason: str,
    at: str | None,
    cancel: bool,
    dry_run: bool,
    force: bool,
    wait: bool,
    **where: Unpack[DaemonOptions],
) -> None:
    """Move the coordinator (and its VIPs) to another node: `quorumdog switchover beta`.

    TO is the same as --to: a name from the configuration, or an address that `status` shows.

    A target that `status` shows to be unable to serve is refused. --force overrides that, but not a
    drain, a failed check that makes it ineligible, or any guard against data loss.

    --at schedules the switchover: `quorumdog switchover beta --at 02:30`. Until then `quorumdog
    status` shows it, and `quorumdog switchover --cancel` cancels it. If the target is not ready in
    time, the cluster retries for a minute.

    With --wait this returns when the new coordinator has the VIPs and its escalation hook has
    succeeded, however long that takes within [hooks] escalation_timeout. It also waits for the
    services to stop and to start.

    Exit code: 0 done, 1 refused or failed (the reason is printed), 3 the daemon is unreachable.
    """
    if to == "" and node_to is None:  # scripts for 0.1.0 may rely on this
        click.echo("quorumdog: --to is empty, so the best other node is chosen", err=True)
    if node_to == "":
        raise click.UsageError(
            "the node name is empty; give one, or omit it to choose the best other node"
        )
    if node_to is not None and to not in {None, node_to}:
        raise click.UsageError(f"two targets were given, {node_to} and {to}; name one node")
    if cancel and (node_to or to or at or dry_run or wait):
        raise click.UsageError("--cancel takes no target, --at, --dry-run or --wait")
    if at is not None and wait:
        raise click.UsageError("--at and --wait cannot be combined")
    if force and (cancel or at is not None):
        raise click.UsageError("--force cannot be combined with --at or --cancel")
    at_ms = None if at is None else _parse_at(at)
    daemon = find(**where)
    status = daemon.status()
    if cancel:
        fields = {"cancel": True, "by": options.user()}
        click.echo(daemon.command("plan_switchover", fields, "switchover --cancel"))
        return
    to = to or node_to
    to = to and hints.node(to, status["nodes"])
    if at_ms is not None and not dry_run:
        _schedule(daemon, to, at_ms, options.one_line(reason))
        found = [] if to == status["coordinator"] else health.switchover(status, to).obstacles
        for one in found[:1]:
            click.echo(f"warning: it would be refused now: {printable(one['text'])}", err=True)
        return
    status = status if force else wait_until_settled(daemon, status, to or None)
    fields = {"to": to, "reason": reason, "dry_run": dry_run, **({"force": True} if force else {})}
    answer = daemon.ask("switchover", fields, timeout_s=REPLY_TIMEOUT_S)
    when = "" if at_ms is None else f"{_format_at(at_ms)}, if nothing changes: "
    click.echo(when + printable(answer.get("MESSAGE") or "accepted"))
    if wait and not dry_run:
        successor = wait_for_successor(daemon, status)
        click.echo(f"coordinator is {printable(successor)}")
        if to not in {None, successor}:
            advice = f"`quorumdog status` on {to} shows the reason"
            fail(REFUSED_CODE, f"{successor} became the coordinator instead of {to}", advice)


def _parse_at(at: str) -> int:
    try:
        return read_coming(at, datetime.now())  # noqa: DTZ005 --at is in local time
    except click.BadParameter as error:
        raise click.UsageError(f"--at {error.message}") from None


def _format_at(at_ms: int) -> str:
    return f"at {short_moment(datetime.fromtimestamp(at_ms / 1000, UTC), datetime.now(UTC))}"


def _schedule(daemon: DaemonSocket, to: str | None, at_ms: int, reason: str) -> None:
    fields: dict[str, object] = {
        "to": to,
        "in_ms": at_ms - time.time_ns() // 1_000_000,
        "reason": "" if reason == "operator" else reason,
        "by": options.user(),
    }
    answer = daemon.command("plan_switchover", fields, "switchover --at")
    click.echo(
        f"{answer} {_format_at(at_ms)}; `{options.CANCEL_COMMANDS['switchover']}` cancels it"
    )


def wait_until_settled(daemon: DaemonSocket, body: StatusReply, to: str | None) -> StatusReply:
    """Wait for a target that is still starting or rejoining, and return the latest status."""
    leader = body["coordinator"]
    for count in range(int(SETTLE_S / SETTLE_POLL_S)):
        target, found = health.switchover(body, to)
        if not (found and target):
            break
        is_lasting = any(one["code"] in LASTING for one in found)
        if is_lasting or not (switchover.is_settling(body, target) or _just_left(body, target)):
            break
        if count == int(1 / SETTLE_POLL_S):
            click.echo(f"waiting up to {SETTLE_S:g} s: {printable(found[0]['text'])}", err=True)
        time.sleep(SETTLE_POLL_S)
        body = daemon.status()
        if body["coordinator"] != leader:
            fail(REFUSED_CODE, "the coordinator changed while this command waited", "run it again")
    return body


def _just_left(body: StatusReply, name: str) -> bool:
    """Return whether `name` has handed over so recently that its checks may still be recovering."""
    move = body["last_move"]
    if not move or (move["from"], move["reason_code"]) != (name, ReasonCode.SWITCHOVER):
        return False
    return time.time() - datetime.fromisoformat(move["at"]).timestamp() < SETTLE_S


def wait_for_successor(daemon: DaemonSocket, initial: StatusReply) -> str:
    """Return the new coordinator once it is ready, or exit. `initial` precedes the switchover."""
    progress = switchover.Progress(initial, time.monotonic())
    try:
        while not progress.is_complete(body := daemon.status(), time.monotonic()):
            time.sleep(POLL_S)
    except switchover.SwitchoverError as error:
        fail(REFUSED_CODE, *map(printable, error.args))
    if body["coordinator"] is None:
        click.echo("this node has not stopped everything; see `quorumdog status`", err=True)
    return str(progress.successor)
