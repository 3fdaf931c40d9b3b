"""The real agent `redis` with a server that is slow to start."""

import os
import signal
import subprocess
import tempfile
from pathlib import Path

import pytest

from harness.processes import binary, put_script
from tests.system.services.test_replicated_servers import WAIT_S, running, wait_for_socket
from watchdog.plan.services import ServicePlan
from watchdog.resources.agents.agent_files import provide_tools
from watchdog.resources.agents.calls import AgentContext, call_for

AGENT = "/usr/lib/ocf/resource.d/heartbeat/redis"
SLOW_LOADING = (
    "key-load-delay 5000\nloading-process-events-interval-bytes 1024\nrdbcompression no\n"
)


@pytest.fixture
def home():
    with tempfile.TemporaryDirectory() as name:
        yield Path(name)
        for file in Path(name).glob("*.pid"):
            os.kill(int(file.read_text()), signal.SIGKILL)


def test_a_server_that_listens_late_is_made_a_replica_only_after_it_has_loaded_its_data(home):
    """The agent takes silence for the end of the loading, and never repeats a refused SLAVEOF."""
    socket, server = home / "redis.sock", binary("redis-server")
    client = "redis-cli", "-s", socket
    (home / "conf").write_text(f"port 0\ndir {home}\nunixsocket {socket}\n{SLOW_LOADING}")
    with running(server, home / "conf"):
        wait_for_socket(socket)
        writes = "".join(f"SET {key} {'x' * 1000}\n" for key in range(600))
        subprocess.run(client, input=f"{writes}SAVE\n", text=True, check=True, capture_output=True)
    put_script(home / "redis-server", f'(sleep 1; exec {server} "$@") >/dev/null 2>&1 &')
    params = {"bin": f"{home}/redis-server", "config": f"{home}/conf", "rundir": str(home)}
    plan = ServicePlan("db", "", "ocf", AGENT, params | {"user": "root"}, where="promoted")
    provide_tools(home)
    call = call_for(plan, AgentContext("b", {"b": "127.0.0.1"}, str(home)), "start")

    subprocess.run(("unshare", "--net", *call.argv), env=call.env, check=True, timeout=WAIT_S)

    assert subprocess.check_output((*client, "ROLE")).split()[:3] == [b"slave", b"127.0.0.1", b"0"]
