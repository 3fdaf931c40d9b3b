"""`quorumdog drain`: makes a node temporarily ineligible to be the coordinator."""

import time
from collections.abc import Iterator
from typing import Final, Unpack

import click

from watchdog.cli.common import hints
from watchdog.cli.common.hints import DAEMON_PARAMS, HintingCommand
from watchdog.cli.common.local import (
    REFUSED_CODE,
    DaemonOptions,
    DaemonSocket,
    fail,
    find,
    printable,
)
from watchdog.cli.maintenance import options
from watchdog.cli.maintenance.switchover import wait_until_settled
from watchdog.status import health
from watchdog.status.reply import StatusReply
from watchdog.status.switchover import SETTLED_S, handover_failure

POLL_S: Final = 0.05
WAIT_S: Final = 30.0


@click.command(cls=HintingCommand)
@click.argument("name", metavar="NODE")
@click.option("--for", "span", metavar="TIME", help=options.FOR_HELP)
@click.option("--forever", is_flag=True, help=options.FOREVER_HELP)
@click.option("--off", is_flag=True, help="Cancel the drain, so that the node is eligible again.")
@click.option("--force", is_flag=True, help="Hand over even to a node that is known not to work.")
@click.option("--reason", default="", callback=options.reason, help=options.REASON_HELP)
def command(
    *,
    name: str,
    span: str | None,
    forever: bool,
    off: bool,
    force: bool,
    reason: str,
    **where: Unpack[DaemonOptions],
) -> None:
    """Keep a node from being the coordinator during maintenance. It still votes.

    Example: quorumdog drain beta --for 2h --reason "new disk"

    To finish early: quorumdog drain beta --off

    If NODE is the coordinator, it hands over first, and this command returns when another node has
    taken over; if no other node could serve, the drain is refused. A drain survives daemon restarts
    and reboots. You can run this command on any node.

    A warning is printed if stopping NODE would cost the quorum, and with it the VIPs.

    Exit code: 0 done, 1 refused or not handed over (the reason is printed), 3 the daemon is
    unreachable.
    """
    if off and (span is not None or forever):
        raise click.UsageError("--off cannot be combined with --for or --forever")
    fields: dict[str, object] = {"off": True}
    if not off:
        fields = {"reason": reason, **options.duration_fields(span, forever=forever)}
    daemon = find(**where)
    status = daemon.status()
    name = hints.node(name, status["nodes"])
    if name == status["coordinator"] and not (off or force):
        status = wait_until_settled(daemon, status, None)
        successor, found = health.switchover(status)
        for one in found[:1] if successor else ():  # otherwise the coordinator refuses
            what = f"drain refused: no other node could lead now: {one['text']}"
            advice = filter(None, (one["remedy"], "--force accepts any node that is eligible"))
            fail(REFUSED_CODE, printable(what), *map(printable, advice))
    fields |= {"node": name, "by": options.user()}
    click.echo(daemon.command("drain", fields))
    if off:
        return
    for warning in (*_quorum_warnings(status, name), *_switchover_warnings(status, name, fields)):
        click.echo(f"warning: {printable(warning)}")
    if status["coordinator"] == name:
        _wait(daemon, name)


command.params += DAEMON_PARAMS


def _quorum_warnings(status: StatusReply, name: str) -> Iterator[str]:
    """Yield a warning if stopping node `name`, or all drained nodes, would lose the quorum."""
    entries = status["membership"]["seats"] if status["membership"] else []
    reachable = {row["name"] for row in status["nodes"] if row["reachable"]}
    votes = {entry["name"]: entry["weight"] for entry in entries if not entry["joining"]}
    if name not in reachable or not votes.get(name):
        return
    pair = status["two_node"]
    if pair and pair["deciding_vote"] and {status["local"], pair["peer"]} <= reachable:
        return  # the deciding vote stays with the node that keeps running
    spare = status["quorum"]["have"] - status["quorum"]["need"]
    drained = {row["name"] for row in status["nodes"] if row["drained"]} & reachable | {name}
    if votes[name] > spare:
        missing = " and ".join(node for node in votes if votes[node] and node not in reachable)
        remedy = f"Start {missing}" if missing else "Add a witness (`quorumdog node add --help`)"
        yield (
            f"the vote of {name} is still needed: if you stop quorumdog on {name} or reboot it, "
            f"the cluster loses its quorum and no node holds the VIPs. {remedy} first"
        )
    elif sum(votes.get(node, 0) for node in drained) > spare:
        yield (
            f"{' and '.join(sorted(drained))} are drained, but their votes are still needed: if "
            "you stop them at the same time, the cluster loses its quorum. Stop one at a time"
        )


def _switchover_warnings(
    status: StatusReply, name: str, fields: dict[str, object]
) -> Iterator[str]:
    """Warn of a switchover to `name` that is due during the drain requested by `fields`."""
    for row in status["planned_work"]:
        for_ms = fields.get("for_ms")
        is_later = isinstance(for_ms, int) and (row["left_s"] or 0) * 1000 > for_ms
        if row["kind"] == "switchover" and row["node"] == name and not is_later:
            yield (
                f"a switchover to {name} is scheduled for {options.due(row)}, and fails if {name} "
                f"is still drained; `{options.CANCEL_COMMANDS['switchover']}` cancels it"
            )


def _wait(daemon: DaemonSocket, name: str) -> None:
    body = daemon.status()
    timeout_s = WAIT_S + body["handover_timeout_s"]  # services stop first
    why = f"{name} is still the coordinator: no other node was ready within {timeout_s:g} s"
    for count in range(int(timeout_s / POLL_S)):
        if body["coordinator"] not in {None, name}:
            click.echo(f"coordinator is {printable(body['coordinator'])}")
            return
        if count * POLL_S >= SETTLED_S and (failure := handover_failure(body, name)):
            why = printable(failure)
            break
        time.sleep(POLL_S)
        body = daemon.status()
    fail(
        REFUSED_CODE,
        why,
        "it keeps trying to hand over; `quorumdog status` shows the reasons",
        f"`quorumdog drain {name} --off` cancels the drain",
    )
