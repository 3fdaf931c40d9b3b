"""The real programs of the system tests: nginx, Redis and PostgreSQL. Each answers with its node.

They listen on all addresses of their node's namespace, so they also answer on the VIP. Their files
are in the node's directory.
"""

import os
import shlex
import signal
from contextlib import suppress
from pathlib import Path
from typing import Final

from harness.cluster import SystemCluster
from harness.databases import Databases
from harness.fleet import Fleet, Mend
from harness.processes import binary, put_script
from tests.system.fleet import say

HTTP_PORT: Final = 80
REDIS_PORT: Final = 6379

_NGINX: Final = """
daemon off;
user root;
worker_processes 1;
pid {folder}/nginx.pid;
error_log {folder}/nginx.log;
events {{}}
http {{
    access_log off;
    client_body_temp_path {folder}/body;
    proxy_temp_path {folder}/proxy;
    fastcgi_temp_path {folder}/fastcgi;
    uwsgi_temp_path {folder}/uwsgi;
    scgi_temp_path {folder}/scgi;
    server {{
        listen {port};
        location = /health {{ return {health} {name}\\n; }}
        location = /report {{ return {report} {name}\\n; }}
    }}
}}
"""


# --- nginx


class Nginx:
    """An nginx on each node. The test sets the status codes of /health and /report."""

    def __init__(self, cluster: SystemCluster) -> None:
        self._cluster = cluster
        program = binary("nginx")

        def argv(name: str) -> list[str]:
            return [program, "-p", str(cluster.home(name)), "-c", str(self._file(name))]

        def ask(address: str) -> str:
            heard = say(cluster, address, HTTP_PORT, "GET /health HTTP/1.0\r\n\r\n")
            return heard.rpartition("\r\n")[2].strip() if " 200 OK" in heard else ""

        for name in cluster.names:
            self._configure(name)
        self.fleet = Fleet(cluster, argv, ask)

    def answers(self, name: str, *, health: int = 200, report: int = 200) -> None:
        """Give a node another configuration, and reload it."""
        self._configure(name, health, report)
        self.fleet.tell(name, signal.SIGHUP)

    def broken(self, name: str) -> Mend:
        """Reload it with a configuration that answers 500."""
        self.answers(name, health=500)
        return lambda: self.answers(name)

    def _file(self, name: str) -> Path:
        return self._cluster.home(name) / "nginx.conf"

    def _configure(self, name: str, health: int = 200, report: int = 200) -> None:
        folder = self._cluster.home(name)
        text = _NGINX.format(folder=folder, port=HTTP_PORT, name=name, health=health, report=report)
        self._file(name).write_text(text, encoding="utf-8")


# --- Redis


def redis_command(folder: str) -> list[str]:
    """The command that starts Redis. It reports its directory, and writes `redis.pid` there."""
    words = f"--bind 0.0.0.0 --protected-mode no --port {REDIS_PORT} --logfile redis.log"
    files = f"--dir {folder} --pidfile {folder}/redis.pid"
    return [binary("redis-server"), *words.split(), *files.split(), "--save", ""]


def ask_redis(cluster: SystemCluster, address: str) -> str:
    """The node whose Redis answers at an address; "" if none does."""
    heard = say(cluster, address, REDIS_PORT, "CONFIG GET dir\r\nQUIT\r\n")
    folder = next((line for line in heard.splitlines() if line.startswith("/")), "")
    return os.path.basename(folder)  # noqa: PTH119 - text of the network, not a file


def redis_fleet(cluster: SystemCluster) -> Fleet:
    """A Redis on each node."""

    def argv(name: str) -> list[str]:
        return redis_command(str(cluster.home(name)))

    return Fleet(cluster, argv, lambda address: ask_redis(cluster, address))


def redis_pid(cluster: SystemCluster, name: str) -> int | None:
    """The pid that a node's Redis has written; None if there is none."""
    try:
        return int((cluster.home(name) / "redis.pid").read_text(encoding="utf-8"))
    except (OSError, ValueError):
        return None


def put_redis_script(cluster: SystemCluster, name: str, path: str) -> None:
    """Write a hook that starts a node's Redis, and ends when it answers."""
    start = shlex.join(redis_command(str(cluster.home(name))))
    ready = f"{binary('redis-cli')} -p {REDIS_PORT} ping"
    waiting = f"until {ready}; do sleep 0.05; done"
    put_script(cluster.home(name) / path, f"{start} --daemonize yes", waiting)


def redis_locked(cluster: SystemCluster, name: str) -> Mend:
    """Redis requires a password that clients do not have."""
    address = cluster.lab.places[name].address

    def tell(text: str) -> None:
        heard = say(cluster, address, REDIS_PORT, f"{text}\r\nQUIT\r\n")
        assert "-" not in heard, heard
        assert heard.startswith("+OK"), heard

    tell("CONFIG SET requirepass secret")
    return lambda: tell('AUTH secret\r\nCONFIG SET requirepass ""')


# --- PostgreSQL


class Postgresql(Databases):
    """An independent server on each node. Its `cluster_name` is the node's directory."""

    def __init__(self, cluster: SystemCluster) -> None:
        super().__init__(cluster, settings="cluster_name = '{home}'\n")
        self.create_independent()

    def checkpointer(self, name: str) -> int | None:
        """The process with that title; None if there is none."""
        for pid in self.instance(name).pids():
            with suppress(OSError):
                if b": checkpointer" in Path(f"/proc/{pid}/cmdline").read_bytes():
                    return pid
        return None

    def postmaster_killed(self, name: str) -> Mend:
        """SIGKILL only the first process. The others notice that and exit."""
        self.fleet.kill(name)
        return lambda: self.fleet.start(name)

    def postmaster_stopped(self, name: str) -> Mend:
        """SIGSTOP the first process: existing sessions go on, new ones get no answer."""
        self.fleet.tell(name, signal.SIGSTOP)
        return lambda: self.fleet.tell(name, signal.SIGCONT)

    def broken(self, name: str) -> Mend:
        """Restart it with a configuration with which it cannot start."""
        file = self.data(name) / "postgresql.conf"
        good = file.read_text(encoding="utf-8")
        file.write_text(good + "shared_preload_libraries = 'no_such'\n", encoding="utf-8")
        self.fleet.stop(name, signal.SIGINT)
        self.fleet.start(name)

        def mend() -> None:
            file.write_text(good, encoding="utf-8")
            self.fleet.start(name)

        return mend

    def shut_out(self, name: str) -> Mend:
        """Reload it with rules that refuse every user. It still accepts connections."""
        file = self.data(name) / "pg_hba.conf"
        good = file.read_text(encoding="utf-8")
        file.write_text("host all all all reject\n", encoding="utf-8")
        self.fleet.tell(name, signal.SIGHUP)

        def mend() -> None:
            file.write_text(good, encoding="utf-8")
            self.fleet.tell(name, signal.SIGHUP)

        return mend
