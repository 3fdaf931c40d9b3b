"""Tracks the election's request to power off the peer of a two-node cluster, and its answer.

The election decides when to ask (`watchdog.core.two_node.takeover`). A withdrawn request
kills the agent. The device may have received the command by then, so it counts as busy until the
agent would have timed out.
"""

from watchdog.child.resource_api import PeerFence, PeerFenceOutcome
from watchdog.resources.services.rules.payload import ElectionState


class PeerFencing:
    def __init__(self) -> None:
        self.pending: PeerFence | None = None
        """The request for which the agent must run."""
        self.failure = ""
        """Why the latest power-off has failed, until there is a coordinator."""
        self._no = 0
        self._outcome: PeerFenceOutcome = ""
        self._why = ""
        self._running_until_ms = self._killed_until_ms = 0

    @property
    def answer(self) -> tuple[int, PeerFenceOutcome, str, int]:
        """The fields of `PeerFenceReported`."""
        busy_until_ms = max(self._running_until_ms, self._killed_until_ms)
        return self._no, self._outcome, self._why, busy_until_ms

    def observe(self, election: ElectionState, objection: str) -> None:
        """Accept or cancel a request. `objection` is why this node's data forbids a takeover."""
        request = election.peer_fence
        if election.coordinator or election.vote_source or not election.pair_peer:
            self.failure = ""
        if self.pending not in (None, request):
            self._killed_until_ms = max(self._killed_until_ms, self._running_until_ms)
            self._finish("cancelled", "")
        if request.no in (0, self._no):
            return
        self._no, self._outcome, self._why = request.no, "", ""
        if not request.action:
            self._finish("cancelled", "")
        elif objection:
            self._finish("failed", f"this node does not take over, because {objection}")
        else:
            self.pending = request

    def agent_started(self, until_ms: int) -> None:
        """Record that the agent is powering the peer off, and will time out at `until_ms`."""
        self._running_until_ms = until_ms

    def ended(self, failure: str, *, is_off: bool) -> None:
        """Record the result of the agent. `failure` is "" if the device has answered."""
        assert self.pending is not None, "no request was pending"
        self.failure = failure if self.pending.action == "off" else ""
        self._finish("failed" if failure else "off" if is_off else "on", failure)

    def _finish(self, outcome: PeerFenceOutcome, why: str) -> None:
        self.pending, self._outcome, self._why, self._running_until_ms = None, outcome, why, 0
