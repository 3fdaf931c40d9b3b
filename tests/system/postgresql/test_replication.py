"""Connections and slots of real servers across adoption, switchover and rejoin."""

import asyncio
import ctypes
import shutil
import signal
import socket
import subprocess
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from random import Random
from types import SimpleNamespace

import pytest

from harness.postgresql import Instance, make_directory, postgresql, psql
from harness.safety import expect_safe
from tests.system.postgresql.replicating import KEEP_MIB, RECEIVER, VIP, ReplicatingPair
from tests.system.postgresql.servers import Servers, wait
from tests.task_views import show
from watchdog.resources.postgresql import controller, session
from watchdog.resources.postgresql.rules import archive, conninfo, streaming
from watchdog.resources.postgresql.rules.server import position_of
from watchdog.resources.postgresql.rules.task_events import WalFlushed
from watchdog.resources.postgresql.session import PgRefusedError, PgSession
from watchdog.resources.postgresql.tasks import archive_probe, logins
from watchdog.resources.postgresql.tasks.archive_probe import ArchiveProbe

SETTINGS = """
wal_log_hints = on
wal_level = logical
hot_standby_feedback = on
wal_receiver_status_interval = 1
wal_retrieve_retry_interval = 100
log_statement = ddl
"""
PASSWORD = "hush:'\\ hush"
LOGIN = conninfo.write({"user": "repl", "password": PASSWORD})
SLOTS = "SELECT slot_name, active FROM pg_replication_slots ORDER BY 1"


@pytest.fixture
def pair(make_servers, monkeypatch: pytest.MonkeyPatch) -> ReplicatingPair:
    """`b` streams from `a`. The user `repl` needs a password, and no host name resolves."""
    monkeypatch.setattr(logins, "resolve", lambda host: [host] * conninfo.is_address(host))
    monkeypatch.setattr(socket, "gethostbyaddr", lambda address: (address, [], [address]))
    servers = make_servers(SETTINGS)
    servers.ask("a", f"CREATE USER repl REPLICATION PASSWORD {conninfo.literal(PASSWORD)}")
    allow(servers, "a", "host all,replication repl 127.0.0.0/8 md5")
    servers.copy()
    found = ReplicatingPair(servers)
    # A WAL receiver shows "streaming" before it has requested any WAL.
    servers.wait("a", "SELECT state FROM pg_stat_replication", "streaming")
    return found


def allow(servers: Servers, name: str, line: str) -> None:
    """Put a line at the top of `pg_hba.conf`."""
    file = servers.data(name) / "pg_hba.conf"
    file.write_text(f"{line}\n{file.read_text()}")
    servers.ask(name, "SELECT pg_reload_conf()")


def private(file: Path) -> Path:
    """Give a file to the server."""
    shutil.chown(file, "postgres", "postgres")
    file.chmod(0o600)
    return file


def certificate(stem: Path, subject: str, protection: str = "-nodes") -> str:
    """Write a key and a self-signed certificate, and return the latter."""
    key, file = stem.with_suffix(".key"), stem.with_suffix(".crt")
    command = f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 {protection}"
    command += f" -subj /CN={subject} -keyout {key} -out {file}"
    subprocess.run(command.split(), check=True, capture_output=True)
    private(key)
    return private(file).read_text()


def test_names_and_a_separate_network_survive_adoption_failover_and_rejoin(pair) -> None:
    servers, authority = pair.servers, pair.servers.folder / "ca.crt"
    authority.write_text("".join(certificate(servers.data(n) / "server", f"db-{n}") for n in "ab"))
    passfile = servers.folder / "pgpass"
    secret = conninfo.passfile_with(PASSWORD).removeprefix("*:*:*:*:")
    passfile.write_text("".join(f"db-{name}:*:replication:repl:{secret}" for name in "ab"))
    pair.restart("a", ssl="on", listen_addresses="127.0.0.2,127.9.0.2")
    tls = f"sslmode=verify-full sslrootcert={private(authority)} passfile={private(passfile)}"
    options = f"host=db-a hostaddr=127.9.0.2 user=repl {tls}"
    receiver = pair.connect(options, ssl="on", listen_addresses="127.0.0.3,127.9.0.3")
    assert not pair.keepers["b"].follow("a")
    pair.step(4)
    assert pair.receiver("b") == receiver
    assert pair.keepers["a"].codes == pair.keepers["b"].codes == []

    pair.keepers["b"].disconnect()
    servers.wait("b", RECEIVER, "")
    pair.restart_keepers()
    assert pair.keepers["b"].follow("a")
    assert conninfo.read(options).items() <= pair.options("b").items()
    pair.receiver("b")

    pair.promote("b")
    servers.ask("a", "CREATE TABLE diverged ()")
    servers.stop("a")
    assert servers.work("rejoin", "a", "b") == ""
    pair.receiver("a")
    assert conninfo.read(f"host=db-b hostaddr=127.9.0.3 {tls}").items() <= pair.options("a").items()


def test_a_standby_of_the_vip_or_a_host_list_is_pinned_to_the_primary(pair) -> None:
    pair.restart("a", listen_addresses=f"127.0.0.2,{VIP}")
    for target in (VIP, "127.0.0.3,127.0.0.2 target_session_attrs=any"):
        pair.set("b", primary_conninfo=f"host={target} port={pair.servers.port} {LOGIN}")
        pair.until("the node's address", lambda: pair.options("b")["host"] == "127.0.0.2")
        pair.until_answer("b", "SELECT sender_host FROM pg_stat_wal_receiver", "127.0.0.2")


def test_a_route_that_cannot_be_derived_is_reported_until_it_is_configured(pair) -> None:
    pair.restart("b", listen_addresses="127.9.0.3")
    pair.until("a problem", lambda: pair.keepers["a"].codes == ["b server_unreachable"])
    assert "hosts.b in [postgresql]" in pair.keepers["a"].channel.findings.peer_problems["b"].remedy
    pair.restart_keepers(b="127.9.0.3")
    pair.step(4)
    assert pair.keepers["a"].codes == []
    pair.switch_over()
    assert pair.options("a")["host"] == "127.9.0.3"


def test_logins_that_only_a_failover_would_need_are_tested(pair) -> None:
    receiver = pair.connect(f"host=127.0.0.2 {LOGIN}")
    primary, standby = pair.keepers.values()
    pair.step(2)
    assert primary.codes == [], "a single failure may be a restart"
    pair.until(
        "a missing password", lambda: "no password" in str(primary.channel.findings.problems)
    )
    pair.set("a", primary_conninfo=LOGIN)
    pair.until("advice", lambda: "grant EXECUTE" in str(primary.channel.findings.advice))
    assert primary.codes == standby.codes == []

    pair.restart_keepers(rejoin="rewind")
    primary, standby = pair.keepers.values()
    pair.until("a problem", lambda: primary.codes == ["rewind_login_failed"])
    allow(pair.servers, "a", "host replication repl 127.0.0.0/8 reject")
    pair.until("a problem", lambda: standby.codes == ["a replication_refused"])
    problem = standby.channel.findings.peer_problems["a"]
    assert "pg_hba.conf on a" in problem.remedy
    assert pair.receiver("b") == receiver
    show(standby.channel, is_paused=True)
    pair.step()
    assert standby.codes == []


def test_a_login_that_failed_just_before_the_password_was_stored_is_no_problem(
    pair, monkeypatch
) -> None:
    """It would be reported after `prepare --standby` has returned, and refuse a switchover."""
    pair.connect(f"host=127.0.0.2 {LOGIN}")
    primary = pair.keepers["a"]
    pair.until(
        "a missing password", lambda: "no password" in str(primary.channel.findings.problems)
    )

    async def fail_during_the_change(*_):
        (pair.servers.data("a") / conninfo.PASSFILE).touch()
        raise OSError("password authentication failed")

    with monkeypatch.context() as patch:
        patch.setattr(logins.RouteFinder, "find", fail_during_the_change)
        assert not asyncio.run(primary.probe.probe()), "it must be repeated soon"
    assert primary.codes == []
    asyncio.run(primary.probe.probe())
    assert primary.codes == ["replication_login_failed"], "the change has not helped"


def test_commits_continue_with_standby_names_that_are_not_node_names(pair) -> None:
    pair.set("a", synchronous_standby_names="west")
    pair.set("a", primary_conninfo="user=postgres application_name=east")
    pair.restart("b", cluster_name="west")
    for expected in ("east", "west"):
        pair.receiver("b" if pair.primary == "a" else "a")
        pair.step(2)
        pair.switch_over()
        senders = "SELECT application_name, sync_state FROM pg_stat_replication"
        pair.servers.wait(pair.primary, senders, f"{expected}|sync")


@pytest.mark.parametrize(
    ("running", "configured", "copy"),
    [("", "b", '"a"'), ('"b"', "", "")],
    ids=["fallback", "hold of an asynchronous pair"],
)
def test_a_standby_does_not_copy_a_temporary_standby_list(pair, running, configured, copy) -> None:
    pair.set("a", synchronous_standby_names=running)
    pair.restart("b", synchronous_standby_names="old")
    show(pair.keepers["b"].channel, primary_list=configured)
    pair.until_answer("b", "SHOW synchronous_standby_names", copy)


def test_a_running_server_gets_missing_replication_settings(pair) -> None:
    """A larger value stays. The limit of version 0.2.0 would invalidate foreign slots."""
    pair.restart("b", cluster_name="15/main", wal_keep_size="4GB", max_slot_wal_keep_size="32MB")
    pair.set("a", wal_keep_size=f"{KEEP_MIB}MB", max_slot_wal_keep_size=f"{KEEP_MIB}MB")
    pair.until_answer("a", "SELECT application_name FROM pg_stat_replication", "b")
    pair.set("a", wal_keep_size="0")
    limits = "SELECT current_setting('wal_keep_size'), current_setting('max_slot_wal_keep_size')"
    pair.until_answer("a", limits, "32MB|-1")
    assert pair.servers.ask("b", limits) == "4GB|32MB"
    assert pair.options("a")["user"] == "postgres"
    assert pair.servers.ask("a", SLOTS) == ""


def test_a_probe_that_ends_after_a_disconnect_does_not_reconnect(pair, monkeypatch) -> None:
    pair.restart("b", cluster_name="15/main")  # so the probe wants to change primary_conninfo
    pair.restart_keepers(rejoin="off")  # one login, so one disconnect
    standby, query = pair.keepers["b"], logins.query_peer

    async def overtaken(*arguments):
        answer = await query(*arguments)
        await standby.in_session(standby.replication.disconnect)
        return answer

    with monkeypatch.context() as patch:
        patch.setattr(logins, "query_peer", overtaken)
        show(standby.channel, primary="a", peers={"a": {}})
        asyncio.run(standby.probe.probe())
    pair.restart_keepers()
    pair.step(2)
    expect_safe(pair.options("b")["host"] == conninfo.STOPPED, "the standby was reconnected")

    pair.servers.ask("b", "ALTER SYSTEM SET primary_conninfo = 'host=127.0.0.2'")  # not loaded yet
    pair.keepers["b"].disconnect()
    pair.restart("b")
    expect_safe(pair.options("b")["host"] == conninfo.STOPPED, "a reload has reconnected it")


def test_no_secret_reaches_the_server_log(pair) -> None:
    log, standby = pair.servers.folder / "b/log", pair.keepers["b"]
    for secrets in (LOGIN, f"{LOGIN} sslpassword=hush"):
        pair.connect(f"host=127.0.0.2 {secrets}", log_min_messages="notice")
        before = len(log.read_text())
        standby.disconnect()
        pair.servers.wait("b", RECEIVER, "")
        standby.follow("a")
        pair.receiver("b")
        pair.step(3)
        assert standby.codes == []
        assert "hush" not in log.read_text()[before:]
        assert pair.servers.ask("b", "SHOW log_min_messages") == "notice"


def test_an_inline_password_moves_without_interrupting_a_stream_or_a_pause(pair) -> None:
    receiver = pair.connect(f"host=127.0.0.2 {LOGIN}")
    pair.set("a", primary_conninfo=f"host=127.0.0.3 port={pair.servers.port} {LOGIN}")
    show(pair.keepers["a"].channel, is_paused=True)
    pair.step(2)
    assert pair.options("a")["password"] == PASSWORD
    show(pair.keepers["a"].channel, is_paused=False)
    pair.until("the move", lambda: "password" not in pair.options("a"))
    assert pair.receiver("b") == receiver
    pair.servers.stop("b")
    assert pair.servers.work("start", "b", "a") == ""
    pair.receiver("b")
    for name in "ab":
        assert "hush" not in (pair.servers.data(name) / "postgresql.auto.conf").read_text()


def test_an_outdated_inline_password_is_reported_until_the_file_has_the_new_one(pair) -> None:
    receiver, standby = pair.connect(f"host=127.0.0.2 {LOGIN}"), pair.keepers["b"]
    pair.servers.ask("a", "ALTER ROLE repl PASSWORD 'new'")
    pair.until("a problem", lambda: standby.codes == ["replication_login_failed"])
    assert "cannot log in to the primary" in standby.channel.findings.problems[0].cause
    assert "the password in primary_conninfo" in standby.channel.findings.problems[0].remedy
    assert pair.receiver("b") == receiver
    file = pair.servers.data("b") / conninfo.PASSFILE
    file.write_text("*:*:*:repl:new\n")
    private(file)
    pair.until("a new stream", lambda: pair.receiver("b") not in ("", receiver))
    assert (standby.codes, "password" in pair.options("b")) == ([], False)


@pytest.mark.parametrize(("rejoin", "role"), [("rewind", "SUPERUSER"), ("copy", "NOSUPERUSER")])
def test_a_changed_password_file_stays_in_use_after_a_rejoin(pair, rejoin, role) -> None:
    servers, file = pair.servers, pair.servers.data("a") / conninfo.PASSFILE
    pair.step()  # raises wal_keep_size, which pg_rewind needs
    pair.set("a", primary_conninfo=f"host=127.0.0.3 port={servers.port} user=repl passfile={file}")
    text = "# changed\n*:*:*:other:wrong\n*:*:*:repl:new\n"
    file.write_text(text)
    private(file).chmod(0o400)
    pair.promote("b")
    servers.ask("b", f"ALTER ROLE repl {role} PASSWORD 'new'")
    servers.ask("a", "CREATE TABLE diverged ()")
    servers.stop("a")
    assert servers.work("rejoin", "a", "b", rejoin) == ""
    pair.receiver("a")
    assert ("password" in pair.options("a"), file.read_text()) == (False, text)


def test_a_change_that_the_server_does_not_load_fails(pair, monkeypatch) -> None:
    monkeypatch.setattr(session, "RELOAD_S", 0.2)
    with (pair.servers.data("b") / "postgresql.conf").open("a") as file:
        file.write("no_such_setting = 1\n")
    with pytest.raises(ValueError, match="pg_file_settings"):
        pair.keepers["b"].disconnect()


def use_slot(pair: ReplicatingPair, **values: str) -> None:
    """Let `b` stream through the slot `mine`, and adopt both servers."""
    pair.servers.ask("a", "SELECT pg_create_physical_replication_slot('mine')")
    pair.connect("host=127.0.0.2 user=postgres", primary_slot_name="mine", **values)
    pair.step(3)


def test_member_slots_move_with_the_primary_and_foreign_ones_stay(pair) -> None:
    pair.servers.ask("a", "SELECT pg_create_physical_replication_slot('barman', true)")
    use_slot(pair)
    pair.switch_over()
    pair.servers.wait("b", SLOTS, "quorumdog_a|t")
    pair.until_answer("a", SLOTS, "barman|f")
    pair.switch_over()
    pair.servers.wait("a", SLOTS, "barman|f\nmine|t")
    pair.until_answer("b", SLOTS, "")


def test_a_slot_name_that_a_base_backup_has_copied_from_the_primary_is_replaced(pair) -> None:
    use_slot(pair)
    pair.set("b", primary_slot_name="quorumdog_a")
    pair.until_answer("a", "SELECT slot_name FROM pg_replication_slots WHERE active", "quorumdog_b")


@pytest.mark.postgresql_short
def test_a_slow_archive_is_a_problem_until_it_responds(pair, monkeypatch) -> None:
    monkeypatch.setattr(archive, "ARCHIVE_SLOW_S", 1.0)
    slow, keeper = pair.servers.folder / "slow", pair.keepers["a"]
    pair.restart("a", restore_command=f"test -e '{slow}' && sleep 1.1; cp /absent/%f %p")
    probe = ArchiveProbe(str(pair.servers.data("a")), "postgres", keeper.replication, log=None)
    slow.touch()
    for expected in ([], ["archive_unresponsive"]):
        asyncio.run(probe.probe(keeper.server))
        assert keeper.codes == expected
    slow.unlink()
    pair.until(
        "a quick answer", lambda: asyncio.run(probe.probe(keeper.server)) or not keeper.codes
    )


@pytest.mark.parametrize("command", ["sleep 600", "exit 127"])
def test_an_archive_that_hangs_or_fails_fatally_is_a_problem(pair, monkeypatch, command) -> None:
    monkeypatch.setattr(archive, "ARCHIVE_SLOW_S", 0.5)
    monkeypatch.setattr(archive, "ARCHIVE_HUNG_S", 1.0)
    keeper = pair.keepers["a"]
    pair.restart("a", restore_command=command)
    probe = ArchiveProbe(str(pair.servers.data("a")), "postgres", keeper.replication, log=None)
    for expected in ([], ["archive_unresponsive"]):
        asyncio.run(probe.probe(keeper.server))
        assert keeper.codes == expected


@pytest.mark.parametrize(
    ("step", "is_blocked"),
    [
        (":", True),
        ("echo >>%p", False),
        ("echo retrying", True),
        ("head -c 8192 /dev/zero >>%p.tmp", False),
    ],
)
def test_a_long_call_blocks_replay_only_if_its_segment_does_not_grow(
    pair, monkeypatch, step, is_blocked
) -> None:
    """The probe hangs in both cases, as it does if the archive serves one client at a time."""
    monkeypatch.setattr(archive, "ARCHIVE_HUNG_S", 1.0)
    busy, data, keeper = pair.servers.folder / "busy", pair.servers.data("b"), pair.keepers["b"]
    fetch = f"while [ -e '{busy}' ]; do touch %p; {step}; sleep 0.1; done"
    pair.restart("b", restore_command=f"case %f in 0*.history) ;; *) {fetch} ;; esac; exit 1")
    pair.servers.wait("b", "SELECT status FROM pg_stat_wal_receiver", "streaming")
    probe = ArchiveProbe(str(data), "postgres", keeper.replication, log=None)

    async def verdict():
        with closing(await PgSession.log_in(keeper.server, "postgres")) as session:
            assert not await probe.blocks_replay(session)
            await probe.probe(keeper.server)
            return await probe.blocks_replay(session)

    busy.touch()
    pair.servers.ask("a", "SELECT pg_terminate_backend(pid) FROM pg_stat_replication")
    pair.until("a call", (data / "pg_wal/RECOVERYXLOG").exists)
    assert asyncio.run(verdict()) == is_blocked
    busy.unlink()


@pytest.mark.postgresql_min(14)
def test_an_archive_that_is_busy_delivering_missing_wal_is_not_skipped(pair, monkeypatch) -> None:
    monkeypatch.setattr(archive, "ARCHIVE_HUNG_S", 1.0)
    busy, data, keeper = pair.servers.folder / "busy", pair.servers.data("b"), pair.keepers["b"]
    fetch = f"while [ -e '{busy}' ]; do head -c 8192 /dev/zero >>%p.tmp; sleep 0.1; done"
    pair.restart("b", restore_command=f"case %f in 0*.history) ;; *) {fetch} ;; esac; exit 1")
    pair.servers.wait("b", "SELECT status FROM pg_stat_wal_receiver", "streaming")
    probe = ArchiveProbe(str(data), "postgres", keeper.replication, log=None)

    async def on_a_slow_disk(inspect, path):
        return await asyncio.sleep(0.1, inspect(path))

    monkeypatch.setattr(f"{ArchiveProbe.__module__}.in_thread", on_a_slow_disk)

    async def story():
        with closing(await PgSession.log_in(keeper.server, "postgres")) as session:
            await probe.suspend(session, keeper.server)
            await probe.probe(keeper.server)  # the limit has passed before the promotion looks
            async with asyncio.TaskGroup() as group:
                waiting = group.create_task(probe.await_response(session, is_promoting=True))
                for _ in range(3):
                    await probe.probe(keeper.server)
                assert not waiting.done()
                busy.unlink()
                await probe.probe(keeper.server)
            assert not await waiting

    busy.touch()
    pair.servers.ask("a", "SELECT pg_terminate_backend(pid) FROM pg_stat_replication")
    pair.until("a call", (data / "pg_wal/RECOVERYXLOG.tmp").exists)
    asyncio.run(story())


def archive_ahead_of_standby(pair) -> ArchiveProbe:
    """Stop `a`, whose table `archived` reaches `b` only through the archive. Return b's probe."""
    servers, keeper = pair.servers, pair.keepers["b"]
    servers.ask("a", "CREATE ROLE app LOGIN")
    servers.wait("b", "SELECT count(*) FROM pg_roles WHERE rolname = 'app'", "1")
    folder = servers.folder / "archive"
    pair.restart("b", primary_conninfo="", restore_command=f"cp '{folder}/%f' %p")
    servers.ask("a", "CREATE TABLE archived AS SELECT 1")
    servers.stop("a")
    log = SimpleNamespace(warning=lambda *_, **__: None)
    probe = ArchiveProbe(str(servers.data("b")), "postgres", keeper.replication, log)
    asyncio.run(keeper.in_session(probe.suspend))
    shutil.copytree(servers.data("a") / "pg_wal", folder)
    subprocess.run(["chown", "-R", "postgres", folder], check=True)
    return probe


async def promote_with(probe: ArchiveProbe, session: PgSession) -> None:
    async with asyncio.TaskGroup() as tasks:
        probing = tasks.create_task(probe.run())
        await probe.await_response(session, is_promoting=True)
        await controller.promote(session, probe)
        probing.cancel()


@pytest.mark.postgresql_min(14)
def test_an_ordinary_role_cannot_pose_as_a_probe_that_hangs_in_the_archive(pair) -> None:
    probe = archive_ahead_of_standby(pair)

    async def fail_over(session, server):
        with closing(await PgSession.log_in(server, "app")) as app:
            await app.ask("SET application_name = 'quorumdog archive probe'")
            await app.ask("SELECT pg_advisory_lock(hashtextextended('quorumdog archive probe', 0))")
            await promote_with(probe, session)

    asyncio.run(pair.keepers["b"].in_session(fail_over))
    assert pair.servers.ask("b", "SELECT to_regclass('archived')") == "archived"


async def crash(*_):
    raise ConnectionResetError


@pytest.mark.postgresql_min(14)
@pytest.mark.parametrize("was_interrupted", [False, True])
def test_a_probe_that_gets_no_connection_does_not_skip_the_archive(
    pair, monkeypatch, was_interrupted
) -> None:
    """An earlier call that ended with its session is no evidence of a hang either."""
    probe, keeper = archive_ahead_of_standby(pair), pair.keepers["b"]
    if was_interrupted:
        with monkeypatch.context() as patch:
            patch.setattr(archive_probe, "_time_command", crash)
            with pytest.raises(ConnectionResetError):
                asyncio.run(probe.probe(keeper.server))
    pair.restart("b", superuser_reserved_connections="0")

    async def fail_over(session, server):
        with ExitStack() as sessions, monkeypatch.context() as patch:
            patch.setattr(archive, "ARCHIVE_HUNG_S", 1.0)
            with suppress(PgRefusedError):
                while True:
                    sessions.enter_context(closing(await PgSession.log_in(server, "app")))
            with pytest.raises(ExceptionGroup) as raised:
                await promote_with(probe, session)
            assert raised.group_contains(OSError, match="cannot test restore_command: .*too many")
        await promote_with(probe, session)

    asyncio.run(keeper.in_session(fail_over))
    assert pair.servers.ask("b", "SELECT to_regclass('archived')") == "archived"


@pytest.mark.postgresql_min(14)
def test_a_standby_that_turns_out_to_lack_wal_waits_for_the_archive_again(pair) -> None:
    """The first wait was short, because the standby seemed to have all WAL."""
    probe, keeper = archive_ahead_of_standby(pair), pair.keepers["b"]
    probe._usual_s[probe._command] = 0.0
    channel = keeper.replication.channel

    async def fail_over(session, _):
        probe._called_at = asyncio.get_running_loop().time()  # a slow call is running
        show(channel, reached=1)
        channel.send(WalFlushed(1))
        assert not await probe._responds(set())
        show(channel, reached=2)
        await promote_with(probe, session)

    asyncio.run(keeper.in_session(fail_over))
    assert pair.servers.ask("b", "SELECT to_regclass('archived')") == "archived"


def test_the_probe_is_not_among_the_queries_that_are_terminated_for_replay(pair) -> None:
    keeper = pair.keepers["b"]
    called, answer = (pair.servers.data("b") / name for name in ("called", "answer"))
    waits = (
        f"[ %f = {archive.ABSENT_FILE} ] && touch called && until [ -e answer ]; do sleep 0.1; done"
    )
    pair.restart("b", restore_command=f"{waits}; false")
    probe = ArchiveProbe(str(pair.servers.data("b")), "postgres", keeper.replication, log=None)

    async def terminate(session, server):
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(probe.probe(server))
            await asyncio.to_thread(wait, "the call", called.exists)
            in_conflict = controller.TERMINATE_CONFLICTS.replace(controller.IS_CONFLICT, "true")
            assert await session.ask(in_conflict) == ("0",)
            answer.touch()

    asyncio.run(keeper.in_session(terminate))


def test_a_call_that_the_server_refuses_is_reported_before_a_failover(pair) -> None:
    keeper = pair.keepers["a"]
    pair.restart("a", restore_command="false")
    pair.servers.ask("a", "CREATE ROLE limited LOGIN IN ROLE pg_read_all_settings")
    pair.servers.ask("a", "GRANT SELECT ON pg_file_settings TO limited")
    pair.servers.ask("a", "GRANT EXECUTE ON FUNCTION pg_show_all_file_settings TO limited")
    probe = ArchiveProbe(str(pair.servers.data("a")), "limited", keeper.replication, log=None)
    for _ in range(archive_probe.FAILURES_MIN):
        with pytest.raises(PgRefusedError, match="program"):
            asyncio.run(probe.probe(keeper.server))
    assert keeper.codes == ["archive_unresponsive"]


def test_a_probe_that_still_hangs_is_not_joined_by_another(pair) -> None:
    """Probes that cannot be killed would use up the server's connections."""
    calls, keeper = pair.servers.data("a") / "calls", pair.keepers["a"]
    pair.restart("a", restore_command="echo >>calls; sleep 600")
    probe = ArchiveProbe(str(pair.servers.data("a")), "postgres", keeper.replication, log=None)

    async def abandon():
        async with asyncio.TaskGroup() as tasks:
            first = tasks.create_task(probe.probe(keeper.server))
            await asyncio.to_thread(wait, "the call", calls.exists)
            first.cancel()

    asyncio.run(abandon())
    for _ in range(archive_probe.FAILURES_MIN):
        asyncio.run(probe.probe(keeper.server))
    assert (calls.read_text(), keeper.codes) == ("\n", ["archive_unresponsive"])


def test_a_logical_slot_that_a_failover_would_lose_is_named(pair) -> None:
    servers, channel = pair.servers, pair.keepers["a"].channel
    servers.ask("a", "SELECT pg_create_physical_replication_slot('barman')")
    servers.ask("a", "SELECT pg_create_logical_replication_slot('cdc', 'test_decoding')")
    pair.until(
        "a warning", lambda: "changes: cdc'" in str(channel.findings.published.get("warnings"))
    )
    servers.ask("a", "SELECT pg_drop_replication_slot('cdc')")
    pair.until("no warning", lambda: not channel.findings.published["warnings"])


@pytest.fixture
def subscriber(pair):
    """A third server, `c`."""
    servers = pair.servers
    make_directory(servers.folder / "c")
    Instance(servers.data("c")).create()
    servers.configure("c")
    servers.start("c")
    yield lambda statement: servers.ask("c", statement)
    servers.stop("c", "immediate")


@pytest.mark.postgresql_min(17)
def test_after_the_remedy_a_subscriber_and_pg_recvlogical_survive_a_switchover(pair, subscriber):
    servers, channel = pair.servers, pair.keepers["a"].channel
    primary = f"host={servers.address('a')},{servers.address('b')} port={servers.port} "
    primary += "user=postgres dbname=postgres target_session_attrs=primary"
    capture = "pg_recvlogical", "--no-loop", "-S", "cdc", "-d", primary
    servers.ask("a", "CREATE TABLE events (n int); CREATE PUBLICATION p FOR ALL TABLES")
    servers.run(*capture, "--create-slot")
    subscriber("CREATE TABLE events (n int)")
    options = "enabled = false, copy_data = false"
    subscriber(f"CREATE SUBSCRIPTION s CONNECTION '{primary}' PUBLICATION p WITH ({options})")
    pair.until(
        "a warning", lambda: "changes: cdc, s'" in str(channel.findings.published.get("warnings"))
    )
    subscriber("ALTER SUBSCRIPTION s SET (failover = true)")
    alter = psql(f"{primary} replication=database", "ALTER_REPLICATION_SLOT cdc (FAILOVER)")
    servers.run("psql", *alter[1:])
    pair.until(
        "no lost slots", lambda: "logical_slots" not in str(channel.findings.published["warnings"])
    )
    assert "logical_decoding_ahead" in str(channel.findings.published["warnings"])
    pair.step()
    assert "slot cdc would be lost" in str(pair.keepers["b"].channel.findings.published["warnings"])
    use_slot(pair, sync_replication_slots="on")
    pair.restart("b")

    def are_synced() -> bool:
        servers.ask("a", "SELECT pg_current_xact_id(), pg_log_standby_snapshot()")
        for name in ("cdc", "s"):
            servers.ask("a", f"SELECT pg_replication_slot_advance('{name}', pg_current_wal_lsn())")
        usable = "SELECT count(*) FROM pg_replication_slots WHERE synced AND NOT temporary"
        return servers.ask("b", usable) == "2"

    pair.until("copies of the slots", are_synced)
    pair.until("no warning", lambda: not pair.keepers["b"].channel.findings.published["warnings"])
    subscriber("ALTER SUBSCRIPTION s ENABLE")
    servers.ask("a", "INSERT INTO events SELECT generate_series(1, 100)")
    servers.wait("c", "SELECT count(*) FROM events", "100")
    pair.switch_over()
    servers.ask("b", "INSERT INTO events SELECT generate_series(101, 200)")
    servers.wait("c", "SELECT count(*), count(DISTINCT n) FROM events", "200|200")
    end = servers.ask("b", "SELECT pg_current_wal_lsn()")
    assert servers.run(*capture, "--start", "-F0", "-f-", "-E", end).count("INSERT") == 200


def test_a_stalled_logical_client_does_not_hold_up_a_shutdown(pair) -> None:
    servers = pair.servers
    servers.ask("a", "SELECT pg_create_logical_replication_slot('cdc', 'test_decoding')")
    place = f"host={servers.address('a')} port={servers.port} user=postgres dbname=postgres"
    argv = [postgresql("pg_recvlogical"), "-S", "cdc", "--start", "-f", "-", "-d", place]
    with subprocess.Popen(argv, stdout=subprocess.DEVNULL) as client:
        try:
            servers.wait("a", SLOTS, "cdc|t")
            client.send_signal(signal.SIGSTOP)
            servers.ask("a", "CREATE TABLE unconfirmed AS SELECT 1")
            stop = controller.shut_down(servers.data("a"), "postgres", 0, len, lambda: True)
            end = asyncio.run(asyncio.wait_for(stop, 20)).end
        finally:
            client.kill()
    assert position_of(servers.ask("b", "SELECT pg_last_wal_receive_lsn()")) >= end


def test_a_primary_that_refuses_the_login_is_still_shut_down_cleanly(pair) -> None:
    servers = pair.servers
    stop = controller.shut_down(servers.data("a"), "no_such_role", 0, len, lambda: True)
    end = asyncio.run(asyncio.wait_for(stop, 20)).end
    assert position_of(servers.ask("b", "SELECT pg_last_wal_receive_lsn()")) >= end


def test_only_the_slot_of_an_absent_member_is_released(pair, monkeypatch) -> None:
    monkeypatch.setattr(streaming, "ABANDONED_S", 0.1)
    servers = pair.servers
    servers.ask("a", "SELECT pg_create_physical_replication_slot('barman', true)")
    use_slot(pair)
    servers.stop("b")
    for _ in range(4):
        servers.ask("a", "SELECT pg_logical_emit_message(false, '', ''), pg_switch_wal()")
    servers.ask("a", "CHECKPOINT")
    holding = "SELECT slot_name FROM pg_replication_slots WHERE NOT (restart_lsn, xmin) IS NULL"
    pair.until_answer("a", holding, "barman")
    pair.until("a problem", lambda: pair.keepers["a"].codes == ["slot_abandoned"])
    servers.start("b")
    servers.wait("a", SLOTS, "barman|f\nmine|t")


def test_a_standby_streams_without_a_slot_that_cannot_be_created(pair, monkeypatch) -> None:
    monkeypatch.setattr("watchdog.resources.postgresql.tasks.slots.SUSPEND_S", 0.1)
    servers = pair.servers
    use_slot(pair, max_replication_slots="1")
    servers.ask("b", "SELECT pg_create_physical_replication_slot('barman')")
    servers.stop("a")
    pair.promote("b")
    assert servers.work("start", "a", "b") == ""
    pair.until("streaming", lambda: servers.ask("a", RECEIVER))
    assert pair.keepers["b"].codes == ["slot_missing"]
    servers.ask("b", "SELECT pg_drop_replication_slot('barman')")
    pair.until_answer("b", SLOTS, "quorumdog_a|t")


@pytest.mark.postgresql_min(17)
def test_logical_decoding_continues_after_a_failover_without_alter_system(pair) -> None:
    servers = pair.servers
    create = "pg_create_logical_replication_slot('cdc', 'test_decoding', failover => true)"
    servers.ask("a", f"SELECT {create}")
    servers.ask("a", "CREATE TABLE events (n int)")
    pair.set("a", sync_replication_slots="on")
    use_slot(pair, sync_replication_slots="on")
    channel = pair.keepers["a"].channel
    pair.until(
        "a warning", lambda: "decoding_ahead" in str(channel.findings.published.get("warnings"))
    )
    pair.set("a", synchronized_standby_slots="mine")
    pair.until(
        "no warning", lambda: "decoding_ahead" not in str(channel.findings.published["warnings"])
    )
    for name in "ab":
        with (servers.data(name) / "postgresql.conf").open("a") as file:
            file.write("allow_alter_system = off\n")
        pair.set(name)

    def changes() -> str:
        return servers.ask(pair.primary, "SELECT pg_logical_slot_get_changes('cdc', NULL, NULL)")

    def is_synced(name: str) -> bool:
        servers.ask(pair.primary, "SELECT pg_current_xact_id(), pg_log_standby_snapshot()")
        changes()
        return servers.ask(name, "SELECT synced AND NOT temporary FROM pg_replication_slots") == "t"

    pair.restart("b")  # PostgreSQL restarts a failed synchronization worker only after 10 s
    pair.until("a copy of the slot", lambda: is_synced("b"))
    pair.keepers["b"].follow("a")
    servers.ask("a", "INSERT INTO events VALUES (4711)")
    servers.stop("a")
    pair.promote("b")
    assert "4711" in changes(), "it must not wait for the lost primary"
    assert servers.work("start", "a", "b") == ""
    pair.until_answer("b", "SHOW synchronized_standby_slots", "quorumdog_a")
    pair.restart("a")
    pair.until("a new copy on the former primary", lambda: is_synced("a"))
    for value, shown in (("1h", "1h"), (None, "0")):
        pair.keepers["a"].configure(recovery_min_apply_delay=value)
        assert servers.ask("a", "SHOW recovery_min_apply_delay") == shown


class LibpqOption(ctypes.Structure):
    """PQconninfoOption."""

    _fields_ = (
        *((name, ctypes.c_char_p) for name in ("key", "env", "default", "value", "label", "shown")),
        ("size", ctypes.c_int),
    )


def test_every_connection_string_that_libpq_accepts_is_read_alike() -> None:
    libpq = ctypes.CDLL("libpq.so.5")
    libpq.PQconninfoParse.restype = ctypes.POINTER(LibpqOption)
    words = [" user=", "password =", "'", "\\", " ", "\n", "a", "=", "\xa0", '"']
    uri = ["a", "1", ":", "@", "/", ",", "[::1]", "%27", "?user=", "?password=", "&host=", "+"]
    random, accepted = Random(1), 0
    for start, pieces in (("password=", words), ("postgresql://", uri)) * 5000:
        text = start + "".join(random.choices(pieces, k=random.randrange(8)))
        if not (options := libpq.PQconninfoParse(text.encode(), None)):
            continue
        expected = {}
        for option in options:
            if option.key is None:
                break
            if option.value:
                expected[option.key.decode()] = option.value.decode()
        libpq.PQconninfoFree(options)
        ports = expected.pop("port", "")
        if ports.strip(",1"):
            continue  # libpq rejects such a port only when it connects
        found = conninfo.read(text)
        assert found.pop("port", "").strip(",") == ports.strip(","), text
        assert {key: value for key, value in found.items() if value} == expected, text
        accepted += 1
    assert accepted > 3000


def test_a_delay_that_an_operator_changes_while_it_is_suspended_is_not_restored(pair) -> None:
    keeper = pair.keepers["b"]

    def set_delay(value):
        asyncio.run(keeper.in_session(lambda at, _: keeper.replication.set_apply_delay(at, value)))
        return pair.servers.ask("b", "SHOW recovery_min_apply_delay")

    assert [set_delay(value) for value in ("0", "1h", "0")] == ["0", "1h", "0"]
    keeper.configure(recovery_min_apply_delay="0")
    assert set_delay("1h") == "0"


def test_a_trigger_file_that_is_configured_later_is_cleared(pair) -> None:
    shown = "SELECT current_setting('promote_trigger_file', true)"
    if pair.servers.ask("b", f"{shown} IS NOT NULL") == "t":
        pair.servers.ask("b", "ALTER SYSTEM SET promote_trigger_file = 'trigger'")
        pair.servers.ask("b", "SELECT pg_reload_conf()")
        pair.servers.wait("b", shown, "trigger")
    pair.until_answer("b", shown, "")
