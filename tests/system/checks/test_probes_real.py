"""Probes with real programs: nginx, Redis and PostgreSQL, working, stopped and badly configured.

A missing program is a failure, because a test with simulated ones alone proves too little.
"""

import asyncio
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

import pytest

from harness.deadlines import expect_no_timeout
from harness.postgresql import Instance, postgresql
from harness.processes import binary
from lifecheck.probes import Probe, ProbeOutcome
from tests.integration.probing import look, probe

Make = Callable[[], Probe]
PATIENCE_S: Final = 30.0


def _free_port() -> int:
    with socket.socket() as line:
        line.bind(("127.0.0.1", 0))
        return int(line.getsockname()[1])


@contextmanager
def _started(*argv: str, user: str = "root") -> Iterator[subprocess.Popen[bytes]]:
    """A program in a session of its own. At the end it is killed with all its processes."""
    program = subprocess.Popen(  # every user must be able to enter its directory
        argv, start_new_session=True, stdin=subprocess.DEVNULL, cwd="/", user=user, group=user
    )
    try:
        yield program
    finally:
        _tell_all(program, signal.SIGCONT)
        program.terminate()
        with suppress(subprocess.TimeoutExpired):
            program.wait(10)
        with suppress(ProcessLookupError):
            os.killpg(program.pid, signal.SIGKILL)
        program.wait()


def _tell_all(program: subprocess.Popen[bytes], number: signal.Signals) -> None:
    with suppress(ProcessLookupError):
        os.killpg(program.pid, number)


def _once(make: Make, timeout_s: float = 2.0) -> ProbeOutcome:
    """Run the probe as lifecheck does: cancelled at its timeout, which counts as a failure."""
    subject = make()

    async def scenario() -> ProbeOutcome:
        try:
            async with asyncio.timeout(timeout_s):
                return await look(subject)
        except TimeoutError:
            return ProbeOutcome(False, f"timed out: {subject.doing}")

    try:
        return asyncio.run(scenario())
    finally:
        subject.close()


def _becomes(make: Make, ok: bool) -> str:
    """Wait until the probe has this result. Returns the detail."""
    end = time.monotonic() + PATIENCE_S
    outcome = _once(make)
    while outcome.ok is not ok:
        expect_no_timeout(time.monotonic() < end, outcome)
        time.sleep(0.05)
        outcome = _once(make)
    return outcome.detail


NGINX: Final = """
daemon off;
worker_processes 1;
pid {folder}/nginx.pid;
error_log {folder}/error.log;
events {{}}
http {{
    access_log off;
    client_body_temp_path {folder}/body;
    proxy_temp_path {folder}/proxy;
    fastcgi_temp_path {folder}/fastcgi;
    uwsgi_temp_path {folder}/uwsgi;
    scgi_temp_path {folder}/scgi;
    server {{
        listen 127.0.0.1:{port};
        location = /health {{ {answer} }}
        location / {{ return 404; }}
        location = /moved {{ return 302 /health; }}
    }}
}}
"""


def test_http_notices_every_state_of_a_real_nginx(tmp_path: Path) -> None:
    """Working, redirecting, badly configured, stopped by a signal, and gone."""
    port, file = _free_port(), tmp_path / "nginx.conf"

    def configure(answer: str) -> None:
        file.write_text(NGINX.format(folder=tmp_path, port=port, answer=answer))

    def subject(path: str) -> Make:
        url = f"http://127.0.0.1:{port}{path}"
        return partial(probe, "http", url=url, status=[200], body="^ready$")

    configure("return 200 'ready\\n';")
    with _started(binary("nginx"), "-p", str(tmp_path), "-c", str(file)) as nginx:
        assert "found '^ready$' in 6 bytes of body" in _becomes(subject("/health"), True)
        moved = _once(subject("/moved"))
        assert moved.detail.endswith("/moved answered 302: redirects are not followed")
        assert _once(subject("/else")).detail.endswith("/else answered 404")
        configure("return 500;")
        nginx.send_signal(signal.SIGHUP)
        assert _becomes(subject("/health"), False).endswith("/health answered 500")
        configure("return 200 'ready\\n';")
        nginx.send_signal(signal.SIGHUP)
        _becomes(subject("/health"), True)
        _tell_all(nginx, signal.SIGSTOP)
        stopped = _once(subject("/health"))
        assert stopped.detail.startswith("timed out: waiting for an answer of"), stopped
        _tell_all(nginx, signal.SIGCONT)
        _becomes(subject("/health"), True)
    assert _becomes(subject("/health"), False) == f"connection refused by 127.0.0.1:{port}"


def _redis(folder: Path, port: int, *more: str) -> tuple[str, ...]:
    words = ("--bind", "127.0.0.1", "--port", str(port), "--dir", str(folder), "--save", "")
    return (binary("redis-server"), *words, "--daemonize", "no", "--logfile", "log", *more)


def test_tcp_sees_whether_a_real_redis_answers(tmp_path: Path) -> None:
    """The kernel still accepts for a stopped one. Only an answer proves that it works."""
    port = _free_port()
    options: dict[str, Any] = {"host": "127.0.0.1", "port": port}
    connects = partial(probe, "tcp", **options)
    answers = partial(probe, "tcp", **options, send="PING\r\n", expect=r"^\+PONG")
    with _started(*_redis(tmp_path, port)) as redis:
        assert _becomes(answers, True) == f"127.0.0.1:{port} said '+PONG'"
        redis.send_signal(signal.SIGSTOP)
        for _ in range(3):
            assert _once(connects).ok, "the kernel accepts for it"
            expected = f"timed out: 127.0.0.1:{port} said nothing, not '^\\\\+PONG'"
            assert _once(answers, 0.5) == (False, expected)
        redis.send_signal(signal.SIGCONT)
        _becomes(answers, True)
    assert _becomes(answers, False) == f"connection refused by 127.0.0.1:{port}"
    with _started(*_redis(tmp_path, port, "--requirepass", "secret")):
        _becomes(connects, True)
        assert "said '-NOAUTH Authentication required.'" in _becomes(answers, False)


@pytest.fixture
def data() -> Iterator[Path]:
    """A new database cluster in a directory that the user postgres can read."""
    folder = Path(tempfile.mkdtemp(prefix="quorumdog-postgresql-"))
    try:
        shutil.chown(folder, "postgres", "postgres")
        Instance(folder / "data").initdb()
        yield folder / "data"
    finally:
        shutil.rmtree(folder)


@pytest.mark.postgresql
def test_command_sees_whether_a_real_postgresql_is_ready(data: Path) -> None:
    """With its own pg_isready: working, stopped by a signal, gone, and badly configured."""
    port = _free_port()
    argv = [postgresql("pg_isready"), "-h", "127.0.0.1", "-p", str(port), "-t", "30"]
    ready = partial(probe, "command", argv=argv, style="exit", output="accepting connections")
    settings = ("-p", str(port), "-k", str(data), "-c", "listen_addresses=127.0.0.1")
    command = (postgresql("postgres"), "-D", str(data), *settings)
    with _started(*command, user="postgres") as postmaster:
        said = _becomes(ready, True)
        assert said == f"exit code 0: 127.0.0.1:{port} - accepting connections"
        postmaster.send_signal(signal.SIGSTOP)
        assert _once(ready, 0.5) == (False, f"timed out: running {argv[0]}")
        postmaster.send_signal(signal.SIGCONT)
        _becomes(ready, True)
    assert _becomes(ready, False) == f"exit code 2: 127.0.0.1:{port} - no response"
    with (data / "postgresql.conf").open("a") as file:
        file.write("\nshared_preload_libraries = 'no_such_library'\n")
    with _started(*command, user="postgres") as broken:
        assert broken.wait(PATIENCE_S) != 0
        assert _once(ready) == (False, f"exit code 2: 127.0.0.1:{port} - no response")


PING: Final = """
import asyncio, sys
from watchdog.plan.model import ProbePlan
from lifecheck.probes import PingSockets, make

async def story(*addresses):
    plan = ProbePlan("ping", 1, 1, 1, 1, 0, 0, {"addresses": list(addresses)})
    subject = make(plan, PingSockets(None, None))
    try:
        async with asyncio.timeout(2):
            print(*await subject.run())
    except TimeoutError:
        print("timed out:", subject.doing)
    subject.close()

for address in sys.argv[1:]:
    asyncio.run(story(address))
"""


def _ping(groups: str, *addresses: str) -> list[str]:
    """Ping without privileges, in a namespace whose kernel permits these groups."""
    line = (
        'ip link set lo up && echo "$1" > /proc/sys/net/ipv4/ping_group_range && shift && '
        'exec setpriv --reuid=65534 --regid=65534 --clear-groups -- "$@"'
    )
    words = ["unshare", "--net", "sh", "-c", line, "sh", groups]
    ran = subprocess.run(
        [*words, sys.executable, "-c", PING, *addresses],
        check=True,
        capture_output=True,
        text=True,
        timeout=PATIENCE_S,
    )
    return ran.stdout.splitlines()


def test_ping_needs_no_privilege_where_the_kernel_allows_it() -> None:
    """Datagram sockets for IPv4 and IPv6. This namespace has no other route."""
    four, six, nowhere = _ping("0 2147483647", "127.0.0.1", "::1", "203.0.113.1")
    assert four.startswith("True 127.0.0.1 answered in ")
    assert six.startswith("True ::1 answered in ")
    assert nowhere == "False no route to 203.0.113.1"


def test_ping_reports_the_missing_privilege() -> None:
    """Otherwise the node could seem to have a dead gateway."""
    for said in _ping("1 0", "127.0.0.1", "::1"):
        assert said.startswith("False no socket for ICMP version ")
        assert said.endswith("our group is not in net.ipv4.ping_group_range")
