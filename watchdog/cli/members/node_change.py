"""Carries out one `quorumdog node` command, and says what the operator must do next.

A dry run comes first, so that the VIPs are not moved for a change that is refused. Once a quorum
has stored the change, the nodes finish it by themselves: an interrupted command does no harm.
"""

import time
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final

import click

from watchdog.cli.common.local import REFUSED_CODE, DaemonSocket, fail, printable
from watchdog.cli.maintenance import options, switchover
from watchdog.cli.monitoring.status import SETTLED
from watchdog.status import legacy

VERB: Final = "change_members"
ANSWER_S: Final = 35.0
POLL_S: Final = 0.05
DIAL_S: Final = 1.0
"""A new machine that runs is connected within this time."""

Body = Mapping[str, Any]


class MemberOperation:
    """One change. `fields`: those of the request. `status`: from before the change."""

    def __init__(
        self, daemon: DaemonSocket, status: Body, fields: dict[str, Any], timeout_s: float
    ) -> None:
        if "membership" not in status:
            advice = "upgrade and restart the nodes one after the other, standbys first"
            fail(REFUSED_CODE, "the daemon is of an earlier version: it has no `node`", advice)
        self._daemon = daemon
        self._before = status
        self._fields = fields
        self._timeout_s = timeout_s
        self._new: dict[str, str] = {**fields.get("add", {}), **fields.get("replace", {})}

    def foresee(self) -> None:
        """Print what the change would do."""
        foreseen = self._ask(dry_run=True)
        if old := ", ".join(foreseen["earlier_version"]):
            _say(f"the change would wait for the upgrade of {old}")
        if successor := foreseen["successor"]:
            _say(f"{self._before['coordinator']} would hand over to {successor} first")
        _say(f"the members would be: {_names(foreseen)}", *_remarks(foreseen))
        _say("", "The file of every member would need:", *_file_lines(foreseen))
        _say("nothing was changed (--dry-run)")

    def make(self, *, waits_for_start: bool) -> None:
        """Make the change. `waits_for_start`: also wait for machines that do not run yet."""
        foreseen = self._ask(dry_run=True)
        if foreseen["earlier_version"]:
            self._wait_for_upgrades(foreseen["earlier_version"])
            foreseen = self._ask(dry_run=True)
        if foreseen["successor"]:
            self._hand_over(foreseen["successor"])
        made = self._ask(dry_run=False)
        _say(f"the members are now: {_names(made)}", *self._former_machines(), *_remarks(made))
        _say("", "Put this into the file of every member, then run `quorumdog reload` there:")
        _say(*_file_lines(made))
        if not self._until(_is_finished, self._timeout_s):
            advice = "the nodes finish it when they have a quorum: see `quorumdog status`"
            fail(REFUSED_CODE, "the change is stored, but not finished yet", advice)
        if self._new and self._before["local"] not in self._gone():
            self._wait_for_votes(waits_for_start=waits_for_start)
        else:
            _say(*map(self._how_to_start, self._new))

    def _ask(self, *, dry_run: bool) -> Body:
        fields = {**self._fields, "dry_run": dry_run, "by": options.user()}
        return self._daemon.ask(VERB, fields, timeout_s=ANSWER_S, typed="the change is")

    def _until(self, is_so: Callable[[Body], bool], limit_s: float) -> bool:
        end_s = time.monotonic() + limit_s
        while not is_so(self._daemon.status()):
            if time.monotonic() >= end_s:
                return False
            time.sleep(POLL_S)
        return True

    def _wait_for_upgrades(self, old: list[str]) -> None:
        """A node is away during its upgrade, so it must also be back, unless it leaves."""
        staying = set(old) - self._gone().keys()

        def awaited(status: Body) -> list[str]:
            settled = [r["name"] for r in status["nodes"] if r["state"] in SETTLED]
            return sorted({*status["membership"]["earlier_version"], *staying - set(settled)})

        _say(
            f"an earlier version runs on {', '.join(old)}, which cannot change its members: "
            f"waiting up to {self._timeout_s:g} s for the upgrade"
        )
        if not self._until(lambda now: now["coordinator"] and not awaited(now), self._timeout_s):
            names = ", ".join(awaited(self._daemon.status()) or old)
            advice = "upgrade and restart one node after the other, then run this command again"
            fail(REFUSED_CODE, f"nothing was changed: {names} must be upgraded first", advice)

    def _hand_over(self, successor: str) -> None:
        leader = self._daemon.status()["coordinator"]
        _say(f"{leader} is the coordinator, and hands over to {successor} first")
        fields: dict[str, object] = {"to": successor, "reason": f"{leader}{legacy.LEAVES_CLUSTER}"}
        self._daemon.ask("switchover", fields, timeout_s=ANSWER_S)
        switchover.wait_for_hook(self._daemon, switchover.wait_for_taker(self._daemon, leader))

    def _wait_for_votes(self, *, waits_for_start: bool) -> None:
        new = set(self._new)
        if not waits_for_start:
            self._until(lambda status: new <= _reachable(status), DIAL_S)
        running = new & _reachable(self._daemon.status())
        _say(*(self._how_to_start(name) for name in self._new if name not in running))
        awaited = new if waits_for_start else running
        if not self._until(lambda status: awaited <= _voters(status), self._timeout_s):
            late = ", ".join(sorted(awaited - _voters(self._daemon.status())))
            what = f"the change is made, but {late} has no vote after {self._timeout_s:g} s"
            fail(REFUSED_CODE, what, "it gets it when it is ready: see `quorumdog status` there")
        _say(*(f"{name} has joined and has its vote" for name in self._new if name in awaited))

    def _how_to_start(self, name: str) -> str:
        has_pki = (self._before.get("key") or {}).get("pki")
        certificate = f"give it a certificate that names {name}, " if has_pki else ""
        return (
            f"{name} gets its vote when it runs: copy that file and the key to {self._new[name]}, "
            f"{certificate}and start the service there "
            "(after a rotation, `quorumdog key save` comes first)"
        )

    def _gone(self) -> dict[str, str]:
        """The addresses of the machines that leave, by name."""
        names = (*self._fields.get("remove", ()), *self._fields.get("replace", ()))
        was = {seat["name"]: seat["address"] for seat in self._before["membership"]["seats"]}
        return {n: at for n, at in was.items() if n in names and at != self._new.get(n)}

    def _former_machines(self) -> Iterator[str]:
        for name, address in self._gone().items():
            yield f"{name} at {address} is refused from now on: stop and disable its service"
            if self._before.get("postgresql"):
                yield f"stop PostgreSQL at {address} too, so that it confirms no more commits"


def _say(*lines: str) -> None:
    for line in lines:
        click.echo(printable(line))


def _names(reply: Body) -> str:
    return ", ".join(s["name"] + (" (witness)" if s["witness"] else "") for s in reply["seats"])


def _remarks(reply: Body) -> list[str]:
    return [f"warning: {text}" for text in reply["remarks"]]


def _file_lines(reply: Body) -> Iterator[str]:
    yield ""
    if reply["tie_breaker"] is not None:
        yield f'    tie_breaker = "{reply["tie_breaker"]}"  # in [cluster]'
    elif reply["tie_breaker_before"] is not None:
        yield "    # remove tie_breaker from [cluster]"
    yield from (f"    {line}" for line in ("[nodes]", *reply["lines"]))
    yield ""


def _is_finished(status: Body) -> bool:
    """A node that leaves may never hear of the last step."""
    membership = status["membership"]
    return not membership["changing"] or membership["standing"] in ("leaving", "removed")


def _reachable(status: Body) -> set[str]:
    return {row["name"] for row in status["nodes"] if row["reachable"]}


def _voters(status: Body) -> set[str]:
    seats = status["membership"]["seats"] if _is_finished(status) else []
    return {seat["name"] for seat in seats if seat["weight"] and not seat["joining"]}
