"""Calls the providers of the external addresses, and passes the results to the node process.

An *external address* is a cloud IP or DNS name. Its *provider* is a program that routes it to this
node (`claim`), or tells where it points (`report`). `rules.external` decides what to call and when.
Each call has a supervising process of its own (`provider_supervisor`), which does everything that
may block, so the guardian never waits.
"""

import contextlib
import json
import os
import signal
import struct
import sys
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from watchdog.child.packets import PROVIDERS_VERIFIED, ExternalState, ReadyChecked
from watchdog.guardian import scheduling
from watchdog.guardian.log import GuardianLog
from watchdog.guardian.loop import EventLoop, WakeupTimer
from watchdog.guardian.programs import children
from watchdog.guardian.programs.spawning import Reaper
from watchdog.guardian.rules.external import Budget, Reconciler
from watchdog.guardian.rules.policy import Claim, Due
from watchdog.plan.codec import encode
from watchdog.plan.model import EXTERNALS_MAX, ExternalPlan, NodePlan, Plan
from watchdog.providers.protocol import FAILURES, Action, Answer, Request, State, parse_answer
from watchdog.system import libc
from watchdog.timing import clock
from watchdog.timing.instant import MS, SECOND

SUPERVISOR: Final = (sys.executable, "-I", "-m", "watchdog.guardian.programs.provider_supervisor")
LEASE_END: Final = struct.Struct(">Q")
ANSWER_SIZE_MAX: Final = 4096
GRACE_NS: Final = 10 * SECOND
"""How long after a call's timeout its supervising process is killed. That process enforces the
timeout, but may hang on a failed disk."""
SUPERVISORS_MAX: Final = 3 * EXTERNALS_MAX
HUNG: Final = Answer(State.UNKNOWN, "the provider's files cannot be read in time")


class ProviderCall:
    """One running call of a provider. The constructor starts it, and may raise OSError.

    The caller must reap the process `pid`, and call `finish` exactly once.
    """

    def __init__(self, node: NodePlan, external: ExternalPlan, action: Action, epoch: int) -> None:
        self.action = action
        self.limit_ns = clock.boot_ns() + external.timeout_ms * MS + GRACE_NS
        request = Request(
            action=action,
            name=external.name,
            address=external.address,
            cluster=node.cluster,
            node=node.name,
            node_address=node.address,
            interface=external.interface,
            epoch=epoch,
            deadline_ms=external.timeout_ms,
            credentials_file="",
            params=external.params,
        )
        job = {"EXTERNAL": json.dumps(encode(external)), "REQUEST": request.encoded()}
        with contextlib.ExitStack() as opened:
            self._output = libc.memfd_create("answer", libc.MFD_CLOEXEC)
            opened.callback(os.close, self._output)
            stdin, self._leases = os.pipe2(os.O_CLOEXEC | os.O_NONBLOCK)
            opened.callback(os.close, stdin)
            opened.callback(os.close, self._leases)
            inherited = {0: stdin, 1: self._output}
            self.pid = children.spawn([*SUPERVISOR], inherited, children.ENVIRONMENT | job)
            self._opened = opened.pop_all()

    def permit(self, until_ns: int) -> None:
        """Allow the provider to claim the address until the lease ends at `until_ns` (BOOTTIME)."""
        with contextlib.suppress(BlockingIOError):
            os.write(self._leases, LEASE_END.pack(until_ns))

    def finish(self) -> Answer:
        """Return the answer. If the program still runs, this makes its supervisor kill it."""
        with self._opened:
            line = os.pread(self._output, ANSWER_SIZE_MAX, 0).decode(errors="ignore")
        return parse_answer(line) or Answer(State.UNKNOWN, "the call was interrupted")


@dataclass(slots=True)
class _Address:
    plan: ExternalPlan
    reconciler: Reconciler
    call: ProviderCall | None = None
    sent: ExternalState | None = None
    is_awaited: bool = False
    """The node process waits for the result of the next call."""

    @property
    def due_ns(self) -> int:
        if self.call:
            return self.call.limit_ns
        return self.reconciler.suspended_until_ns if self.is_awaited else self.reconciler.due_ns

    def cancel(self) -> None:
        if self.call:
            self.call.finish()
        self.call = None


class ProviderRunner:
    """Runs the provider calls that keep each external address pointed at the coordinator.

    It does nothing until `follow` has supplied the configuration.
    """

    def __init__(
        self,
        node: NodePlan,
        loop: EventLoop,
        reaper: Reaper,
        log: GuardianLog,
        send: Callable[[ExternalState | ReadyChecked], None],
    ) -> None:
        self._node = node
        self._reaper = reaper
        self._log = log
        self._send = send
        self._addresses: dict[str, _Address] = {}
        self._lease: Claim | None = None
        self._pids: set[int] = set()
        self._wakeups = WakeupTimer(loop, self._dues, self._on_due)

    def owns(self, pid: int) -> bool:
        return pid in self._pids

    def follow(self, plan: Plan) -> None:
        """Use a new configuration. A removed address stays where the provider has put it."""
        now_ns, old, self._addresses = clock.boot_ns(), self._addresses, {}
        members = plan.node.file_members or plan.node.members
        standbys = sum(not member.is_witness for member in members) - 1
        for external in plan.held_externals:
            budget = Budget(external.every_ms * MS, len(plan.externals), standbys)
            address = old.pop(external.key, None) or _Address(external, Reconciler(budget, now_ns))
            if address.plan != external:
                address.cancel()
            address.plan = external
            address.reconciler.reloaded(budget, now_ns)
            self._addresses[external.key] = address
        for address in old.values():
            address.cancel()
        self._apply_lease()
        self._wakeups.arm()

    def set_lease(self, lease: Claim | None) -> None:
        """Record the lease under which this node holds the VIPs, or None if it has no lease.

        A renewal gives running claims more time. Gaining or losing the lease cancels running calls.
        """
        if lease is not self._lease:
            self._lease = lease
            self._apply_lease()

    def resend(self) -> None:
        """Send the state of every address again, because the node process has restarted."""
        for address in self._addresses.values():
            address.sent = None
            self._publish(address)

    def verify(self) -> None:
        """Call the providers now, and tell the node process whether all have answered.

        One that is known to fail is left to its back-off. The node process knows of that failure.
        """
        for key, address in self._addresses.items():
            address.is_awaited = not address.reconciler.state(key).failure
        self._end_verification(is_ok=True)
        self._wakeups.arm()

    def _end_verification(self, *, is_ok: bool) -> None:
        if is_ok and any(address.is_awaited for address in self._addresses.values()):
            return
        for address in self._addresses.values():
            address.is_awaited = False
        self._send(ReadyChecked(PROVIDERS_VERIFIED, is_ok, ""))

    def _apply_lease(self) -> None:
        lease = self._lease
        epoch = lease.epoch if lease else 0
        for address in self._addresses.values():
            if address.reconciler.epoch != epoch:
                address.cancel()
                address.reconciler.set_epoch(epoch, clock.boot_ns())
                self._publish(address)
                self._wakeups.arm()
            elif lease and address.call and address.call.action == "claim":
                now = clock.now()
                address.call.permit(now.boot_ns + lease.soft.left_ns(now))

    def _dues(self) -> list[Due]:
        now = clock.now()
        return [Due(now, address.due_ns - now.boot_ns) for address in self._addresses.values()]

    def _on_due(self) -> None:
        """Start or time out the call for one address that is due.

        Other addresses wait for the next wake-up, so that a lease renewal is never delayed by
        spawning several processes.
        """
        now_ns = clock.boot_ns()
        address = next((one for one in self._addresses.values() if one.due_ns <= now_ns), None)
        if address is None:
            return
        if call := address.call:
            os.kill(call.pid, signal.SIGKILL)
            address.cancel()
            self._on_answer(address, call.action, HUNG)
        else:
            self._start(address, address.reconciler.action(now_ns) or "report")

    def _start(self, address: _Address, action: Action) -> None:
        if len(self._pids) >= SUPERVISORS_MAX:
            self._on_answer(address, action, HUNG)
            return
        try:
            call = ProviderCall(self._node, address.plan, action, address.reconciler.epoch)
        except OSError as error:
            detail = f"no process can be started: {error.strerror}"
            self._on_answer(address, action, Answer(State.UNKNOWN, detail))
            return
        address.call = call
        scheduling.apply_to_hook(call.pid, self._node.scheduling)
        self._pids.add(call.pid)
        self._reaper.expect(call.pid, lambda _: self._on_exited(address, call))
        self._apply_lease()

    def _on_exited(self, address: _Address, call: ProviderCall) -> None:
        self._pids.remove(call.pid)
        if address.call is call:
            address.call = None
            self._on_answer(address, call.action, call.finish())
            self._wakeups.arm()

    def _on_answer(self, address: _Address, action: Action, answer: Answer) -> None:
        now_ns, plan, epoch = clock.boot_ns(), address.plan, address.reconciler.epoch
        if action == "claim":
            line = answer.line()
            self._log.info("external_claimed", address=plan.address, epoch=epoch, answer=line)
        address.reconciler.answered(action, answer, now_ns)
        for other in self._addresses.values():  # a rate limit applies to the whole account
            if (other.plan.provider, other.plan.credentials) == (plan.provider, plan.credentials):
                other.reconciler.suspend(now_ns + answer.retry_after_s * SECOND)
        self._publish(address)
        if address.is_awaited:
            address.is_awaited = False
            self._end_verification(is_ok=answer.state not in FAILURES)

    def _publish(self, address: _Address) -> None:
        state = address.reconciler.state(address.plan.key)
        if state != address.sent:
            address.sent = state
            self._send(state)
