"""The job queue of the gate's thread: urgent jobs first, and one reply for each request."""

from watchdog.guardian.network.nft.backlog import TICKETS_MAX, DeleteTables, GateJobQueue, Job
from watchdog.guardian.rules import actions as act


def ticket(number: int) -> act.OpenTicket:
    """The ticket of a round."""
    return act.OpenTicket(1, number, 10**9)


def arm(number: int) -> act.ArmGate:
    """An arming for a round."""
    return act.ArmGate(1, number, 10**9)


def drained(backlog: GateJobQueue) -> list[Job]:
    """All jobs, in the order in which they are taken."""
    found: list[Job] = []
    while (job := backlog.take()) is not None:
        found.append(job)
    return found


def test_urgent_jobs_come_first() -> None:
    """Close, arm, tickets in their order, check."""
    backlog = GateJobQueue()
    looks: list[Job] = [act.CheckMachine(), act.CheckMachine()]
    for job in [*looks, act.CloseGate(), ticket(1), arm(9), ticket(2)]:
        backlog.put(job)
    expected = [act.CloseGate(), arm(9), ticket(1), ticket(2), act.CheckMachine()]
    assert drained(backlog) == expected
    assert not backlog.refused


def test_a_newer_arm_replaces_one_that_waits() -> None:
    """The older one is answered too, because every one is."""
    backlog = GateJobQueue()
    for number in (1, 2, 3):
        backlog.put(arm(number))
    assert drained(backlog) == [arm(3)]
    assert [job for job, _ in backlog.refused] == [arm(1), arm(2)]
    assert backlog.refused[0][1] == "round 2 was armed instead"


def test_closing_refuses_waiting_jobs_but_not_later_ones() -> None:
    """No job from before may open the gate again."""
    backlog = GateJobQueue()
    for job in (ticket(1), ticket(2), arm(1), act.CheckMachine(), act.CloseGate(), ticket(3)):
        backlog.put(job)
    assert drained(backlog) == [act.CloseGate(), ticket(3), act.CheckMachine()]
    assert [job for job, _ in backlog.refused] == [ticket(1), ticket(2), arm(1)]


def test_the_oldest_ticket_is_dropped_when_the_queue_is_full() -> None:
    """If the kernel does not answer for long, memory stays bounded."""
    backlog = GateJobQueue()
    for number in range(TICKETS_MAX + 2):
        backlog.put(ticket(number))
    assert [job for job, _ in backlog.refused] == [ticket(0), ticket(1)]
    assert drained(backlog)[0] == ticket(2)


def test_deleting_the_tables_precedes_and_refuses_all_other_jobs() -> None:
    backlog = GateJobQueue()
    for job in (ticket(1), act.CloseGate(), DeleteTables()):
        backlog.put(job)
    assert backlog.take() == DeleteTables()
    assert backlog.take() == DeleteTables()
    assert [job for job, _ in backlog.refused] == [ticket(1)]
