"""The time from a quorum's verdict to the first answer, beside pgpool-II's external lifecheck.

The holder's service is killed, and both other nodes at once receive the same report in pgpool's
protocol, so no detection time is included. The clock starts before the kill. Each run has a new
cluster, because both products treat a node differently after a verdict.

pgpool's leader also gets the report, which makes it exit. Otherwise its peers find it again, and it
takes the VIP back. quorumdog's coordinator gets none, because it would then need no quorum.
"""

import os
import signal
import socket
import statistics
from collections.abc import Mapping
from contextlib import ExitStack
from typing import Any, Final

from bench import report
from bench.peers import measure as peers
from bench.peers import pgpool, quorumdog, table
from bench.peers.faults import Fault, Peer
from bench.peers.testbed import PeerTestbed
from bench.peers.variants import Variant
from ipc import client
from ipc.framing import pack_request
from ipc.words import DEAD_STATUS, STATUS_CHANGE

REPS: Final = 7
REP_MAX_S: Final = 120.0
READ_S: Final = 0.3
"""How long the connections stay open, so that the daemons can read the reports."""
GOAL_MS: Final = 100
GOAL_FACTOR: Final = 10
FAULT: Final = "reported dead"
LEADER, STANDBY = 4, 7
"""Values of WDState."""
ESCALATED: Final = b"successfully acquired the delegate IP"
"""pgpool logs this about 3 s after adding the VIP, when its escalation is complete."""


class MonitoredQuorumdog(quorumdog.Quorumdog):
    """Has a registered monitor on each node, without which it is not healthy."""

    def __init__(self, testbed: PeerTestbed) -> None:
        super().__init__(testbed, "default", is_external=True)
        self._monitors = ExitStack()

    def start_all(self) -> None:
        super().start_all()
        self._cluster.wait_coordinator()
        for node in self._stage.names:
            monitor = self._monitors.enter_context(client.subscribe(self.socket(node), "bench"))
            for number in range(len(self._stage.names)):
                monitor.inform(number, "alive")

    def stop(self) -> None:
        self._monitors.close()
        super().stop()


class MonitoredPgpool(pgpool.Pgpool):
    def __init__(self, testbed: PeerTestbed) -> None:
        super().__init__(testbed, pgpool.DEFAULT._replace(method="external"), is_lean=True)

    def _is_checking(self, node: str) -> bool:
        try:
            state = client.variable(self.socket(node), "WDState")
        except (client.UnreachableError, client.RefusedError):
            return False
        log = (self._stage.home(node) / "log").read_bytes()
        return state == STANDBY or (state == LEADER and ESCALATED in log)


def _report_dead(testbed: PeerTestbed, peer: Peer, holder: str) -> None:
    assert isinstance(peer, MonitoredQuorumdog | MonitoredPgpool)
    body = {"NodeID": testbed.names.index(holder), "NodeStatus": DEAD_STATUS, "Message": FAULT}
    informed = [node for node in testbed.names if node != holder]
    if isinstance(peer, MonitoredPgpool):
        informed.append(holder)
    service = testbed.service_pid(holder)
    assert service, f"{holder} has no answering process"
    os.kill(service, signal.SIGKILL)  # without waiting for the exit, because the clock runs
    with ExitStack() as stack:
        for node in informed:  # `client.inform` would wait for a reply, which pgpool does not send
            connection = stack.enter_context(socket.socket(socket.AF_UNIX))
            connection.connect(str(peer.socket(node)))
            connection.sendall(pack_request(STATUS_CHANGE, body))
        testbed.pause(READ_S)


FAULTS: Final = {FAULT: Fault(_report_dead, lambda *_: None, leaves_alarm=True)}
WAVES: Final = (
    (Variant("quorumdog", "external", MonitoredQuorumdog, (), "timing default"),),
    (
        Variant(
            "pgpool",
            "external",
            MonitoredPgpool,
            pgpool.PACKAGES,
            "default",
            ready_s=60.0,
            waits_s=60.0,
        ),
    ),
)


def measure(reps: int) -> dict[str, Any]:
    wanted = peers.Selection(reps, 0.0, frozenset(), FAULTS, rep_max_s=REP_MAX_S)
    return peers.measure(wanted, WAVES)


def text(results: Mapping[str, Any]) -> str:
    head = f"{'':12}{'answered':>9}{'best ms':>10}{'median ms':>11}{'worst ms':>10}"
    head += f"{'two holders s':>15}{'CPU %':>7}"
    lines = ["", "from a quorum's verdict to the first answer of another node", head]
    medians = []
    for row in results["rows"]:
        runs = row["faults"][FAULT]
        times = [run["first_answer_ms"] for run in runs if run["first_answer_ms"] is not None]
        line = f"{row['peer']:12}{len(times):>6}/{results['reps']:<2}"
        if times:
            overlap_s = max(run["two_holders_s"] for run in runs)
            line += f"{min(times):>10.1f}{statistics.median(times):>11.1f}{max(times):>10.1f}"
            line += f"{overlap_s:>15.3f}{row['busy_percent']:>7.0f}"
        if len(times) == results["reps"]:
            medians.append(statistics.median(times))
        lines.append(line)
    return "\n".join([*lines, _goals(medians), *table.problems(results)])


def _goals(medians: list[float]) -> str:
    if len(medians) < len(WAVES):
        return "goals: not judged, because some runs had no answer"
    ours, theirs = medians
    return (
        f"goal {GOAL_MS} ms: {report.verdict(ours, GOAL_MS)}; {theirs / ours:.1f} times shorter"
        f" (goal {GOAL_FACTOR}: {report.verdict(ours * GOAL_FACTOR, theirs)})"
    )
