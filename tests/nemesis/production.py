"""Production-like servers: TLS, password logins, physical slots, a WAL archive, long queries.

Each server keeps its own certificate in its data directory and the standbys use `verify-full`, so
a rejoin that loses the node's files breaks a later failover. WAL segments have 1 MiB, which makes
archiving and recycling happen within seconds and keeps the disks small.
"""

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from harness.databases import Databases
from harness.postgresql import make_directory, postgresql
from watchdog.cli.demo.lab import SUBNET, VIP, run

KEEP_MIB: Final = 32
SLOT_MIB: Final = 64
ARCHIVE_SEGMENTS: Final = 128
SETTINGS: Final = """
fsync = on
ssl = on
password_encryption = 'scram-sha-256'
hot_standby_feedback = on
max_standby_streaming_delay = '15min'
max_standby_archive_delay = '15min'
min_wal_size = 4MB
max_wal_size = 64MB
wal_keep_size = {keep}MB
max_slot_wal_keep_size = {slot}MB
archive_mode = on
archive_command = 'sh {script} archive %f %p'
restore_command = 'sh {script} restore %f %p'
recovery_end_command = 'sh {script} end'
"""
SCRIPT: Final = """
archive=${0%/*}/archive flags=../../sockets
case $1 in
archive) [ -f "$archive/$2" ] || { cp "$3" "$archive/.$$" && mv "$archive/.$$" "$archive/$2"; } ;;
restore)
    [ -e $flags/slow-archive ] && sleep 0.3
    [ ! -e $flags/no-archive ] && [ -f "$archive/$2" ] && cp "$archive/$2" "$3" ;;
end) while [ -e $flags/slow-promotion ]; do : > $flags/promoting; sleep 0.05; done ;;
esac
"""
SCHEMA: Final = """
SET synchronous_commit = local;
CREATE USER repl REPLICATION PASSWORD 'nemesis';
GRANT EXECUTE ON FUNCTION pg_ls_dir(text, boolean, boolean), pg_stat_file(text, boolean),
    pg_read_binary_file(text), pg_read_binary_file(text, bigint, bigint, boolean) TO repl;
CREATE TABLE report (n int);
CREATE TABLE bulk (n int)
"""
REPORTING: Final = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep'"


class ProductionDatabases(Databases):
    """Only the test's own clients may log in without TLS and a password."""

    @property
    def _shared(self) -> Path:
        return self._hosts.folder

    def create(self) -> None:
        """Set up replication as an operator would, before quorumdog runs."""
        make_directory(self._shared / "archive")
        (self._shared / "wal.sh").write_text(SCRIPT, encoding="ascii")
        _certificate(self._shared / "ca", "nemesis")
        first, *others = self.names
        data, source = self.data(first), self.address(first)
        self.instance(first).initdb("-k", "--wal-segsize=1")
        rules = [
            "local all,replication postgres trust",  # from a private checkout, the keeper is root
            f"hostssl postgres,replication repl {SUBNET}.0/24 scram-sha-256",
            *(f"host all all {address}/32 reject" for address in map(self.address, self.names)),
            f"host all postgres {SUBNET}.0/24 trust\n",
        ]
        (data / "pg_hba.conf").write_text("\n".join(rules), encoding="ascii")
        self._start(first)
        self.query(source, SCHEMA)
        login = f"user=repl password=nemesis sslmode=verify-full sslrootcert={self._shared}/ca.crt"
        for name in others:
            self.instance(name).clone(f"host={source} {login}", "-C", "-S", f"slot_{name}")
            self._start(name)
        self.set(first, "primary_conninfo", f"'{login}'")

    def _configure(self, name: str) -> None:
        super()._configure(name)
        script, authority = self._shared / "wal.sh", self._shared / "ca"
        self.instance(name).configure(SETTINGS.format(keep=KEEP_MIB, slot=SLOT_MIB, script=script))
        signed = "-CA", f"{authority}.crt", "-CAkey", f"{authority}.key"
        _certificate(self.data(name) / "server", self.address(name), *signed)

    def set(self, name: str, setting: str, value: str) -> None:
        """ALTER SYSTEM, and reload."""
        self.query(self.address(name), f"ALTER SYSTEM SET {setting} = {value}")
        self.query(self.address(name), "SELECT pg_reload_conf()")

    def flag(self, name: str, flag: str) -> Path:
        """A file that changes what SCRIPT does on one node."""
        return self._hosts.home(name) / "sockets" / flag

    @contextmanager
    def flagged(self, flag: str, *names: str) -> Iterator[None]:
        """Set a flag on these nodes for a while."""
        for name in names:
            self.flag(name, flag).touch()
        try:
            yield
        finally:
            for name in names:
                self.flag(name, flag).unlink()

    def write_wal(self, segments: int) -> None:
        """Advance the primary's WAL by so many segments."""
        segment = "INSERT INTO bulk SELECT generate_series(1, 2000); SELECT pg_switch_wal();"
        self.query(VIP, "TRUNCATE bulk;" + segment * segments)

    def expire_archive(self, keep: int = ARCHIVE_SEGMENTS) -> None:
        """Delete all but the newest segments, as a retention policy does."""
        files = sorted((self._shared / "archive").glob("0*"), reverse=True)
        for file in [one for one in files if one.suffix != ".history"][keep:]:
            file.unlink()

    @contextmanager
    def blocked_replay(self, *names: str, seconds: float = 300) -> Iterator[None]:
        """Run a query on these standbys that holds a lock which replay needs."""
        sql = f"SELECT count(*) FROM report; SELECT pg_sleep({seconds})"
        psql = self._hosts.as_client(postgresql("psql"), "-Xc", sql)
        quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
        clients = {
            address: subprocess.Popen([*psql, "-U", "postgres", "-h", address], **quiet)
            for address in map(self.address, names)
        }
        try:
            self._hosts.wait(
                "the long queries", lambda: all(self.ask(at, REPORTING) for at in clients), 30
            )
            self.query(VIP, "TRUNCATE report")
            yield
        finally:
            for address, client in clients.items():
                self.try_query(address, f"SELECT pg_terminate_backend(pid) FROM ({REPORTING}) r")
                client.kill()
                client.wait()


def _certificate(stem: Path, subject: str, *signed: str) -> None:
    key = "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", f"{stem}.key"
    run(
        ["openssl", "req", "-x509", *key, "-subj", f"/CN={subject}", "-out", f"{stem}.crt", *signed]
    )
    for suffix in (".key", ".crt"):
        shutil.chown(stem.with_suffix(suffix), "postgres", "postgres")
