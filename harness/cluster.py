"""A cluster of real daemons, for system tests, the nemesis and benchmarks.

Assertions rely on an external observer process. It reads the address events of all kernels in one
queue, so it finds any overlap of two holders, however short. The status of the nodes is only used
to see when to continue.
"""

import os
import re
import signal
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any, Final

from harness import leftovers
from harness.deadlines import daemon_logs
from harness.hosts import NAMES, Hosts, create_hosts
from harness.journal_reader import JournalReader
from harness.safety import Check, SafetyViolation, guarded
from watchdog.cli.demo import timeline
from watchdog.cli.demo.lab import VIP, Interrupt, TooLateError
from watchdog.cli.demo.observer import Journal, ObserverSpec
from watchdog.cli.demo.scenario import (
    NODE_MODULE,
    DemoCluster,
    DemoServices,
    ObserverProcess,
    RunningNode,
    lab_vips,
    runs,
)
from watchdog.guardian import directories
from watchdog.log import history_writer

VIPS: Final = lab_vips()
LOG_LINES: Final = 40
SLOW_ASK_MS: Final = 100
"""At the demo's rate, ASK_MS, the client takes as much CPU time as three idle nodes."""
OWN_MODULES: Final = (
    NODE_MODULE,
    "lifecheck",
    "watchdog.web",
    "watchdog.history",
    "watchdog.guardian",
)
"""Python modules run by the daemon's own processes; forks of the guardian show the last one."""


def own_pids(daemon: RunningNode) -> set[int]:
    """Return the processes of the daemon itself, without those of hooks and checks."""
    return {pid for pid in daemon.family() if pid == daemon.pid or runs(pid, *OWN_MODULES)}


def names_of(count: int) -> tuple[str, ...]:
    """Return node names: Greek letters, then numbers."""
    return (*NAMES[:count], *(f"n{number:02}" for number in range(len(NAMES) + 1, count + 1)))


class SystemCluster(Hosts):
    """A cluster of daemons, with fault injection and an external observer."""

    def __init__(self, hosts: Hosts, cluster: DemoCluster) -> None:
        super().__init__(**vars(hosts))
        self.cluster = cluster
        self.journal = Journal(self.folder / "observations.jsonl")
        self._observations = JournalReader(self.journal.path, has_probes=True)
        self._events = JournalReader(self.journal.path, has_probes=False)
        self.may_hold: int | None = 1
        """How many nodes may hold at the same time; None: a test breaks this on purpose."""
        self.services = DemoServices(cluster, (VIP,) if cluster.layout.vips else ())

    # --- processes

    def start(self, name: str, *options: str, **env: str) -> RunningNode:
        """Start a node (again), with options of `run`."""
        return self.cluster.start(name, *options, env=env)

    def stop(self, name: str, seconds: float = 8.0) -> int | None:
        """SIGTERM to the guardian, as systemd does; its exit code."""
        return self.cluster.stop(name, seconds)

    def stop_all(self) -> list[str]:
        """Resume and stop all daemons. Returns those that had to be killed."""
        for node in self.cluster.running.values():
            for pid in node.family() if node.exit_code is None else ():
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGCONT)
        return self.cluster.stop_all()

    def guardian_pid(self, name: str) -> int:
        """The guardian of a node."""
        return self.cluster.running[name].pid

    def node_pid(self, name: str) -> int:
        """The node process of a node."""
        pid = self.cluster.running[name].node_pid()
        assert pid is not None, f"{name} has no node process: {self.log(name)}"
        return pid

    def sentinel_pid(self, name: str) -> int:
        """The sentinel of a node."""
        home = self.home(name)
        note = Path(directories.run_record_path(str(home / "run"), str(home / "data")))
        return directories.RunRecord(*map(int, note.read_text(encoding="ascii").split())).sentinel

    def signal(self, name: str, what: str, number: int) -> None:
        """Signal `guardian`, `node` or `sentinel` of a node.

        `both`: the first two; `all`: all three.
        """
        sentinel = self.sentinel_pid(name) if what in ("sentinel", "all") else 0
        guardian, node = self.guardian_pid(name), self.node_pid(name)
        whole = {"both": (guardian, node), "all": (sentinel, guardian, node)}
        parts = {"guardian": (guardian,), "node": (node,), "sentinel": (sentinel,)}
        # The pid 0 would signal the process group of the tests.
        assert sentinel or what not in ("sentinel", "all"), f"{name} has no sentinel"
        if what == "all" and number == signal.SIGKILL:
            for pid in whole[what]:  # otherwise one may react to the death of another
                os.kill(pid, signal.SIGSTOP)
        for pid in {**parts, **whole}[what]:
            os.kill(pid, number)

    def kill(self, name: str, what: str = "node") -> None:
        """SIGKILL."""
        self.mark(f"{name}: SIGKILL {what}")
        self.signal(name, what, signal.SIGKILL)

    def freeze(self, name: str, what: str = "node") -> None:
        """SIGSTOP."""
        self.mark(f"{name}: SIGSTOP {what}")
        self.signal(name, what, signal.SIGSTOP)

    def thaw(self, name: str, what: str = "node") -> None:
        """SIGCONT."""
        self.signal(name, what, signal.SIGCONT)

    # --- network

    def cut(self, name: str) -> None:
        """Cut a node off from all others. Its carrier stays."""
        self.mark(f"{name}: cut off")
        self.lab.cut(name)

    def heal(self, name: str) -> None:
        """Undo `cut`."""
        self.lab.heal(name)

    def block(self, source: str, target: str) -> None:
        """Drop all frames from one node to another, only in this direction."""
        self.mark(f"{source} -> {target}: blocked")
        self.lab.block(source, target)

    def unblock(self, source: str, target: str) -> None:
        """Undo `block`."""
        self.lab.unblock(source, target)

    def write_second_addresses(self, at: str, names: Sequence[str], family: int = 4) -> None:
        """Put the addresses that `names` have on the lab's second network into the file of `at`."""
        file = self.cluster.config(at)
        text = re.sub(r', second_address = "[^"]*"', "", file.read_text(encoding="utf-8"))
        for name in names:
            first, second = f'"{self.address(name)}"', self.lab.second_address(name, family)
            text = text.replace(
                f"address = {first}", f'address = {first}, second_address = "{second}"'
            )
        file.write_text(text, encoding="utf-8")

    # --- status and logs of the nodes

    def status(self, name: str) -> dict[str, Any]:
        """The status of a node. Fails if it does not answer."""
        body = self.cluster.status(name)
        if body is None:
            raise TooLateError(f"{name} does not answer: {self.log(name)}")
        return body

    def lifecheck_pid(self, name: str) -> int:
        """The lifecheck process of a node."""
        return self.helper_pid(name, b"lifecheck")

    def history_pids(self, name: str) -> list[int]:
        """The history process of a node. Release 0.2.0 has two."""
        return [pid for pid in self.cluster.running[name].family() if _is_history(pid)]

    def helper_pid(self, name: str, module: bytes) -> int:
        """The process of a node that runs this module."""
        for pid in self.cluster.running[name].family():
            with suppress(OSError):
                if module in Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0"):
                    return pid
        raise AssertionError(f"{name} has no process {module.decode()}: {self.log(name)}")

    def log(self, name: str) -> str:
        """The whole log of a node."""
        return self.cluster.log(name).read_text(encoding="utf-8", errors="replace")

    def wait_healthy(self, seconds: float = 30.0) -> str:
        """Wait until every node reports that all is well. Returns the coordinator."""
        return self.cluster.wait_healthy(seconds)

    def wait_coordinator(self, other_than: str | None = None, seconds: float = 20.0) -> str:
        """Wait until a coordinator has escalated."""
        return self.cluster.wait_coordinator(other_than, seconds)

    # --- observations from outside

    def mark(self, title: str) -> None:
        """Mark a fault: the following outage belongs to it."""
        self.journal.write("fault", title=title)

    def observations(self) -> list[dict[str, Any]]:
        """All observations so far."""
        return self._observations.read()

    def changes(self) -> list[timeline.HolderChange]:
        """Each time a VIP was added or removed, in the kernels' order."""
        return list(timeline.changes(self._events.read()))

    def holders(self) -> timeline.Holders:
        """The largest number of nodes that held a VIP at the same time; exact."""
        return timeline.holders(self._whole())

    def _whole(self) -> list[dict[str, Any]]:
        seen = self._events.read()
        if any(one["kind"] == "lost" for one in seen):
            raise SafetyViolation("the observer lost messages: there may have been two holders")
        return seen

    def expect_one_holder(self) -> None:
        """Check that a node has held the VIPs, and never two at the same time."""
        found = self.holders()
        if found.most > 1:
            raise SafetyViolation(f"{found.most} holders at once: {', '.join(found.nodes)}")
        assert found.most == 1, "nobody ever held a VIP"

    def expect_not_too_many(self) -> None:
        """Check what must hold for every test, even after a failure.

        Machines outside do not count.
        """
        seen = [o for o in self._whole() if o["kind"] != "address" or o["node"] in self.names]
        found = timeline.holders(seen)
        if self.may_hold is not None and found.most > self.may_hold:
            raise SafetyViolation(f"{found.most} holders at once: {', '.join(found.nodes)}")

    def holding(self) -> set[str]:
        """The nodes that hold a VIP now."""
        held: set[tuple[str, str]] = set()
        for change in self.changes():
            key = change.node, change.what
            held = held | {key} if change.is_up else held - {key}
        return {node for node, _ in held}

    def outages(self) -> list[timeline.Outage]:
        """The outage for the client after each fault."""
        return timeline.outages(self.observations())


def _is_history(pid: int) -> bool:
    try:
        return (
            Path(f"/proc/{pid}/comm").read_text(encoding="ascii").strip()
            == history_writer.PROCESS_NAME
        )
    except OSError:
        return False


@contextmanager
def open_cluster(hosts: Hosts, **options: Any) -> Iterator[SystemCluster]:
    """Configure the daemons (see `Hosts.install`) and follow their logs. Stop them on exit."""
    cluster = SystemCluster(hosts, hosts.install(**options))
    try:
        with daemon_logs.following(map(cluster.cluster.log, cluster.names)):
            yield cluster
    finally:
        cluster.journal.write("end")
        cluster.stop_all()
        cluster.services.end()
        cluster.journal.close()
    is_release = any((cluster.folder / name).exists() for name in ("venv", "release"))
    for name, daemon in cluster.cluster.running.items():
        if daemon.exit_code == 0 and not is_release:
            leftovers.expect_no_cgroups(cluster.home(name) / "data")


@contextmanager
def run_cluster(
    count: int = 3,
    *,
    start: bool = True,
    vips: tuple[str, ...] = VIPS,
    watched: tuple[str, ...] = (),
    has_service: bool = False,
    serves: bool = True,
    ask_every_ms: int = SLOW_ASK_MS,
    cgroups: bool = False,
    outsiders: tuple[str, ...] = (),
    interrupt: Interrupt | None = None,
    **options: Any,
) -> Iterator[SystemCluster]:
    """Run `count` nodes, with an observer and its client. After a failure, print their logs.

    `watched`: addresses that hooks hold, so they are in no [vip] table. `has_service`: each node
    checks a process of its own that answers on the VIP (`services`). Otherwise the observer
    answers for the nodes, if `serves`. A test that measures outages or counts replies needs a
    shorter `ask_every_ms`. `options` go to `Hosts.install`.
    """
    addresses = (*(vip.partition("/")[0] for vip in vips), *watched)
    with ExitStack() as stack:
        hosts = stack.enter_context(
            create_hosts(names_of(count), outsiders=outsiders, cgroups=cgroups, interrupt=interrupt)
        )
        observer = stack.enter_context(ExitStack())  # it outlives the daemons
        made = stack.enter_context(
            open_cluster(hosts, vips=vips, has_service=has_service, **options)
        )
        if addresses:
            nodes = {at.nsid: (at.name, at.namespace) for at in hosts.lab.places.values()}
            where = str(made.journal.path), hosts.lab.network, nodes
            spec = ObserverSpec(*where, addresses, ask_every_ms, serves and not has_service)
            observer.callback(ObserverProcess(spec).close)
        made.journal.write("start", mode="test", vips=list(addresses), nodes=list(made.names))
        with diagnosed(made, made.expect_not_too_many):
            if has_service:
                made.services.start_all()
            if start:
                made.cluster.start_all()
            yield made


@contextmanager
def diagnosed(cluster: SystemCluster, check: Check) -> Iterator[None]:
    """After a failure, print the end of each log and run the safety check."""
    with guarded(check):
        try:
            yield
        except BaseException:
            for name in cluster.cluster.running:
                lines = cluster.log(name).splitlines()[-LOG_LINES:]
                print(f"--- {name}, the last lines:", *lines, sep="\n")
            raise
        for name in cluster.cluster.running:  # the daemon survives these bugs, but no test may
            with suppress(OSError):
                _, event, rest = cluster.log(name).partition("status_crashed")
                assert not event, f"{name} logged {event}{rest[:2000]}"
