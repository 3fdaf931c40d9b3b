"""`quorumdog postgresql clone` on real servers, without a daemon."""

import os
import signal
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from harness import fork_server
from harness.disks import mounted
from harness.postgresql import Instance, make_directory, search_path
from tests.system.postgresql.servers import PATIENCE_S, Servers, wait
from tests.system.postgresql.test_admin import ROWS, diverged
from tests.system.postgresql.test_rejoin import CRASH, put
from watchdog.cli.demo.lab import LabError
from watchdog.resources.postgresql import files
from watchdog.resources.postgresql.admin.clone import NEW, OLD, STAGE
from watchdog.resources.postgresql.remote_login import REWIND_FUNCTIONS
from watchdog.resources.postgresql.rules.cloning import CREATE_EXPORT, EXPORT_GRANTS
from watchdog.resources.postgresql.volumes import tablespace_links

CONFIGURATION = """
[cluster]
name = "clone"
authkey_file = "{folder}/authkey"
data_dir = "{folder}/state-{name}"
run_dir = "{folder}/run-{name}"
[nodes]
a = {{ address = "127.0.0.2" }}
b = {{ address = "127.0.0.3" }}
c = {{ address = "127.0.0.4", role = "witness" }}
[postgresql]
data = "{folder}/{name}/pg"
"""
TABLE = "create table rows (n int); insert into rows values (1)"
STREAMING = "select application_name from pg_stat_replication where state = 'streaming'"
SLOW = "--yes", "--max-rate=32k"


def configured_arguments(servers, *words, name="b", login="", command="clone"):
    """Write the configuration of a node, and return the arguments for `quorumdog`."""
    folder = servers.folder
    (folder / "authkey").touch(0o600)
    (folder / "authkey").write_text(bytes(range(32)).hex())
    config = folder / f"{name}.conf"
    config.write_text(CONFIGURATION.format(folder=folder, name=name))
    argv = ["postgresql", command, f"--config={config}"]
    argv += [f"--node={name}", f"--login=port={servers.port} {login}", *words]
    if not (servers.data(name) / "postgresql.conf").exists():  # both servers share this machine
        argv += ["-c", f"unix_socket_directories={folder / name}"]
    return argv


@contextmanager
def cloning(servers, *words, prelude="", password="", **options):
    code = f"{prelude}\nimport runpy; runpy.run_module('watchdog', run_name='__main__')"
    argv = [sys.executable, "-I", "-c", code, *configured_arguments(servers, *words, **options)]
    streams = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    environment = {"PATH": search_path(), "PGPASSWORD": password}
    with subprocess.Popen(argv, env=environment, text=True, **streams) as process:
        try:
            yield process
        finally:
            process.terminate()


def clone(servers, *words, code=0, answer="", prelude="", password="", **options):
    if answer or prelude or password or "PGPASSWORD" in os.environ:
        with cloning(servers, *words, prelude=prelude, password=password, **options) as process:
            output, _ = process.communicate(answer, 2 * PATIENCE_S)
    else:
        # The fork server is outside of this file's network namespace.
        argv = ["nsenter", f"--net=/proc/{os.getpid()}/ns/net", "--", sys.executable, "-I"]
        argv += ["-m", "watchdog", *configured_arguments(servers, *words, **options)]
        process = fork_server.run(argv, timeout=2 * PATIENCE_S, path=search_path())
        output = process.stdout + process.stderr
    print(output)
    assert process.returncode == code, output
    return output


def refusal(servers, *words, name="b", **options):
    """Return the error of a clone that must leave the data directory as it is."""

    def entries():
        return {entry: entry.lstat().st_ino for entry in servers.data(name).glob("*")}

    before = entries()
    output = clone(servers, *words, code=1, name=name, **options)
    assert entries() == before
    assert "nothing was changed" in output
    return output


def default_cluster(servers):
    Instance(servers.data("b")).create("--no-locale")
    servers.configure("b")
    servers.start("b")


def replication_role(servers):
    """A role with a password, and with the privileges that `prepare` grants."""
    grants = (
        *EXPORT_GRANTS,
        f"execute on function {', '.join(REWIND_FUNCTIONS)}",
    )
    statements = ["create role repl login replication password 'se:cret'"]
    statements += [*CREATE_EXPORT, *(f"grant {one} to repl" for one in grants)]
    servers.ask("a", ";".join(statements))
    hba = servers.data("a") / "pg_hba.conf"
    hba.write_text(f"host all,replication repl 127.0.0.0/8 md5\n{hba.read_text()}")
    servers.ask("a", "select pg_reload_conf()")
    return {"login": "user=repl", "password": "se:cret"}


@pytest.fixture
def servers():
    """In memory, because a disk needs several seconds to flush and to delete each copy."""
    with TemporaryDirectory(prefix="quorumdog-test-") as folder, mounted(Path(folder), "1g"):
        made = Servers(Path(folder), "max_wal_size = 32MB")
        yield made
        made.end()


@pytest.mark.postgresql_short
def test_a_default_cluster_becomes_a_standby_with_tablespaces_that_a_rejoin_copies_too(servers):
    role, data = replication_role(servers), servers.data("b")
    theirs, ours = (servers.folder / name / "space" for name in "ab")
    make_directory(theirs)
    servers.ask("a", f"create tablespace space location '{theirs}'")
    servers.ask("a", f"set default_tablespace = space; {TABLE}")
    put(servers.data("a") / "conf.d/more.conf", "work_mem = 7MB\nprimary_slot_name = 'of_a'")
    Instance(servers.data("a")).configure("include_dir 'conf.d'\n")
    default_cluster(servers)
    assert "does not belong to the server" in refusal(servers, "--yes", **role)
    mapping = f"--tablespace-mapping={theirs}={ours}"
    assert "without tables" in refusal(servers, mapping, answer="n\n", **role)

    assert "streams from a" in clone(servers, mapping, answer="y\n", **role)
    servers.wait("a", STREAMING, "b")
    assert servers.ask("b", ROWS) == "1"
    expected = {"work_mem": "7MB", "listen_addresses": "127.0.0.3", "primary_slot_name": ""}
    assert {name: servers.ask("b", f"show {name}") for name in expected} == expected
    assert "cret" not in servers.ask("b", "show primary_conninfo")
    servers.wait("a", "select count(*) from pg_replication_slots", "0")

    servers.ask("b", "select pg_promote()")
    servers.ask("b", "insert into rows values (2)")
    servers.ask("a", "insert into rows values (3)")
    in_the_swap = CRASH.format("durable.rename", "'old/PG_' in str(args[1])")
    assert servers.work("rejoin", "b", "a", prelude=in_the_swap) == "killed"
    assert servers.work("start", "b", "a") == ""
    servers.wait("b", ROWS, "1 3")
    assert list(tablespace_links(data).values()) == [ours]
    assert not list(servers.folder.rglob(STAGE))
    assert "primary_slot_name" not in (data / "postgresql.auto.conf").read_text()


def test_a_tablespace_that_the_old_standby_shares_with_the_primary_is_left_alone(servers):
    servers.ask("a", "create role plain login replication")
    servers.copy()
    theirs, ours = (servers.folder / name / "space" for name in "ab")
    make_directory(theirs)
    servers.ask("a", f"create tablespace space location '{theirs}'")
    wait("the standby's link", lambda: tablespace_links(servers.data("b")))
    servers.stop("b")
    servers.ask("a", f"set default_tablespace = space; {TABLE}")
    before = {path: path.stat().st_ino for path in theirs.rglob("*")}
    assert "same storage" in clone(servers, "--yes", login="user=plain", code=1)
    clone(servers, "--yes", f"--tablespace-mapping={theirs}={ours}")
    assert {path: path.stat().st_ino for path in theirs.rglob("*")} == before
    assert servers.ask("a", ROWS) == servers.ask("b", ROWS) == "1"


def test_a_rejoin_keeps_the_data_that_a_clone_has_replaced_with_an_unusable_copy(servers):
    default_cluster(servers)
    servers.stop("b")
    data = servers.data("b")
    control = (data / "global/pg_control").read_bytes()
    clone(servers, "--yes", prelude=CRASH.format("clone.install", "True"), code=-9)
    unusable = (
        "from watchdog.resources.postgresql.admin import local_wal\n"
        "local_wal.divergence = lambda *_: local_wal.RebuildCause('its WAL is gone', None)\n"
    )
    crash = CRASH.format("clone.install", "True")
    assert servers.work("rejoin", "b", "a", prelude=unusable + crash) == "killed"
    assert (data / OLD / "global/pg_control").read_bytes() == control


def test_bad_input_is_explained_before_anything_is_changed(servers):
    role, data = replication_role(servers), servers.data("b")
    assert "rejects the login" in refusal(servers, login="user=repl", password="wrong")
    assert '"lc_time": "xx_XX"' in refusal(servers, "-c", "lc_time=xx_XX", **role)
    assert not data.exists()
    with mounted(data, "60m"):
        assert "no space for a copy" in refusal(servers, **role)
    put(data / "PG_VERSION", "14\n")
    assert "same major version" in refusal(servers, "--yes", "--accept-loss")
    default_cluster(servers)
    servers.ask("b", TABLE)
    assert "a primary runs in" in refusal(servers, "--yes", "--accept-loss")
    servers.stop("b")
    assert "another database cluster" in refusal(servers, "--yes")
    servers.stop("a")
    assert f"refuses connections on port {servers.port}" in refusal(servers, "--yes")


def test_commits_that_the_primary_lacks_are_given_up_only_explicitly(servers):
    diverged(servers)
    assert "never received" in refusal(servers, "--yes", name="a")
    servers.stop("b")
    servers.start("a")
    assert "holds the last primary" in refusal(servers, "--yes")
    servers.stop("a", "immediate")
    servers.start("b")
    clone(servers, "--yes", "--accept-loss", name="a")
    assert servers.ask("a", ROWS) == "1 3"
    assert files.saved_diverged_wal(servers.data("a"))


def test_an_empty_mount_point_is_cloned_after_an_interrupt_and_by_one_command_at_a_time(servers):
    servers.ask("a", TABLE)
    data = servers.data("b")
    with mounted(data, "300m"):
        prelude = "import signal; signal.signal(2, signal.default_int_handler)"
        prelude += "\nfrom watchdog.resources.postgresql.admin import clone; clone.RENEW_S = 1"
        with cloning(servers, *SLOW, prelude=prelude) as first:
            wait("the copy", (data / NEW / "backup_label").exists)
            slot = "select slot_name from pg_replication_slots where slot_name ~ 'clone'"
            before = servers.ask("a", slot)
            assert "another clone" in refusal(servers)
            servers.ask("a", "select pg_logical_emit_message(true, '', repeat('x', 20000))")
            wait("a newer slot", lambda: servers.ask("a", slot) not in ("", before))
            first.send_signal(signal.SIGINT)
            assert "/s, " in first.communicate(timeout=PATIENCE_S)[0]
            assert first.returncode == 130
        assert not list(data.rglob(STAGE))
        clone(servers)
        assert servers.ask("b", ROWS) == "1"
        assert "nothing to change" in clone(servers, "--if-needed")
        servers.stop("b", "immediate")


def test_the_old_data_outlasts_kills_and_a_copy_that_does_not_start(servers):
    servers.ask("a", TABLE)
    default_cluster(servers)
    servers.stop("b")
    data = servers.data("b")
    (data / "pg_wal").symlink_to((data / "pg_wal").rename(servers.folder / "b/wal"))
    control = (data / "global/pg_control").read_bytes()
    with cloning(servers, *SLOW) as first:
        wait("the copy", (data / NEW / "backup_label").exists)
        first.kill()
    in_the_swap = CRASH.format("durable.rename", "str(args[0]).endswith('new/base')")
    clone(servers, "--yes", prelude=in_the_swap, code=-9)
    with pytest.raises(LabError):
        servers.start("b")
    sockets = servers.folder / "sockets"
    make_directory(sockets)
    obstacle = sockets / f".s.PGSQL.{servers.port}.lock"
    obstacle.mkdir()
    unstartable = f"unix_socket_directories={servers.folder}/b,{sockets}"
    output = clone(servers, "--yes", "-c", unstartable, code=1)
    assert "the old data is in" in output
    assert f"WAL:            {servers.folder}/b/wal" in output
    assert (data / OLD / "global/pg_control").read_bytes() == control
    obstacle.rmdir()
    assert "an earlier clone" in clone(servers)
    assert servers.ask("b", ROWS) == "1"
    assert (data / "pg_wal").is_symlink()
    assert not list(servers.folder.rglob(STAGE))


def test_the_directories_that_the_server_needs_are_created_or_requested_before_the_copy(servers):
    servers.ask("a", "alter system set logging_collector = on")
    servers.ask("a", f"alter system set log_directory = '{servers.folder}/roots/log'")
    (servers.folder / "roots").mkdir()
    assert f"{servers.folder}/roots/log`, or add -c log_directory" in refusal(servers)
    clone(servers, "-c", "log_directory=log/server")
    assert list(servers.data("b").glob("log/server/*.log"))


@pytest.mark.postgresql_short
def test_the_timeouts_of_the_primary_do_not_end_the_session_that_retains_wal(servers):
    role = replication_role(servers)
    known = "select name from pg_settings where name ~ '(session|statement|transaction)_timeout'"
    for name in servers.ask("a", known).split():
        servers.ask("a", f"alter system set {name} = '2s'")
    servers.ask("a", "select pg_reload_conf()")
    with cloning(servers, *SLOW, **role):
        holder = "pg_replication_slots join pg_stat_activity on pid = active_pid"
        is_old = "slot_name ~ 'clone' and now() - backend_start > '3s'"
        servers.wait("a", f"select count(*) from {holder} where {is_old}", "1")


def test_a_copied_file_is_as_private_and_as_executable_as_the_original(servers):
    make_directory(servers.data("b"), 0o750)
    modes = {"server.keytab": 0o600, "archive.sh": 0o700}
    for name, mode in modes.items():
        put(servers.data("a") / name, "secret")
        (servers.data("a") / name).chmod(mode)
    clone(servers)
    assert {name: (servers.data("b") / name).stat().st_mode & 0o777 for name in modes} == modes


def test_a_file_that_the_primary_cannot_read_is_reported_with_its_node(servers):
    (servers.data("a") / "postgresql.conf.bak").touch(0o600)
    output = clone(servers, code=1)
    assert "./postgresql.conf.bak" in output
    assert "in the data directory on a" in output


def recycle_wal(servers):
    servers.wait("a", "select count(*) from pg_replication_slots where slot_name ~ 'clone'", "1")
    for _ in range(3):
        servers.ask("a", "update rows set n = n + 1; select pg_switch_wal(); checkpoint")


@contextmanager
def stopped_after_the_copy(servers, prelude="", after="clone.BaseBackup.add_wal"):
    pause = CRASH.format(after, "next(first, 0)").replace(", 9)", ", 19)")
    pause = f"first = iter([1])\n{pause}".replace("right", "unpaused")
    with cloning(servers, "--yes", "--accept-loss", prelude=pause + prelude) as process:
        os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
        try:
            yield process
        finally:
            process.send_signal(signal.SIGCONT)
        process.output, _ = process.communicate(timeout=PATIENCE_S)


def test_the_copy_has_every_commit_that_the_old_standby_has_confirmed(servers):
    """The primary recycles WAL meanwhile, and dies before the new standby connects."""
    servers.ask("a", TABLE)
    servers.copy()
    with stopped_after_the_copy(servers, CRASH.format("clone.install", "True")) as process:
        recycle_wal(servers)
    assert process.returncode == -9, process.output
    servers.wait("a", "select count(*) from pg_replication_slots", "0")
    servers.stop("a", "immediate")
    assert servers.work("start", "b") == ""
    servers.wait("b", ROWS, "4")


def test_a_checkpoint_right_after_the_base_backup_removes_no_wal_that_the_copy_needs(servers):
    servers.ask("a", TABLE)
    with stopped_after_the_copy(servers, after="source.SourceServer.transfer") as process:
        recycle_wal(servers)
    assert process.returncode == 0, process.output
    servers.wait("b", ROWS, "4")


def test_a_standby_that_is_promoted_during_the_copy_is_left_running(servers):
    servers.copy()
    with stopped_after_the_copy(servers) as process:
        servers.ask("b", "select pg_promote()")
        servers.ask("b", TABLE)
    assert "a primary runs in" in process.output
    assert servers.ask("b", ROWS) == "1"
    assert not (servers.data("b") / STAGE).exists()


@pytest.mark.postgresql_short
def test_a_copy_outlasts_a_long_checkpoint_and_is_no_synchronous_standby(servers):
    servers.ask("a", "alter system set synchronous_standby_names = '*'")
    servers.ask("a", "select pg_reload_conf()")
    activity = "select {} from pg_stat_activity where {}".format
    checkpointer = int(servers.ask("a", activity("pid", "backend_type = 'checkpointer'")))
    short = "from watchdog.resources.postgresql.admin import clone, commands"
    short += "; commands.STALL_S = 3; clone.RENEW_S = 1"
    slots = "select slot_name from pg_replication_slots"
    os.kill(checkpointer, signal.SIGSTOP)
    with cloning(servers, "--yes", "--max-rate=256k", prelude=short) as process:
        try:
            is_waiting = "wait_event = 'CheckpointStart' and now() - backend_start > '5s'"
            servers.wait("a", activity("count(*)", is_waiting), "1")
            retaining = servers.ask("a", slots)
        finally:
            os.kill(checkpointer, signal.SIGCONT)
        replied = "select sync_state, flush_lsn from pg_stat_replication where write_lsn > '0/0'"
        servers.wait("a", replied, "async|")
        servers.wait("a", "select backup_streamed > 1e6 from pg_stat_progress_basebackup", "t")
        assert servers.ask("a", slots) == retaining != ""
        sender = int(servers.ask("a", "select pid from pg_stat_progress_basebackup"))
        os.kill(sender, signal.SIGSTOP)
        try:
            assert "stalled for 3 s" in process.communicate(timeout=PATIENCE_S)[0]
        finally:
            os.kill(sender, signal.SIGCONT)


def test_a_copy_confirms_no_commit_if_any_standby_becomes_synchronous_meanwhile(servers):
    slots = "select string_agg(slot_name, ' ') from pg_replication_slots"
    short = "from watchdog.resources.postgresql.admin import clone; clone.RENEW_S = 0.5"
    with cloning(servers, "--yes", "--max-rate=256k", prelude=short):
        servers.wait("a", STREAMING, "quorumdog")
        first = servers.ask("a", slots)
        servers.ask("a", "alter system set synchronous_standby_names = '*'")
        servers.ask("a", "select pg_reload_conf(), pg_switch_wal()")
        replied = "select sync_state, flush_lsn from pg_stat_replication where write_lsn > '0/0'"
        wait("a reply", lambda: servers.ask("a", replied))
        assert servers.ask("a", replied) == "async|"
        servers.ask("a", "checkpoint; set synchronous_commit = local; " + TABLE)
        wait("the release of copied WAL", lambda: servers.ask("a", slots) not in ("", first))


def test_a_clone_imports_nothing_as_the_database_user(servers):
    """That user cannot read a Python that is installed in root's home directory."""
    servers.copy()
    hook = "lambda event, args: event == 'import' and os.geteuid() and print('late:', args[0])"
    output = clone(servers, "--yes", prelude=f"import os, sys; sys.addaudithook({hook})")
    assert "late:" not in output


@pytest.mark.parametrize("slots", [0, 1])
def test_a_copy_with_few_slots_uses_one_and_reports_no_flush_position(make_servers, slots):
    servers = make_servers(f"max_replication_slots = {slots}\nmax_wal_senders = 4")
    with cloning(servers, "--yes", "--max-rate=256k"):
        servers.wait("a", STREAMING, "quorumdog")
        servers.wait("a", "select count(*) from pg_replication_slots", str(slots))
        servers.ask("a", TABLE + "; select pg_switch_wal()")
        replied = "select flush_lsn is null from pg_stat_replication where write_lsn > '0/0'"
        wait("a reply", lambda: servers.ask("a", replied))
        assert servers.ask("a", replied) == "t"
