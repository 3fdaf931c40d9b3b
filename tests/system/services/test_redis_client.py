"""What the client relies on in a real Redis or Valkey, without a cluster."""

import asyncio
import re
import resource
import signal
import socket
import subprocess
import tempfile
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path

import pytest

from harness.deadlines import until
from tests.system.services.test_replicated_servers import (
    WAIT_S,
    free_port,
    running,
    wait_for_socket,
)
from watchdog.plan.services import ServicePlan
from watchdog.resources.services.redis import RedisServer
from watchdog.resources.services.rules.health import Health, health_of
from watchdog.resources.services.stamp_file import extent_of

pytestmark = pytest.mark.redis


@pytest.fixture
def stack():
    with ExitStack() as found:
        yield found


@pytest.fixture
def connect(stack):
    def client(params, kind="ocf"):
        plan = ServicePlan("db", "", kind, "redis", params)
        return stack.enter_context(closing(RedisServer(plan)))

    return client


@pytest.fixture
def start(stack, connect):
    return partial(Redis, stack, connect)


class Redis:
    """A server whose configuration includes a file with `lines`."""

    def __init__(self, stack, connect, *lines, **params):
        home = self.home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        (home / "conf").write_text(f"port 0\ndir {home}\nunixsocket s\nINCLUDE 'more lines'\n")
        (home / "more lines").write_text("\n".join(lines))
        (home / "password").write_text("secret\n")
        params |= {"password_file": str(home / "password")} if params else {}
        params["rundir"] = str(home)
        argv = "redis-server", home / "conf"
        self.process = stack.enter_context(running(*argv, restore_signals=False))  # for SIGXFSZ
        wait_for_socket(home / "s")
        self.new_client = partial(connect, {"config": str(home / "conf"), **params}, "builtin")
        self.client = self.new_client()
        self.application = stack.enter_context(socket.socket(socket.AF_UNIX))
        self.application.settimeout(WAIT_S)
        self.application.connect(str(home / "s"))

    def say(self, command):
        self.application.sendall(f"{command}\r\n".encode())
        return self.application.recv(1000).decode()

    def health(self, client=None):
        try:
            return asyncio.run((client or self.client).health())
        except OSError as error:
            return health_of(error)


@pytest.mark.parametrize(
    "password", ["a#b", '"two words"', r'"\x41\"\\\n\xff\q"', r"'it\'s \n'", 'a"b c"\r', "käse"]
)
def test_a_password_is_read_as_the_server_reads_it(start, password):
    redis = start("requirepass old", f"\tRequirePass  {password}", "# requirepass 'no")
    assert (redis.say("PING")[:7], redis.health()) == ("-NOAUTH", Health.SERVING)


@pytest.mark.parametrize("default", ["off", "on nopass -@all"])
def test_an_acl_user_logs_in(start, default):
    users = f"user default {default}", "user dog on >secret +info"
    assert start(*users, acl_user="dog").health() is Health.SERVING


@pytest.mark.parametrize("line", ["user dog on >other", "rename-command AUTH ''"])
def test_a_refused_login_names_the_parameters_but_not_the_password(start, line):
    with pytest.raises(
        OSError, match=r"^Redis refuses the login of user dog; check .*`password_file`$"
    ):
        asyncio.run(start(line, acl_user="dog").client.sample())


def test_the_ocf_agent_may_have_a_relative_include_and_a_writable_replica(connect, tmp_path):
    """That agent starts the server in `rundir`."""
    (tmp_path / "conf").write_text("include more\nport 0\nunixsocket redis.sock\nrequirepass x\n")
    (tmp_path / "more").write_text("replicaof 127.0.0.1 0\nreplica-read-only no\n")
    with running("redis-server", tmp_path / "conf", cwd=tmp_path):
        wait_for_socket(tmp_path / "redis.sock")
        server = connect({"rundir": str(tmp_path), "config": str(tmp_path / "conf")})
        asyncio.run(server.reject_writes())
        assert asyncio.run(server.sample()) == asyncio.run(server.sample())
        assert not server.origin.is_writable
        assert asyncio.run(server.fields())["slave_read_only"] == "0"


def test_a_full_server_answers_the_kept_connection_even_after_timeouts(start):
    redis = start()
    assert redis.health() is Health.SERVING
    assert redis.say("CONFIG SET maxclients 1") == "+OK\r\n"
    redis.process.send_signal(signal.SIGSTOP)
    for question in (redis.client.health, redis.client.sample):
        with pytest.raises(TimeoutError):
            asyncio.run(asyncio.wait_for(question(), 0.05))
    redis.process.send_signal(signal.SIGCONT)
    assert asyncio.run(redis.client.settings())["appendfsync"] == "everysec"
    assert redis.health() is redis.health(redis.new_client()) is Health.TOO_MANY_CLIENTS
    redis.say("CONFIG SET maxclients 3")
    assert (redis.health(), redis.health()) == (Health.TOO_MANY_CLIENTS, Health.SERVING)


def test_a_killed_connection_is_replaced_and_a_killed_server_does_not_listen(start):
    redis = start()
    redis.health()
    assert redis.say("CLIENT KILL TYPE normal") != ":0\r\n"
    assert redis.health() is Health.SERVING
    redis.process.kill()
    redis.process.wait()
    assert redis.health() is Health.NOT_LISTENING


def test_a_server_in_a_script_is_busy(start):
    redis = start("lua-time-limit 1")
    redis.application.sendall(b"EVAL 'while true do end' 0\r\n")
    until("BUSY", lambda: redis.health() is Health.BUSY, WAIT_S)


@pytest.mark.parametrize(
    ("lines", "reply", "health"),
    [
        (["maxmemory 1"], "-OOM", Health.OUT_OF_MEMORY),
        (["maxmemory 1", "maxmemory-policy volatile-lru"], "-OOM", Health.OUT_OF_MEMORY),
        (["maxmemory 1gb"], "+OK", Health.SERVING),
        (["min-replicas-to-write 1"], "-NOREPLICAS", Health.AWAITS_REPLICA),
        (["min-replicas-to-write 1", "replicaof 127.0.0.1 0"], "-", Health.SERVING),
    ],
)
def test_a_limit_that_a_replica_would_share_is_no_local_cause(start, lines, reply, health):
    redis = start(*lines)
    assert redis.say("SET key 1").startswith(reply)
    assert redis.health() is health


@pytest.mark.parametrize(
    ("line", "is_refused"),
    [
        ("save 900 1", True),
        ("save 900 1\nrename-command CONFIG ''", True),
        ("stop-writes-on-bgsave-error no", False),
        ("save ''", False),
    ],
)
def test_a_failed_snapshot_counts_only_if_it_stops_the_writes(start, line, is_refused):
    redis = start(line)
    redis.say("PING")
    (redis.home / "dump.rdb").mkdir()
    redis.say("BGSAVE")
    until("the failure", lambda: "err" in asyncio.run(redis.client.fields()).values(), WAIT_S)
    assert redis.say("SET key 1").startswith("-MISCONF") == is_refused
    assert redis.health() is (Health.CANNOT_PERSIST if is_refused else Health.SERVING)


def test_a_server_whose_log_cannot_grow_cannot_persist(start):
    redis = start("appendonly yes")
    redis.say("PING")
    resource.prlimit(redis.process.pid, resource.RLIMIT_FSIZE, (0, 0))
    until("MISCONF", lambda: redis.say("SET key 1").startswith("-MISCONF"), WAIT_S)
    assert redis.health() is Health.CANNOT_PERSIST


@pytest.mark.parametrize(
    "options", ["", "--rename-command CONFIG hidden", "--user default on nopass +@all -config"]
)
def test_the_directory_of_redis_is_found_even_without_config(connect, tmp_path, options):
    words = f"--port 0 --unixsocket {tmp_path}/redis.sock --dir {tmp_path} {options}"
    with running("redis-server", *words.split()):
        wait_for_socket(tmp_path / "redis.sock")
        server = connect({"rundir": str(tmp_path)})
        assert asyncio.run(server.stamp_path()).parent.samefile(tmp_path)
        assert asyncio.run(server.settings())["appendonly"] == ("" if options else "no")


@pytest.mark.parametrize(
    ("appendonly", "command"), [("yes", "INCR key"), ("yes", "BGREWRITEAOF"), ("no", "SAVE")]
)
def test_older_files_of_redis_have_an_earlier_extent(connect, tmp_path, appendonly, command):
    path = tmp_path / "redis.sock"
    words = f"--port 0 --unixsocket {path} --dir {tmp_path} --appendonly {appendonly}"

    def extent_after(command):
        subprocess.check_output(("redis-cli", "-s", path, *command.split()))
        until("the rewrite", lambda: not asyncio.run(server.sample()).is_rewriting, WAIT_S)
        return extent_of(tmp_path / asyncio.run(server.index_name()))

    with running("redis-server", *words.split(), "--appendfilename", "two words"):
        wait_for_socket(path)
        server = connect({"rundir": str(tmp_path)})
        if appendonly == "yes" and (tmp_path / "two words").exists():
            assert not any(extent_after(command))  # before version 7
            return
        extent_after("INCR key")
        old = extent_after("SAVE")
        assert not extent_after("PING").is_before(old)
        until("later files", lambda: old.is_before(extent_after(command)), WAIT_S)


def test_redis_loads_a_log_that_ended_in_zeros_within_a_command(connect, tmp_path):
    config, path = tmp_path / "conf", tmp_path / "redis.sock"
    config.write_text(f"port 0\ndir {tmp_path}\nunixsocket {path}\nappendonly yes\n")
    params = {"config": str(config), "user": config.owner()}
    server = connect(params)
    increment = partial(subprocess.run, ("redis-cli", "-s", path, "INCR", "k"), capture_output=True)
    for expected in (b"1", b"2"):
        with running("redis-server", config):
            assert (
                until("a write", lambda: re.match(rb"\d+", increment().stdout), WAIT_S)[0]
                == expected
            )
        with next(tmp_path.rglob("*.aof")).open("ab") as log:
            log.write(b"*2\r\n$4\r\nIN" + bytes(100))
        assert asyncio.run(server.trim_log()) == 100


@pytest.mark.parametrize(
    ("steps", "reply"),
    [
        ((), b"+OK"),
        (("unblock_writes",), b"+OK"),
        (("reject_writes", "unblock_writes"), b"-READONLY"),
    ],
)
def test_redis_with_a_password_holds_a_write_until_the_handover_ends(connect, steps, reply):
    async def story(home):
        params = {"rundir": str(home), "config": str(home / "conf")}
        server = connect(params)
        reader, writer = await asyncio.open_unix_connection(home / "redis.sock")
        await server.block_writes()
        writer.write(b"AUTH secret\r\nSET key 1\r\n")
        await reader.readline()
        before = await server.sample()
        for step in steps:
            await getattr(server, step)()
        assert (await reader.readline()).startswith(reply)
        assert reply == b"+OK" or (await server.sample()).received == before.received
        writer.close()

    with tempfile.TemporaryDirectory() as name:
        home = Path(name)
        (home / "conf").write_text(
            f"port 0\ndir {home}\nunixsocket redis.sock\nrequirepass secret\n"
        )
        with running("redis-server", home / "conf"):
            wait_for_socket(home / "redis.sock")
            asyncio.run(asyncio.wait_for(story(home), WAIT_S))


def test_the_errors_of_a_client_do_not_make_redis_look_empty(connect, tmp_path):
    """INFO has a line for each error code, and lists the keys after them."""
    path, codes = tmp_path / "redis.sock", (f"E{number:029}" for number in range(5000))
    commands = "".join(f"EVAL 'return redis.error_reply(ARGV[1])' 0 '{x} y'\n" for x in codes)
    with running("redis-server", "--port", "0", "--unixsocket", path, "--dir", tmp_path):
        wait_for_socket(path)
        server = connect({"rundir": str(tmp_path)})
        assert asyncio.run(server.sample()).is_empty
        client = "redis-cli", "-s", path
        subprocess.check_output(client, input=f"SET key 1\n{commands}", text=True)
        assert not asyncio.run(server.sample()).is_empty


def test_a_paused_redis_replica_has_a_backlog(connect):
    def cli(home, *words):
        return subprocess.check_output(("redis-cli", "-s", f"{home}/redis.sock", *words), text=True)

    with ExitStack() as stack:
        primary, replica = (stack.enter_context(tempfile.TemporaryDirectory()) for _ in range(2))
        port = free_port()
        for home, more in ((primary, port), (replica, f"0 --replicaof 127.0.0.1 {port}")):
            own = f"--dir {home} --unixsocket redis.sock --bind 127.0.0.1 --port {more}"
            stack.enter_context(running("redis-server", *own.split(), "--repl-diskless-sync", "no"))
            wait_for_socket(Path(home, "redis.sock"))
        server = connect({"rundir": replica})
        until("the link", lambda: asyncio.run(server.sample()).is_receiving, WAIT_S)
        cli(replica, "CLIENT", "PAUSE", "600000", "WRITE")
        cli(primary, "SET", "key", "1")
        until("the backlog", lambda: asyncio.run(server.sample()).backlog, WAIT_S)
        asyncio.run(server.resume_replication())
        until("its end", lambda: not asyncio.run(server.sample()).backlog, WAIT_S)
        assert cli(replica, "GET", "key") == "1\n"


@pytest.mark.parametrize(
    ("options", "is_denied"),
    [("", True), ("--protected-mode no", False), ("--requirepass x", False)],
)
def test_redis_in_protected_mode_is_found_by_a_connection(
    connect, tmp_path, monkeypatch, options, is_denied
) -> None:
    """Only 7.0 denies 127.0.0.2: later versions count it as local, and 6.2 trusts any `bind`."""
    port, path = free_port(), tmp_path / "redis.sock"
    params = {"rundir": str(tmp_path), "port": str(port), "config": str(tmp_path / "conf")}
    (tmp_path / "conf").write_text(options.removeprefix("--"))
    words = f"--port {port} --bind 127.0.0.1 --unixsocket {path} --dir {tmp_path} {options}"
    is_denied &= b" v=7.0." in subprocess.check_output(("redis-server", "-v"))
    remote = partial(asyncio.open_connection, local_addr=("127.0.0.2", 0))
    monkeypatch.setattr(asyncio, "open_connection", remote)
    with running("redis-server", *words.split()):
        wait_for_socket(path)
        assert asyncio.run(connect(params).denies_clients_at("127.0.0.1")) == is_denied
