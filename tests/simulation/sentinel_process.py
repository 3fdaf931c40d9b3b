"""A simulated sentinel, which reads the shared page and tears down when the guardian cannot.

It acts when the guardian is dead, or when something is still escalated at `hard` - slack
(docs/internals/election.md, G10). It may wake up to `slack` late. It sends the exit release only
when the node process is gone, everything is torn down, and no de-escalation hook is pending.
"""

from typing import Final, Protocol

from tests.simulation.context import Host
from tests.simulation.kernel import Kernel
from watchdog.timing.instant import MS, Instant, elapsed_hi

DEATH_NS: Final = MS
"""The longest time from the death of the guardian to the first action of the sentinel."""
COPIES: Final = 3
COPY_GAP_NS: Final = 20 * MS


class SentinelHost(Host, Protocol):
    """What a sentinel needs of its machine."""

    kernel: Kernel

    def kill_orphan(self) -> None:
        """SIGKILL the node process of a dead guardian."""

    def send_exit_release(self, inc: bytes) -> None:
        """Send an exit release to every peer."""

    def sentinel_done(self, sentinel: "SentinelProcess") -> None:
        """Handle the exit of the sentinel after its teardown."""


class SentinelProcess:
    """The simulated sentinel of one guardian, which it briefly outlives."""

    def __init__(self, machine: SentinelHost, slack_ns: int, *, owes_hooks: bool) -> None:
        self.machine = machine
        self.context = machine.context
        self.alive = True
        self.frozen = False
        self.exit_release: bytes | None = None
        self._slack_ns = slack_ns
        self._owes_hooks = owes_hooks
        self._claim: tuple[Instant, int] | None = None
        self._wake = -1
        self._is_orphan = False

    # --- the shared page, written by the guardian

    def watch(self, s: Instant, hard_ns: int) -> None:
        """Arm the sentinel: whatever is escalated must be torn down by `s` + hard."""
        was_idle = self._claim is None
        self._claim = (s, hard_ns)
        if was_idle:
            self._arm()

    def unwatch(self) -> None:
        """Disarm the sentinel after a verified de-escalation."""
        self._claim = None

    # --- processes and time

    def guardian_died(self) -> None:
        """The pidfd of the guardian is readable."""
        self._is_orphan = True
        late = int(self.machine.rng.random() * DEATH_NS)
        self.context.heap.after(late, self._act)

    def freeze(self, duration: int) -> None:
        """SIGSTOP, and SIGCONT later."""
        if self.alive and not self.frozen:
            self.frozen = True
            self.context.heap.after(duration, self.thaw)

    def thaw(self) -> None:
        """Run again, and check the guardian and the time."""
        if self.frozen and self.machine.kernel.can_thaw:
            self.frozen = False
            self._look()

    def end(self) -> None:
        """The process has ended, by itself or not."""
        self.alive = False

    def _arm(self) -> None:
        if self._claim is None:
            return
        s, hard_ns = self._claim
        left = hard_ns - self._slack_ns - elapsed_hi(self._now, s)
        late = int(self.machine.rng.random() * 0.9 * self._slack_ns)
        self._wake = self.context.heap.now + max(0, left - left // 50) + late
        self.context.heap.at(self._wake, self._tick, self._wake)

    @property
    def _now(self) -> Instant:
        return self.machine.clock.read(self.context.heap.now)

    def _tick(self, wake: int) -> None:
        if wake == self._wake:
            self._look()

    def _look(self) -> None:
        if not self.alive or self.frozen or self.machine.kernel.suspended:
            return
        if self._is_orphan:
            self._act()
        elif self._claim is not None:
            s, hard_ns = self._claim
            if elapsed_hi(self._now, s) >= hard_ns - self._slack_ns:
                self._take_off()
            self._arm()

    def _take_off(self) -> None:
        self.machine.kernel.remove_vip()
        self.machine.kernel.hook = None
        if self._claim is not None:
            self.machine.kernel.end_server()
            self.machine.kernel.end_services()

    def _act(self) -> None:
        if not self.alive or self.frozen:
            return
        self._take_off()
        self.context.heap.after(MS, self._say_will)

    def _say_will(self) -> None:
        """Send the exit release once the node process is gone too."""
        if not self.alive or self.frozen:
            return
        self.machine.kill_orphan()
        if self.exit_release is not None and self._may_send_exit_release():
            self.context.watch.tell(
                self.context.watch.exit_release_sent, self.machine, self.exit_release
            )
            for copy in range(COPIES):
                self.context.heap.after(
                    copy * COPY_GAP_NS, self.machine.send_exit_release, self.exit_release
                )
        self.alive = False
        self.machine.sentinel_done(self)

    def _may_send_exit_release(self) -> bool:
        if not self._owes_hooks or self._claim is None:
            return True
        s, hard_ns = self._claim
        return elapsed_hi(self._now, s) >= hard_ns
