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
from watchdog.status import services
from watchdog.status.reply import StatusReply

REPLY_TIMEOUT_S: Final = 35.0
POLL_S: Final = 0.05
WAIT_S: Final = 30.0
SETTLED_S: Final = 0.5
"""How long to ignore a HANDOVER_FAILED alarm, which may be left from an earlier switchover."""
HANDOVER_FAILED: Final = "HANDOVER_FAILED"
OFF_FAILED: Final = "OFF_FAILED"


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
@click.option("--wait", is_flag=True, help="Return when the other node has taken over completely.")
def command(
    *,
    node_to: str | None,
    to: str | None,
    reason: str,
    at: str | None,
    cancel: bool,
    dry_run: bool,
    wait: bool,
    **where: Unpack[DaemonOptions],
) -> None:
    """Move the coordinator (and its VIPs) to another node: `quorumdog switchover beta`.

    TO is the same as --to: a name from the configuration, or an address that `status` shows.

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
        return
    fields = {"to": to, "reason": reason, "dry_run": dry_run}
    answer = daemon.ask("switchover", fields, timeout_s=REPLY_TIMEOUT_S)
    when = "" if at_ms is None else f"{_format_at(at_ms)}, if nothing changes: "
    click.echo(when + printable(answer.get("MESSAGE") or "accepted"))
    if wait and not dry_run:
        successor = wait_for_successor(daemon, status)
        if to in {None, successor} or _coordinator(daemon.status()) != successor:
            wait_for_hook(daemon, successor)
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


def wait_for_successor(daemon: DaemonSocket, initial: StatusReply) -> str:
    """Wait for a new coordinator, and return its name. The old one may first stop PostgreSQL.

    `initial` is the status from before the switchover. A node that took over but handed back to the
    old coordinator between two polls is returned too.
    """
    before, started_s = initial["coordinator"], time.monotonic()
    reelected_s = started_s
    while True:
        body = daemon.status()
        now = _coordinator(body)
        if now is not None and now != before:
            return str(now)
        move = body["last_move"]
        if move and move != initial["last_move"] and move["to"] == before and move["from"]:
            return move["from"]
        if now is None or body["term"] == initial["term"] or not body["coordinator_ready"]:
            reelected_s = time.monotonic()
        elif time.monotonic() - reelected_s >= SETTLED_S:  # a voter may know the term first
            what = f"no other node could take over, and {now} was elected again"
            fail(REFUSED_CODE, printable(what), "`quorumdog status` shows the state of the nodes")
        elapsed_s = time.monotonic() - started_s
        if elapsed_s >= SETTLED_S and (why := handover_failure(body, before)):
            fail(REFUSED_CODE, printable(why), "fix the cause, then try again")
        timeout_s = WAIT_S + body["handover_timeout_s"]
        if elapsed_s >= timeout_s:
            advice = "see `quorumdog status` and the log of the nodes for the reason"
            return fail(REFUSED_CODE, f"no other coordinator within {timeout_s:g} s", advice)
        time.sleep(POLL_S)


def _is_stuck(body: StatusReply) -> bool:
    return any(alarm["name"] == OFF_FAILED for alarm in body["alarms"])


def _coordinator(body: StatusReply) -> str | None:
    """Return the coordinator. A node that cannot stop follows none, but knows its peers' states."""
    if body["coordinator"] is not None or not _is_stuck(body):
        return body["coordinator"]
    peers = (row for row in body["nodes"] if row["reachable"] and row["name"] != body["local"])
    return next((row["name"] for row in peers if row["state"] == "COORDINATOR"), None)


def handover_failure(body: StatusReply, before: str | None) -> str:
    """Return why the coordinator `before` failed to hand over, or "" if it may still succeed."""
    rows = [row for row in body["nodes"] if row["name"] == before]
    if not rows or HANDOVER_FAILED not in rows[0].get("alarms", ()):
        return ""
    texts = (one["text"] for one in body["alarms"] if one["name"] == HANDOVER_FAILED)
    return next(texts, f"{before} remains the coordinator: `quorumdog status` there shows why")


def wait_for_hook(daemon: DaemonSocket, successor: str) -> None:
    """Wait until `successor` has the VIPs and its takeover hook has succeeded; exit on failure.

    The daemon kills a hook that times out. Older daemons do not report whether the hook has ended.
    """
    advice = f"`quorumdog status` and the log on {successor} show the reason"
    started_s = time.monotonic()
    while True:
        body = daemon.status()
        if _coordinator(body) != successor:
            fail(REFUSED_CODE, printable(_reverted(body, successor)), advice)
        if body["coordinator_ready"]:
            return
        if body["coordinator"] is None:  # only the successor's services show how far it is
            body["coordinator"] = successor
            if services.have_started(body, successor):
                click.echo("this node has not stopped everything; see `quorumdog status`", err=True)
                return
        if failure := services.failure(body):
            fail(REFUSED_CODE, printable(f"{successor} is the coordinator, but {failure}"), advice)
        timeout_s = WAIT_S + body["hook_timeout_s"]
        if time.monotonic() - started_s >= timeout_s:
            what = f"the escalation hook of {successor} has not succeeded within {timeout_s:g} s"
            if waiting := services.waiting(body):
                what = f"{successor} is not ready within {timeout_s:g} s: {waiting}"
            fail(REFUSED_CODE, printable(what), advice)
        time.sleep(POLL_S)


def _reverted(body: StatusReply, successor: str) -> str:
    """Describe a switchover whose target stepped down before it was ready."""
    move, now = body["last_move"], body["coordinator"]
    why = f": {move['reason']}" if move and move["to"] == now else ""
    result = f"{now} is the coordinator" if now else "there is no coordinator yet"
    return f"switchover failed: {successor} stepped down again{why}; {result}"
