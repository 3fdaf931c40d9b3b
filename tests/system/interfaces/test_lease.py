"""An application asks `ipc.lease.Lease` under gunicorn, which loads it before it forks."""

import os
import socket
import subprocess
from contextlib import ExitStack, contextmanager

from harness.cluster import run_cluster
from harness.safety import expect_safe
from tests.support import REPOSITORY
from tests.system.ipc_clients import until
from tests.system.observers import PATIENCE_S
from tests.system.operator_actions import switch_over

WORKERS = 64
APPLICATION = """
import os
from ipc.lease import Lease

lease = Lease(os.environ["CONTROL_SOCKET"])
lease.epoch()

def application(environ, start_response):
    client = environ["gunicorn.socket"]
    client.sendall(b"%d" % os.getpid())
    while client.recv(1):
        client.sendall(b"%d" % (lease.epoch() or 0))
    start_response("204 No Content", [])
    return []
"""
"""A request occupies its worker, which then answers each byte with the epoch."""


@contextmanager
def gunicorn(cluster, name):
    """Yield a connection to each worker."""
    directory = cluster.cluster.folder / name
    (directory / "application.py").write_text(APPLICATION)
    env = {"CONTROL_SOCKET": str(cluster.cluster.socket(name)), "PYTHONPATH": str(REPOSITORY)}
    with socket.create_server(("127.0.0.1", 0)) as listener, ExitStack() as stack:
        fd = listener.fileno()
        options = ["--preload", f"--workers={WORKERS}", "--timeout=0", f"--bind=fd://{fd}"]
        argv = ["gunicorn", *options, "--log-level=warning", "application"]
        server = subprocess.Popen(argv, cwd=directory, env=os.environ | env, pass_fds=[fd])
        stack.enter_context(server)
        stack.callback(server.terminate)
        workers = {}
        for _ in range(WORKERS):
            one = stack.enter_context(socket.create_connection(listener.getsockname(), PATIENCE_S))
            one.sendall(b"GET / HTTP/1.0\r\n\r\n")
            workers[int(one.recv(32))] = one
        assert len(workers) == WORKERS
        yield list(workers.values())


def epochs(workers):
    for one in workers:
        one.sendall(b"?")
    return {int(one.recv(32)) for one in workers}


def test_all_workers_of_a_preforking_server_follow_a_switchover():
    with run_cluster(3) as cluster:
        leader = cluster.wait_healthy()
        successor = next(name for name in cluster.names if name != leader)
        with gunicorn(cluster, leader) as old, gunicorn(cluster, successor) as new:
            epoch = cluster.status(leader)["epoch"]
            assert (epochs(old), epochs(new)) == ({epoch}, {0})
            switch_over(cluster, leader, to=successor)
            until(cluster, "a worker of the successor leads", lambda: max(epochs(new)) > epoch)
            expect_safe(epochs(old) == {0}, "workers on two nodes lead")
            until(cluster, "all its workers lead", lambda: min(epochs(new)) > epoch)
