"""What Redis and MariaDB have in common: a process, its clients, and a link to a source."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Final

from tests.simulation.services.data import DataDirectory, History, extended
from watchdog.timing.instant import MS, SECOND

SILENCE_NS: Final = 60 * SECOND
"""`repl-timeout` and `slave_net_timeout`: for this long a silent link appears to be up."""
RECONNECT_NS: Final = SECOND
SLOW_SHARE: Final = 0.15
"""The chance that a throttled replica advances by one write in a step."""


@dataclass(slots=True, eq=False)
class Process:
    """What a server loses when it exits."""

    received: History
    is_primary: bool = False
    source: "Server | None" = None
    link: "Process | None" = None
    """The process of `source` to which this one believes to be connected."""
    heard_ns: int = 0
    connect_ns: int = 0
    blocked_until_ns: float = 0
    is_frozen: bool = False
    has_replicated: bool = False
    on_exit: Callable[[], object] | None = None
    watchers: list[Callable[[], object]] = field(default_factory=list)
    """These are also called at its exit."""
    runs_script: bool = False
    """Redis replies BUSY to everything."""

    @property
    def is_stalled(self) -> bool:
        return self.is_frozen or self.runs_script


class Server:
    """Clients write through the VIP. A subclass adds the engine's replication and protocol."""

    needed_to_commit = 1
    """How many servers."""

    def __init__(self, machine: Any, checker: Any) -> None:
        self.machine, self.name, self.id = machine, machine.name, machine.index + 1
        self.heap, self.rng = machine.context.heap, machine.context.rng("server", machine.name)
        self.checker = checker
        self.data = DataDirectory()
        self.unmounted: DataDirectory | None = None
        self.process: Process | None = None
        self.heal()

    def heal(self) -> None:
        self.has_clients = self.can_start = True
        self.is_link_broken = self.is_link_slow = False
        self.is_apply_broken = self.is_apply_slow = False
        self.refuses_queries = self.ignores_queries = self.is_link_silent = False
        self.is_disk_full = self.has_too_many_clients = False
        self.slowness_s = 0.0
        if self.process is not None:
            self.process.is_frozen = self.process.runs_script = False

    def trace(self, text: str) -> None:
        if log := self.machine.context.log:
            log(self.name, "server", f"{text} ({self.describe()})")

    def describe(self) -> str:
        run, count = self.process, len(self.data.written)
        if run is None:
            return f"down with {count} writes"
        source = run.source.name if run.source else "nobody"
        role = f"{'linked to' if run.link else 'waits for'} {source}, received {len(run.received)}"
        return f"{'primary' if run.is_primary else role}, has {count} writes"

    def peer(self, name: str) -> "Server | None":
        """Find a server by its name or its address."""
        machines = self.machine.context.machines
        return next((x.server for x in machines if name in (x.name, x.address)), None)

    @property
    def refuses_connections(self) -> bool:
        """An OCF agent needs a new one for each action."""
        return bool(self.process) and (self.process.runs_script or self.has_too_many_clients)

    @property
    def is_primary(self) -> bool:
        return self.process is not None and self.process.is_primary

    def replicates_from(self, other: "Server") -> bool:
        is_linked = self.process and self.process.link and self.process.link is other.process
        return bool(is_linked) and self.machine.reaches(other.machine)

    def start(self) -> None:
        self.process = Process(self.data.written)
        self.trace("started")
        self.heap.after(0, self._step, self.process)

    def shut_down(self) -> None:
        if self.process is not None:
            self.data.synced = self.data.written
            self.kill()

    def kill(self) -> None:
        run, self.process = self.process, None
        if run is not None:
            self.trace("exited")
            for callback in filter(None, (run.on_exit, *run.watchers)):
                callback()

    def lose_power(self) -> None:
        self.kill()
        self.data.written = self.data.synced

    def promote(self) -> None:
        self.follow(None)
        self.process.is_primary = True
        self.trace("promoted")
        self.checker.on_promoted(self)

    def follow(self, source: "Server | None") -> None:
        run = self.process
        if run.is_primary or run.source is not source:
            run.is_primary, run.source, run.link, run.connect_ns = False, source, None, 0
            self.trace("follows")

    def _step(self, run: Process) -> None:
        if run is not self.process:
            return
        self.heap.after(self.rng.randrange(50 * MS, 150 * MS), self._step, run)
        if self.machine.kernel.suspended or run.is_stalled or self.is_disk_full:
            return
        if run.is_primary:
            is_open = self.machine.is_serving and self.heap.now >= run.blocked_until_ns
            if is_open and self.has_clients and self.rng.random() < 0.5:
                self._write()
        elif run.source is not None:
            self._replicate(run, run.source)
        self._work()

    def _replicate(self, run: Process, source: "Server") -> None:
        now, is_reachable = self.heap.now, self.machine.reaches(source.machine)
        is_reachable &= not (self.is_link_silent or (source.process and source.process.is_stalled))
        is_closed = is_reachable and not (self.replicates_from(source) and source._may_send())
        if run.link and (is_closed or self.is_link_broken or now - run.heard_ns > SILENCE_NS):
            run.link = None
            self.trace("link lost")
        if not is_reachable or self.is_link_broken:
            return
        if run.link is None and now >= run.connect_ns:
            run.connect_ns = now + RECONNECT_NS
            if source.process and source._may_send() and self._connect(source):
                run.link, run.has_replicated = source.process, True
                self.trace("link up")
        if run.link is not None:
            run.heard_ns = now
            self._receive(source)

    def _advanced(self, own: History, goal: History, *, is_slow: bool) -> History:
        return goal[: len(own) + (self.rng.random() < SLOW_SHARE)] if is_slow else goal

    def _write(self) -> None:
        self.process.received = self.data.written = extended(self.data.written, self.id)

    def _receive(self, source: "Server") -> None:
        run = self.process
        run.received = self._advanced(run.received, source.data.written, is_slow=self.is_link_slow)

    def _may_send(self) -> bool:
        return True

    def _connect(self, source: "Server") -> bool:
        raise NotImplementedError

    def _work(self) -> None:
        """Do the engine's background work."""
        raise NotImplementedError
