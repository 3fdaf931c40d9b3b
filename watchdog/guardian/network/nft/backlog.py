"""The bounded priority queue of jobs for the thread that updates the nftables VIP filter.

The jobs, most urgent first: delete the tables, block traffic, renew the lease, add the entry that
permits a renewal (ticket), update the VIPs, check the tables. A newer renewal replaces a queued
one. A job that blocks traffic cancels all queued renewals and tickets, so that none of them can
unblock the VIPs afterwards. The caller must do the locking.
"""

from collections import deque
from typing import Final, NamedTuple

from watchdog.guardian.rules import actions as act
from watchdog.plan.model import VipPlan

TICKETS_MAX: Final = 64
REFUSED_MAX: Final = 1024


class DeleteTables(NamedTuple):
    """A job that deletes the nftables tables of the VIP filter and stops the worker thread."""


class UpdateTables(NamedTuple):
    vips: tuple[VipPlan, ...]


Job = act.OpenTicket | act.ArmGate | act.CloseGate | act.CheckMachine | UpdateTables | DeleteTables
Refused = tuple[act.OpenTicket | act.ArmGate, str]


class GateJobQueue:
    """The job queue of the nftables thread. `refused` collects dropped jobs with their reasons."""

    def __init__(self) -> None:
        self.refused: deque[Refused] = deque(maxlen=REFUSED_MAX)
        self._arm: act.ArmGate | None = None
        self._tickets: deque[act.OpenTicket] = deque()
        self._change: UpdateTables | None = None
        self._closes = False
        self._checks = False
        self._ends = False

    def put(self, job: Job) -> None:
        match job:
            case act.OpenTicket():
                if len(self._tickets) >= TICKETS_MAX:
                    self._refuse(self._tickets.popleft(), "too many tickets wait for the kernel")
                self._tickets.append(job)
            case act.ArmGate():
                if self._arm:
                    self._refuse(self._arm, f"round {job.round} was armed instead")
                self._arm = job
            case act.CloseGate():
                self._closes = True
                self._drop("the gate was closed meanwhile")
            case act.CheckMachine():
                self._checks = True
            case UpdateTables():
                self._change = job
            case DeleteTables():
                self._ends = True
                self._drop("the guardian ends")

    def take(self) -> Job | None:
        if self._ends:
            return DeleteTables()
        if self._closes:
            self._closes = False
            return act.CloseGate()
        if self._arm:
            job, self._arm = self._arm, None
            return job
        if self._tickets:
            return self._tickets.popleft()
        if self._change:
            change, self._change = self._change, None
            return change
        if self._checks:
            self._checks = False
            return act.CheckMachine()
        return None

    def _drop(self, why: str) -> None:
        for ticket in self._tickets:
            self._refuse(ticket, why)
        self._tickets.clear()
        if self._arm:
            self._refuse(self._arm, why)
            self._arm = None

    def _refuse(self, job: act.OpenTicket | act.ArmGate, why: str) -> None:
        self.refused.append((job, why))
