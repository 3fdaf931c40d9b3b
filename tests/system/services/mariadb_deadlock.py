"""Deadlocks a semi-synchronous MariaDB primary, as a replica that leaves while it connects can.

The primary's ACK thread sleeps while there is no replica. If one comes and goes before that thread
gets a CPU, it sleeps on, and never confirms the removal. The replica's next connection waits for
the end of the previous one.
"""

from contextlib import ExitStack, suppress

from harness.deadlines import until
from harness.process_lab import stopped_thread
from tests.system.services.test_replicated_servers import WAIT_S
from watchdog.system import procfs

THREADS = "SELECT tid FROM information_schema.processlist WHERE state LIKE '{}'"
DUMPS = "SELECT id FROM information_schema.processlist WHERE command = 'Binlog Dump'"
NEW_ACK_THREAD = """SET GLOBAL thread_cache_size = 0, rpl_semi_sync_master_enabled = OFF;
SET GLOBAL rpl_semi_sync_master_enabled = ON"""


def deadlock(pid, on_primary, on_replica):
    """`pid` is the idle primary's. The functions run SQL, and return its output."""
    on_replica("STOP SLAVE")
    until("no replica", lambda: not on_primary(DUMPS), WAIT_S)
    earlier = set(procfs.tasks(pid))
    on_primary(NEW_ACK_THREAD)
    with ExitStack() as stack:
        for thread in set(procfs.tasks(pid)) - earlier:
            _wait_asleep(thread)
            with suppress(ProcessLookupError):  # that of our own connection
                stack.enter_context(stopped_thread(thread))
        on_replica("START SLAVE")
        until("the replica", lambda: on_primary(THREADS.format("%sent all binlog%")), WAIT_S)
        on_replica("STOP SLAVE")
        leaving = THREADS.format("Waiting to finalize termination")
        _wait_asleep(int(until("its removal", lambda: on_primary(leaving), WAIT_S)))
    on_replica("START SLAVE")


def _wait_asleep(thread):
    def is_asleep():
        found = procfs.stat(thread)
        return found is None or found.state == "S"

    until(f"thread {thread} sleeps", is_asleep, WAIT_S)
