"""Remembers what clients of pgpool's protocol rely on: the node IDs, and their own verdicts.

Such a client fetches the node list once, opens a connection for each request, and reports only
changes. It notices neither a new member list nor a restart of a daemon. Therefore:

- An ID belongs to one name at one address, and is never given to another.
- The client is identified by its process. While that runs, it counts as a monitor of the nodes in
  its list, and its `dead` verdicts are repeated, because the core forgets them at a restart.
- Both are stored in `data_dir`. No request waits for the disk.
"""

import asyncio
import contextlib
import hashlib
import json
import threading
from collections.abc import Callable, Collection, Iterator
from pathlib import Path
from typing import Final, NamedTuple, TypedDict

from ipc.messages import Client, Inform
from watchdog.core.events import INFORM, LifecheckReported, Verdict
from watchdog.plan.model import NodePlan
from watchdog.shell.inbox import Inbox
from watchdog.status.parse import converted
from watchdog.system import private_file, procfs

FILE_NAME: Final = "monitors"
FILE_SIZE_MAX: Final = 1 << 20
PROCESSES_MAX: Final = 64
POLL_S: Final = 0.5
FOREIGN_PID: Final = 0
"""The kernel reports this for every client outside the daemon's PID namespace."""
MONITOR_POLLS: Final = 5
"""A process that survives so many polls is a monitor, rather than a command such as `wd_cli`."""


class ClientProcess(TypedDict):
    pid: int
    start: int
    """0 if /proc hides the process."""
    uid: int
    polls: int
    listed: list[str]
    """The members whose current ID the process has fetched."""
    reported: list[str]
    dead: dict[str, str]
    """The reason for each of its `dead` verdicts that no other client has withdrawn."""
    has_reported: bool
    has_refetched: bool
    """A process that keeps fetching the list, but has never reported, may be only a dashboard."""


class ClientRecord(TypedDict):
    ids: dict[str, int]
    addresses: dict[str, str]
    next_id: int
    had_monitor: bool
    scope: str
    """A digest of the boot, the socket and its key. A change locks the known processes out."""
    processes: list[ClientProcess]


def watched_nodes(local: str, listed: Collection[str], reported: Collection[str]) -> set[str]:
    """Return the nodes that a monitor tests, given its node list and the subjects of its verdicts.

    The list and every `report` include the local node, so that alone is no sign of a test.
    """
    others = {*listed, *reported} - {local}
    return others | {local} if set(reported) == {local} else others


class PgpoolClients:
    def __init__(self, node: NodePlan, inbox: Inbox, on_poll: Callable[[], None]) -> None:
        self._node = node
        self._inbox = inbox
        self._on_poll = on_poll
        self._record = _empty_record()
        self._running: set[int] = set()
        self._file: Path | None = None
        self._stored = b""
        self._writer: threading.Thread | None = None
        self._timer: asyncio.TimerHandle | None = None
        self.apply_plan(node)

    def load(self, key: bytes | None) -> None:
        """Continue from the stored record. Call in the event loop, before any client is served."""
        self._file, stored = Path(self._node.data_dir, FILE_NAME), None
        with contextlib.suppress(OSError, ValueError, RecursionError):
            self._stored = private_file.read(self._file, FILE_SIZE_MAX)
            stored = converted(ClientRecord, json.loads(self._stored))
        self._record = stored or _empty_record()
        self.apply_plan(self._node)
        self.use_key(key)
        self._poll()

    def use_key(self, key: bytes | None) -> None:
        boot = procfs.read_all("/proc/sys/kernel/random/boot_id")
        scope = hashlib.sha256(boot + self._node.ipc.path.encode() + (key or b"")).hexdigest()
        if scope != self._record["scope"]:
            self._record["scope"], self._record["processes"] = scope, []
            self._save()

    def apply_plan(self, node: NodePlan) -> set[str]:
        """Give each new machine an ID. Return the names whose machine was removed or replaced."""
        self._node, record = node, self._record
        addresses = {member.name: member.address for member in node.members}
        gone = {name for name, _ in record["addresses"].items() - addresses.items()}
        record["addresses"] = addresses
        record["ids"] = {x: n for x, n in self.ids.items() if x in addresses and x not in gone}
        for name in addresses:
            if name not in self.ids:
                self.ids[name] = record["next_id"]
                record["next_id"] += 1
        for process in record["processes"]:
            process["listed"] = sorted({*process["listed"]} - gone)
            process["reported"] = sorted({*process["reported"]} - gone)
            process["dead"] = {x: why for x, why in process["dead"].items() if x not in gone}
        record["had_monitor"] &= node.lifecheck.method == "external"
        self._save()
        return gone

    @property
    def ids(self) -> dict[str, int]:
        return self._record["ids"]

    @property
    def had_monitor(self) -> bool:
        return self._record["had_monitor"]

    @property
    def has_foreign_client(self) -> bool:
        return any(one["pid"] == FOREIGN_PID for one in self._record["processes"])

    def monitor_seen(self) -> None:
        if not self.had_monitor:
            self._record["had_monitor"] = True
            self._save()

    def monitors(self) -> Iterator[tuple[int, set[str]]]:
        """Yield the user ID of each running monitor, and the nodes that it tests."""
        for one in self._record["processes"]:
            if _is_monitor(one) and one["pid"] in self._running:
                yield one["uid"], watched_nodes(self._node.name, one["listed"], one["reported"])

    # --- requests of unregistered clients

    def listed(self, client: Client) -> None:
        if process := self._process(client):
            process["has_refetched"] = bool(process["listed"])
            process["listed"] = sorted(self.ids)
            self._save()

    def reported(self, client: Client, inform: Inform | None) -> None:
        """Record a verdict, or with None that the client has started its tests."""
        if process := self._process(client):
            process["has_reported"] = True
            if inform:
                process["reported"] = sorted({*process["reported"], inform.node})
            if inform and inform.verdict == "dead":
                process["dead"][inform.node] = inform.message
            self._save()

    def withdraw(self, node: str) -> None:
        """Stop repeating that `node` is dead."""
        for process in self._record["processes"]:
            process["dead"].pop(node, None)
        self._save()

    def _process(self, client: Client) -> ClientProcess | None:
        """Return the entry of the client; None if its process has exited."""
        processes = self._record["processes"]
        if (stat := _inspect(client.pid)) is None:
            return None
        for process in processes:
            if process["pid"] == client.pid and _is_same(process, stat):
                return process
        if len(processes) >= PROCESSES_MAX:
            return None
        process = ClientProcess(
            pid=client.pid,
            start=stat.start,
            uid=client.uid,
            polls=0,
            listed=[],
            reported=[],
            dead={},
            has_reported=False,
            has_refetched=False,
        )
        processes.append(process)
        return process

    # --- polling and storage

    def _poll(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer, self._running = None, set()
        for process in tuple(self._record["processes"]):
            stat = _inspect(process["pid"])
            if stat is None or not _is_same(process, stat):
                self._record["processes"].remove(process)
                continue
            process["polls"] = min(process["polls"] + 1, MONITOR_POLLS)
            if not stat.is_stopped:
                self._running.add(process["pid"])
        monitors = filter(_is_monitor, self._record["processes"])
        dead = {node: reason for one in monitors for node, reason in one["dead"].items()}
        if not self._inbox.is_crowded:
            for node, reason in dead.items():
                self._inbox.put_local(LifecheckReported(node, Verdict.DEAD, reason, INFORM))
        self._on_poll()
        self._save()

    def _save(self) -> None:
        """Start writing a changed record, and poll until it is stored and no process is left."""
        if self._file is None:
            return
        data = json.dumps(self._record, sort_keys=True).encode()
        is_busy = self._writer is not None and self._writer.is_alive()
        is_changed = data != self._stored
        if is_changed and not is_busy:
            self._writer = threading.Thread(
                target=self._write, args=(self._file, data), name=FILE_NAME, daemon=True
            )
            with contextlib.suppress(RuntimeError):  # a task limit must not crash the node
                self._writer.start()
        if self._timer is None and (is_changed or is_busy or self._record["processes"]):
            self._timer = asyncio.get_running_loop().call_later(POLL_S, self._poll)

    def _write(self, file: Path, data: bytes) -> None:
        with contextlib.suppress(OSError):  # the self-test reports a bad disk
            private_file.replace(file, data)
            self._stored = data


class _LiveProcess(NamedTuple):
    start: int = 0
    is_stopped: bool = False


def _inspect(pid: int) -> _LiveProcess | None:
    """Return None only if the process has certainly exited."""
    if pid == FOREIGN_PID:
        return _LiveProcess()
    try:
        stat = procfs.checked_stat(pid)
    except OSError:
        return _LiveProcess()
    return _LiveProcess(stat.start, stat.state == "T") if stat and stat.state != "Z" else None


def _is_same(process: ClientProcess, found: _LiveProcess) -> bool:
    return process["start"] == found.start or 0 in (process["start"], found.start)


def _is_monitor(process: ClientProcess) -> bool:
    is_observer = process["has_refetched"] and not process["has_reported"]
    return process["polls"] >= MONITOR_POLLS and not is_observer and process["pid"] != FOREIGN_PID


def _empty_record() -> ClientRecord:
    return ClientRecord(ids={}, addresses={}, next_id=0, had_monitor=False, scope="", processes=[])
