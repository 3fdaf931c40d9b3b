"""`quorumdog node`: list or change the members, and print the operator's next steps.

A change starts with a dry run, so that it does not move the VIPs for a change that would then be
refused. Once a quorum has stored the change, the nodes complete it even if the command is
interrupted.
"""

import json
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, Final, Unpack

import click

from watchdog.cli.common import arguments
from watchdog.cli.common.arguments import DAEMON_PARAMS, JSON_HELP, Duration, HintingGroup
from watchdog.cli.common.local import (
    REFUSED_CODE,
    DaemonOptions,
    DaemonSocket,
    fail,
    fail_too_old,
    find,
    printable,
)
from watchdog.cli.common.output import columns
from watchdog.cli.monitoring.status_table import node_table
from watchdog.cli.operations import maintenance
from watchdog.cli.operations.maintenance import REPLY_TIMEOUT_S
from watchdog.config.local.addresses import broadcasts, interface_addresses
from watchdog.resources.postgresql.rules import synchronous
from watchdog.status import legacy
from watchdog.status.reply import MembershipStatus, StatusReply
from watchdog.status.symptoms import SETTLED

VERB: Final = "change_members"
PIPE_WIDTH: Final = 1000
POLL_S: Final = 0.05
CONNECT_S: Final = 1.0
"""How long a new node that is already running may take to connect."""

Body = Mapping[str, Any]


class MemberOperation:
    """One change of the cluster's membership, which can be previewed or executed.

    `fields` is the request for the daemon, and `status` is the cluster's status before the change.
    """

    def __init__(
        self, daemon: DaemonSocket, status: StatusReply, fields: dict[str, Any], timeout_s: float
    ) -> None:
        _membership(status)
        self._daemon = daemon
        self._before = status
        self._fields = fields
        self._timeout_s = timeout_s
        self._new: dict[str, str] = {**fields.get("add", {}), **fields.get("replace", {})}

    def preview(self) -> None:
        planned = self._ask(dry_run=True)
        self._warn_of_unknown_names()
        _print(*self._already_done())
        if old := ", ".join(planned["earlier_version"]):
            _print(f"the change would wait for the upgrade of {old}")
        if successor := planned["successor"]:
            _print(f"{self._before['coordinator']} would hand over to {successor} first")
        _print(f"the members would be: {_names(planned)}", *_warnings(planned))
        _print("", "Every member's configuration file would need:", *_file_lines(planned))
        _print("nothing was changed (--dry-run)")

    def execute(self, *, waits_for_start: bool) -> None:
        """Apply the change. With `waits_for_start`, also wait for new nodes to be started."""
        planned = self._ask(dry_run=True)
        if planned["earlier_version"]:
            self._wait_for_upgrades(planned["earlier_version"])
            planned = self._ask(dry_run=True)
        if planned["successor"]:
            self._hand_over(planned["successor"])
        result = self._ask(dry_run=False)
        if result.get("unchanged"):
            summary = f"nothing to change; the members are: {_names(result)}"
        else:
            summary = f"the members are now: {_names(result)}"
        _print(*self._already_done(), summary)
        _print(*self._former_machines(), *_warnings(result))
        _print(
            "", "Put this in every member's configuration file, then run `quorumdog reload` there:"
        )
        _print(*_file_lines(result))
        if not self._wait_until(_is_finished, self._timeout_s):
            advice = "the nodes finish it when they have a quorum: see `quorumdog status`"
            fail(REFUSED_CODE, "the change is stored, but not finished yet", advice)
        has_left = self._before["local"] in self._leaving() or _has_left(self._before)
        if self._new and not has_left:
            self._wait_for_votes(waits_for_start=waits_for_start)
        else:
            _print(*map(self._how_to_start, self._new))
        self._warn_of_unknown_names()

    def _ask(self, *, dry_run: bool) -> Body:
        fields = {**self._fields, "dry_run": dry_run, "by": maintenance.user()}
        return self._daemon.ask(VERB, fields, timeout_s=REPLY_TIMEOUT_S, typed="the change is")

    def _wait_until(self, condition: Callable[[StatusReply], bool], limit_s: float) -> bool:
        end_s = time.monotonic() + limit_s
        while not condition(self._daemon.status()):
            if time.monotonic() >= end_s:
                return False
            time.sleep(POLL_S)
        return True

    def _wait_for_upgrades(self, old: list[str]) -> None:
        """Wait until the nodes in `old`, whose version cannot change members, have been upgraded.

        Those that remain members must also have rejoined the cluster. Exit on timeout.
        """
        staying = set(old) - self._leaving().keys()

        def awaited(status: StatusReply) -> list[str]:
            settled = [r["name"] for r in status["nodes"] if r["state"] in SETTLED]
            return sorted({*_membership(status)["earlier_version"], *staying - set(settled)})

        _print(
            f"an earlier version runs on {', '.join(old)}, which cannot change its members: "
            f"waiting up to {self._timeout_s:g} s for the upgrade"
        )
        if not self._wait_until(
            lambda now: bool(now["coordinator"]) and not awaited(now), self._timeout_s
        ):
            names = ", ".join(awaited(self._daemon.status()) or old)
            advice = "upgrade and restart the nodes one at a time, then run this command again"
            fail(REFUSED_CODE, f"nothing was changed: {names} must be upgraded first", advice)

    def _hand_over(self, successor: str) -> None:
        status = self._daemon.status()
        leader = status["coordinator"]
        _print(f"{leader} is the coordinator, and hands over to {successor} first")
        reason = f"{leader}{legacy.LEAVES_CLUSTER}"
        fields: dict[str, object] = {"to": successor, "reason": reason, "for_removal": True}
        self._daemon.ask("switchover", fields, timeout_s=REPLY_TIMEOUT_S)
        maintenance.wait_for_successor(self._daemon, status)

    def _wait_for_votes(self, *, waits_for_start: bool) -> None:
        new = set(self._new)
        if not waits_for_start:
            self._wait_until(lambda status: new <= _reachable(status), CONNECT_S)
        running = new & _reachable(self._daemon.status())
        _print(*(self._how_to_start(name) for name in self._new if name not in running))
        awaited = new if waits_for_start else running
        if not self._wait_until(lambda status: awaited <= _voters(status), self._timeout_s):
            late = ", ".join(sorted(awaited - _voters(self._daemon.status())))
            what = f"the change is made, but {late} has no vote after {self._timeout_s:g} s"
            fail(
                REFUSED_CODE,
                what,
                "it gets its vote when it is ready: see `quorumdog status` there",
            )
        _print(*(f"{name} has joined and has its vote" for name in self._new if name in awaited))

    def _how_to_start(self, name: str) -> str:
        has_pki = self._before["key"] and self._before["key"]["pki"]
        certificate = f"give it a certificate that names {name}, " if has_pki else ""
        return (
            f"{name} gets its vote when it runs: copy that file and the key to {self._new[name]}, "
            f"{certificate}and start the service there "
            "(after a rotation, `quorumdog key save` comes first)"
        )

    def _warn_of_unknown_names(self) -> None:
        """Warn about each node that the operator asked to remove, but that is not a member.

        The cluster keeps no list of former members, so a misspelled name looks like a repeated
        command. Repeating a removal must succeed, so this is not an error.
        """
        members = [entry["name"] for entry in _membership(self._before)["seats"]]
        for name in self._fields.get("remove", ()):
            if name not in members:
                text = (
                    f"warning: no member is called {name}, so nothing was removed: it is already "
                    f"removed, or the name is misspelled. The members are: {', '.join(members)}"
                )
                click.echo(printable(text), err=True)

    def _already_done(self) -> Iterator[str]:
        """Describe the parts of the request that were in effect before this command."""
        entries = {entry["name"]: entry for entry in _membership(self._before)["seats"]}
        for name, address in self._fields.get("replace", {}).items():
            if name in entries and entries[name]["address"] == address and entries[name]["weight"]:
                yield (
                    f"{name} already has the address {address}. A new machine at the same address "
                    "needs no command: start it with an empty data directory"
                )

    def _leaving(self) -> dict[str, str]:
        """Return the addresses of the machines being removed or replaced, by node name."""
        names = (*self._fields.get("remove", ()), *self._fields.get("replace", ()))
        was = {entry["name"]: entry["address"] for entry in _membership(self._before)["seats"]}
        return {n: at for n, at in was.items() if n in names and at != self._new.get(n)}

    def _former_machines(self) -> Iterator[str]:
        for name, address in self._leaving().items():
            yield f"{name} at {address} is refused from now on: stop and disable its service"
            if self._before["postgresql"]:
                yield f"stop PostgreSQL at {address} too, so that it confirms no more commits"
                if synchronous.is_managed(self._before["postgresql"]["synchronous"]):
                    yield (
                        "if too few standbys remain, commits then wait: first lower their number "
                        "with `quorumdog postgresql prepare --synchronous N`"
                    )


def _membership(status: StatusReply) -> MembershipStatus:
    if status["membership"] is None:
        fail_too_old("`quorumdog node`")
    return status["membership"]


def _print(*lines: str) -> None:
    for line in lines:
        click.echo(printable(line))


def _names(reply: Body) -> str:
    return ", ".join(s["name"] + (" (witness)" if s["witness"] else "") for s in reply["seats"])


def _warnings(reply: Body) -> list[str]:
    return [f"warning: {text}" for text in reply["remarks"]]


def _file_lines(reply: Body) -> Iterator[str]:
    yield ""
    if reply["tie_breaker"] is not None:
        yield f'    tie_breaker = "{reply["tie_breaker"]}"  # in [cluster]'
    elif reply["tie_breaker_before"] is not None:
        yield "    # remove tie_breaker from [cluster]"
    yield from (f"    {line}" for line in ("[nodes]", *reply["lines"]))
    yield ""


def _is_finished(status: StatusReply) -> bool:
    """Return whether the membership change is complete, or the local node has left the cluster."""
    return not _membership(status)["changing"] or _has_left(status)


def _has_left(status: StatusReply) -> bool:
    return _membership(status)["standing"] in ("leaving", "removed")


def _reachable(status: StatusReply) -> set[str]:
    return {row["name"] for row in status["nodes"] if row["reachable"]}


def _voters(status: StatusReply) -> set[str]:
    entries = _membership(status)["seats"] if _is_finished(status) else []
    return {entry["name"] for entry in entries if entry["weight"] and not entry["joining"]}


EXIT_CODES: Final = (
    "Exit code: 0 done, 1 refused or not finished in time (the reason is printed), 3 no daemon."
)
TIE_HELP: Final = "The node whose vote decides a tie from now on."
WAIT_HELP: Final = "Return only when the new machine runs and has its vote."
TIMEOUT_HELP: Final = "How long to wait for upgrades of other nodes, and for a new machine."
OPTIONS: Final = (
    click.Option(["--dry-run"], is_flag=True, help="Only print what would change."),
    click.Option(
        ["--timeout"],
        default="60s",
        show_default=True,
        metavar="TIME",
        type=Duration(allows_zero=False),
        help=TIMEOUT_HELP,
    ),
    *DAEMON_PARAMS,
)


@click.group(cls=HintingGroup)
def command() -> None:
    """List the nodes, or add, remove or replace one while the cluster runs.

    Make a change once, on any member. The VIPs move only if the node that holds them leaves.
    Afterwards, copy the printed lines into every node's configuration file and run `quorumdog
    reload` there. A completed or interrupted command can safely be repeated.
    """


@command.command("list", params=[*DAEMON_PARAMS])
@click.option("--json", "as_json", is_flag=True, help=JSON_HELP)
def list_nodes(*, as_json: bool, **where: Unpack[DaemonOptions]) -> None:
    """List the nodes, as `quorumdog status` does. `*` marks the coordinator.

    Exit code: 0 shown, even if the cluster has a problem; 1 refused; 3 the daemon is unreachable.
    """
    daemon = find(**where)
    if as_json:
        raw = daemon.raw_status()
        keys = ("schema", "local", "coordinator", "nodes")
        click.echo(json.dumps({key: raw.get(key) for key in keys}, indent=2))
    else:
        _print(*node_table(daemon.status(), columns(1, PIPE_WIDTH)))


@command.command(params=[*OPTIONS], epilog=EXIT_CODES)
@click.argument("machines", metavar="NAME=ADDRESS...", nargs=-1, required=True)
@click.option("--witness", is_flag=True, help="The new nodes vote, and never hold the VIPs.")
@click.option("--tie-breaker", metavar="NAME", help=TIE_HELP)
@click.option("--wait", is_flag=True, help=WAIT_HELP)
def add(*, machines: tuple[str, ...], witness: bool, **options: Any) -> None:  # noqa: ANN401
    """Add nodes: `quorumdog node add d=10.0.0.14`.

    The new machine may be started before or after this command. It gets its vote when it runs.
    """
    _execute({"add": _machines(machines), "witness": witness}, **options)


@command.command(params=[*OPTIONS], epilog=EXIT_CODES)
@click.argument("names", metavar="NAME...", nargs=-1, required=True)
@click.option("--tie-breaker", metavar="NAME", help=TIE_HELP)
def remove(*, names: tuple[str, ...], **options: Any) -> None:  # noqa: ANN401
    """Remove nodes, running or not: `quorumdog node remove c`.

    A coordinator hands the VIPs over first.
    """
    _refuse_repeated(names)
    _execute({"remove": list(names)}, **options)


@command.command(params=[*OPTIONS], epilog=EXIT_CODES)
@click.argument("machines", metavar="NAME=ADDRESS...", nargs=-1, required=True)
@click.option("--wait", is_flag=True, help=WAIT_HELP)
def replace(*, machines: tuple[str, ...], **options: Any) -> None:  # noqa: ANN401
    """Replace the machine of a node: `quorumdog node replace c=10.0.0.24`.

    The former machine loses its vote first, and is refused from then on. To give a node its vote
    back after `quorumdog form --without`, name its present address.
    """
    _execute({"replace": _machines(machines)}, **options)


@command.command("tie-breaker", params=[*OPTIONS], epilog=EXIT_CODES)
@click.argument("tie_breaker", metavar="[NAME]", required=False)
@click.option(
    "--off", "--cancel", is_flag=True, help="Remove the tie-breaker, as `two_node` requires."
)
def choose_tie_breaker(*, off: bool, **options: Any) -> None:  # noqa: ANN401
    """Make this node the tie-breaker, whose vote decides an even split."""
    if off == (options["tie_breaker"] is not None):
        raise click.UsageError("specify either the NAME of a node or --off")
    _execute({"no_tie_breaker": True} if off else {}, **options)


def _execute(
    fields: dict[str, Any],
    *,
    dry_run: bool,
    timeout: float,
    tie_breaker: str | None = None,
    wait: bool = False,
    **where: Unpack[DaemonOptions],
) -> None:
    daemon = find(**where)
    status = daemon.status()
    if "remove" in fields:
        fields["remove"] = [arguments.node(word, status["nodes"]) for word in fields["remove"]]
    change = MemberOperation(daemon, status, {**fields, "tie_breaker": tie_breaker}, timeout)
    if dry_run:
        change.preview()
    else:
        change.execute(waits_for_start=wait)


def _machines(words: Iterable[str]) -> dict[str, str]:
    pairs = [word.partition("=") for word in words]
    for name, equals, address in pairs:
        if not (name and address):
            word = name + equals + address
            raise click.UsageError(f"{word!r}: write NAME=ADDRESS, such as d=10.0.0.14")
    _refuse_repeated([name for name, _, _ in pairs])
    machines = {name: address for name, _, address in pairs}
    _refuse_broadcasts(machines.values())
    return machines


def _refuse_broadcasts(addresses: Iterable[str]) -> None:
    """Exit if an address is a local network's broadcast address, which the daemon cannot detect."""
    try:
        networks = broadcasts(interface_addresses())
    except OSError:
        return  # a wrong address gets no vote, so the change is safe without this test
    for address in addresses:
        if address in networks:
            what = f"{address} is the broadcast address of {networks[address]}"
            fail(REFUSED_CODE, what, "write the machine's own address")


def _refuse_repeated(names: Sequence[str]) -> None:
    for name in names:
        if names.count(name) > 1:
            raise click.UsageError(f"{name} is named twice; node names must be unique")
