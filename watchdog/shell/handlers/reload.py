"""Keeps the running node and its files in step: reloads them, and warns if they are unusable.

`ReloadHandler` forwards reload requests to the privileged (guardian) process and keeps the last
outcome. A request is answered by the first reload that began after it, because an earlier one may
have read the configuration file before the operator saved it. This module also logs which peers run
a different configuration.

`RestartFileMonitor` raises alarms while the daemon could not restart with the configuration and key
files on disk. The guardian validates the files, because this process may not read them. Only this
process knows the cluster's keys, so it decides whether a well-formed key is one with which the node
could rejoin. The same check finds a saved firewall ruleset that may not load at the next boot.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Final

from ipc.messages import Client, Reload, Reply, bad, ok
from watchdog import authkey
from watchdog.conditions import alarm_texts, daemon_warnings
from watchdog.conditions.alarms import AlarmName
from watchdog.conditions.model import Report
from watchdog.conditions.occurrence import TEXT_ONLY, Occurrence, decode_all
from watchdog.core import key_rotation
from watchdog.core.events import AlarmReported, Event, HooksSeen, MessageReceived, Reconfigured
from watchdog.core.key_rotation import Key, KeyRing
from watchdog.core.messages import Hello
from watchdog.core.status import CoreStatus
from watchdog.log.writer import LogWriter
from watchdog.plan.feed import DRY_RUN, KEY_SAVED, RELOAD, FileFindings, PlanFeed
from watchdog.plan.model import Plan
from watchdog.shell.handlers.keys import KeyHandler, KeyStore
from watchdog.shell.inbox import Inbox
from watchdog.shell.monitors.hook_digests import HOOK, hooks_of
from watchdog.timing import clock


def key_alarm(
    findings: FileFindings, ring: KeyRing, configured: Key, sent: Iterable[Occurrence] = ()
) -> Report | None:
    """Return why the key file would break a restart, if so. `configured` is its key at startup."""
    if findings.key_error:
        return _with_fields(alarm_texts.KEY_FILE_UNUSABLE.report(message=findings.key_error), sent)
    if findings.key_id in [key.number for key in key_rotation.superseded(ring, configured)]:
        return alarm_texts.KEY_RETIRED.report(advice=authkey.RESTORE)
    known = [key.number for key in (configured, *ring.accepted, *ring.retired)]
    if findings.key_id and findings.key_id not in known:
        return alarm_texts.KEY_UNKNOWN.report(advice=authkey.RESTORE)
    return None


def firewall_alarm(text: str, sent: Iterable[Occurrence]) -> Report | None:
    if not text:
        return None
    return _with_fields(alarm_texts.FIREWALL_FILE_UNSAFE.report(message=text), sent)


def _with_fields(quoted: Report, sent: Iterable[Occurrence]) -> Report:
    return quoted._replace(occurrence=next((x for x in sent if x.code == quoted.code), TEXT_ONLY))


class RestartFileMonitor:
    """Raises alarms if the configuration or key file on disk would make a restart fail."""

    def __init__(self, feed: PlanFeed, store: KeyStore, keys: KeyHandler, inbox: Inbox) -> None:
        self._feed = feed
        self._store = store
        self._keys = keys
        self._inbox = inbox

    def listen(self) -> None:
        self._feed.on_files = self._on_findings
        self._feed.on_firewall = self._on_firewall
        self._keys.on_saved = self._on_key_saved

    def _on_findings(self, findings: FileFindings, rows: object) -> None:
        if findings.key_id:
            self._keys.file_has(findings.key_id)
        key = key_alarm(findings, self._store.ring, self._store.configured, decode_all(rows))
        error = findings.config_error
        invalid = alarm_texts.CONFIG_FILE_INVALID.report(detail=error) if error else None
        self._inbox.put_local(AlarmReported.of(AlarmName.CONFIG_FILE_INVALID, invalid))
        self._inbox.put_local(AlarmReported.of(AlarmName.KEY_FILE_OUTDATED, key))

    def _on_firewall(self, text: str, rows: object) -> None:
        alarm = firewall_alarm(text, decode_all(rows))
        self._inbox.put_local(AlarmReported.of(AlarmName.FIREWALL_FILE_UNSAFE, alarm))

    def _on_key_saved(self, number: int) -> None:
        self._inbox.put_local(AlarmReported.of(AlarmName.KEY_FILE_OUTDATED, None))
        self._feed.notify(KEY_SAVED, number)


EARLIER: Final = (
    "the main process of the daemon is an earlier version that cannot reload; nothing was "
    "changed. Restart the daemons one at a time, standbys first"
)
POLL_S: Final = 5.0
STEP_S: Final = 0.01
"""Delay after a reload, so that the new configuration is in effect when peers are compared."""
SHOWN: Final = ("at", "by", "ok", "changes", "restart", "faults")
"""The fields of a reload outcome that `status` shows."""


class ReloadHandler:
    """Handles `reload` requests. `plan` returns the configuration, `core` the election state."""

    def __init__(
        self,
        feed: PlanFeed | None,
        plan: Callable[[], Plan],
        core: Callable[[], CoreStatus],
        log: LogWriter,
        checks: Callable[[], Iterable[Mapping[str, object]]] = tuple,
    ) -> None:
        self._feed = feed
        self._plan = plan
        self._core = core
        self._checks = checks
        self._log = log
        self._waiting: dict[asyncio.Future[dict[str, Any]], tuple[bool, int]] = {}
        self._logged: dict[str, list[str]] = {}
        self._hellos: dict[str, Hello] = {}
        self._may_have_changed = True
        self.last: dict[str, Any] | None = None
        """The outcome of the last reload, or None if there has been none."""
        self.has_gate = False
        """Whether the last reload reported nftables rules that block the VIPs without a lease."""
        if feed is not None:
            feed.on_outcome = self._on_outcome

    async def ask(self, client: Client, request: Reload) -> Reply:
        """Ask the privileged process to reload the configuration, and reply with the outcome."""
        node = self._plan().node
        if self._feed is None:
            return bad(EARLIER)
        if request.node not in (None, node.name):
            return bad(f"this daemon is {node.name}, not {request.node}")
        about: dict[str, object] = {"node": node.name, "file": node.file}
        if request.file not in (None, node.file):
            return ok(about)
        overrides = [*self._override_notices()]
        outcome = await self._request(self._feed, client.uid, is_dry=request.dry_run)
        await asyncio.sleep(STEP_S)
        self._log_differences()
        differing = {name: tables for name, tables in self._tables().items() if tables}
        members = self._differing_members(outcome)
        return ok(
            about
            | {key: outcome[key] for key in (*SHOWN, "code", "dry_run", "warnings")}
            | {"notices": [*overrides, *self._notices(outcome)] if outcome["ok"] else []}
            | {"members_differ": members}
            | {"cut_off": outcome.get("cut_off", [])}
            | {"differing": {} if request.dry_run else differing}
        )

    async def inspect_programs(self) -> bool:
        """Have the scripts inspected now, as part of a dry run. Return False if that fails."""
        plan = self._plan()
        if not (plan.notify or hooks_of(plan)):
            return True
        return bool(self._feed and (await self._request(self._feed, 0, is_dry=True))["ok"])

    async def _request(self, feed: PlanFeed, uid: int, *, is_dry: bool) -> dict[str, Any]:
        finished: asyncio.Future[dict[str, Any]] = asyncio.get_running_loop().create_future()
        self._waiting[finished] = is_dry, clock.boot_ns()
        feed.notify(DRY_RUN if is_dry else RELOAD, uid)
        try:
            return await finished
        finally:
            del self._waiting[finished]

    async def run(self) -> None:
        while True:
            await asyncio.sleep(POLL_S)
            if self._may_have_changed:
                self._may_have_changed = False
                self._log_differences()

    def observe(self, event: Event) -> None:
        """Have the next poll compare the configurations if `event` may have changed one."""
        if isinstance(event, MessageReceived):
            message = event.message
            if isinstance(message, Hello) and message is not self._hellos.get(event.peer):
                self._hellos[event.peer] = message
                self._may_have_changed = True
        elif isinstance(event, (Reconfigured, HooksSeen)):
            self._may_have_changed = True

    def warnings(self) -> Iterator[Report]:
        if self.last is None:
            return
        if not self.last["ok"]:
            error = self.last["faults"][0].partition("\n")[0]
            yield daemon_warnings.RELOAD_FAILED.report(detail=error)
        if self.last["restart"]:
            options = "; ".join(self.last["restart"])
            yield daemon_warnings.RESTART_NEEDED.report(options=options)

    def _on_outcome(self, outcome: dict[str, Any]) -> None:
        self.has_gate = outcome.get("has_gate", False)
        if not outcome["dry_run"]:
            self.last = {key: outcome[key] for key in SHOWN} | {"faults": outcome["public_faults"]}
        for finished, (is_dry, asked_ns) in self._waiting.items():
            is_answer = is_dry == outcome["dry_run"] and asked_ns <= outcome["began_ns"]
            if is_answer and not finished.done():
                finished.set_result(outcome)

    def _override_notices(self) -> Iterator[str]:
        for check in self._checks():
            if settings := check.get("changed"):
                yield (
                    f"a reload ends the override of the check {check.get('name')} ({settings}); "
                    "repeat `quorumdog check set` if you still need it"
                )

    def _notices(self, outcome: Mapping[str, Any]) -> Iterator[str]:
        for name, text in self._core()["alarms"]:
            if name in (AlarmName.CONFIG_FILE_INVALID, AlarmName.KEY_FILE_OUTDATED):
                yield text
        if names := self._differing_members(outcome):
            yield (
                f"[nodes] differs from the members in: {', '.join(names)}. A reload does not "
                "change the membership; only `quorumdog node add`, `remove` and `replace` do"
            )

    def _differing_members(self, outcome: Mapping[str, Any]) -> list[str]:
        """Return the nodes whose entries in the reloaded file differ from the membership."""
        if not outcome["ok"]:
            return []
        in_file = {tuple(row) for row in outcome["members"]}
        members = {(m.name, m.address, m.weight, m.is_witness) for m in self._plan().node.members}
        return sorted({row[0] for row in in_file ^ members})

    def _tables(self) -> dict[str, list[str]]:
        """Return the configuration tables in which each reachable peer differs from this node."""
        rows = self._core()["nodes"]
        # A peer may become reachable again without sending anything new.
        self._may_have_changed |= not all(row["reachable"] and row["digests"] for row in rows)
        return {
            row["name"]: [name for name in row["config_differs"] if not name.startswith(HOOK)]
            for row in rows
            if row["reachable"] and "config_differs" in row
        }

    def _log_differences(self) -> None:
        for name, tables in self._tables().items():
            if tables == self._logged.get(name, []):
                continue
            self._logged[name] = tables
            if tables:
                self._log.info("config_differs", peer=name, tables=", ".join(tables))
            else:
                self._log.info("config_agrees", peer=name)
