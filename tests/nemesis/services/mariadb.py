"""MariaDB with GTID replication, and a minimal client for its protocol (text queries only)."""

import re
import socket
import struct
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from typing import Final

from tests.nemesis.services.database import StatementError, connect_locally
from tests.nemesis.services.machine import ADDRESSES, ServiceMachine

SETTINGS: Final = """
[mariadbd]
bind-address = 0.0.0.0
server_id = {server_id}
log_bin = binlog
relay_log = relay
log_slave_updates = ON
sync_binlog = 1
read_only = ON
rpl_semi_sync_slave_enabled = ON
rpl_semi_sync_master_timeout = 4294967295
rpl_semi_sync_slave_kill_conn_timeout = 1
init_rpl_role = SLAVE

skip_name_resolve
innodb_buffer_pool_size = 16M
innodb_log_file_size = 8M
key_buffer_size = 1M
aria_pagecache_buffer_size = 4M
"""
"""The first group is that of docs/ocf-agents.md; the second makes the servers small."""
SCHEMA: Final = """
FLUSH PRIVILEGES;
CREATE USER repl@'%' IDENTIFIED BY 'secret', repl@localhost IDENTIFIED BY 'secret';
GRANT REPLICATION SLAVE ON *.* TO repl@'%';
GRANT ALL ON *.* TO repl@localhost;
CREATE DATABASE nemesis;
CREATE TABLE nemesis.writes (number INT PRIMARY KEY);
CREATE TABLE nemesis.probes (number INT);
CREATE USER client@'%';
GRANT SELECT, INSERT, LOCK TABLES ON nemesis.* TO client@'%';
GRANT RELOAD ON *.* TO client@'%';
"""
LOGGED_WRITE: Final = re.compile(rb"INSERT INTO writes VALUES \((\d+)\)")
CONFIRM_S: Final = 0.2
LAG_S: Final = 0.5
CAPABILITIES: Final = 0x8209
"""LONG_PASSWORD, CONNECT_WITH_DB, PROTOCOL_41 and SECURE_CONNECTION."""
COM_QUERY: Final = b"\x03"
OK, END, ERROR = 0x00, 0xFE, 0xFF


class MariadbSession:
    """A session of a user who has no password, and no privilege to ignore `read_only`."""

    def __init__(self, line: socket.socket) -> None:
        self._line, self._input = line, line.makefile("rb")
        try:
            self._receive()
            self._send(
                1, struct.pack("<IIB23x", CAPABILITIES, 1 << 24, 45) + b"client\0\0nemesis\0"
            )
            self._receive()
        except OSError:
            self.close()
            raise

    def _send(self, sequence: int, body: bytes) -> None:
        self._line.sendall(struct.pack("<I", len(body) | sequence << 24) + body)

    def _receive(self) -> bytes:
        size = int.from_bytes(self._input.read(4)[:3], "little")
        body = self._input.read(size)
        if not body or len(body) < size:
            raise ConnectionError("the server has closed the connection")
        if body[0] == ERROR:
            raise StatementError(body[3:].decode(errors="replace"))
        return body

    def query(self, sql: str) -> list[str]:
        """Return the first column of each row. Values must be short and not NULL."""
        self._send(0, COM_QUERY + sql.encode())
        if self._receive()[0] == OK:
            return []
        while self._receive()[0] != END:
            pass
        values = []
        while (row := self._receive())[0] != END:
            values.append(row[1 : 1 + row[0]].decode())
        return values

    def node(self) -> str:
        return self.query("SELECT @@hostname")[0]

    def try_write(self) -> None:
        self.query("BEGIN")
        try:
            self.query("INSERT INTO probes VALUES (1)")
        finally:
            self.query("ROLLBACK")

    def write(self, number: int) -> None:
        self.query(f"INSERT INTO writes VALUES ({number})")

    def write_ballast(self, size: int) -> None:
        self.query(f"INSERT INTO probes VALUES (LENGTH('{'x' * size}'))")

    def is_confirmed(self, number, replicas) -> bool:
        deadline = time.monotonic() + CONFIRM_S
        for replica in replicas:
            while not replica().query(f"SELECT 1 FROM writes WHERE number = {number}"):
                if time.monotonic() > deadline:
                    return False
                time.sleep(0.01)
        return True

    def numbers(self) -> set[int]:
        return set(map(int, self.query("SELECT number FROM writes")))

    def close(self) -> None:
        self._input.close()
        self._line.close()


class MariadbDatabase:
    name = "mariadb"
    port = 3306
    server = "/usr/sbin/mariadbd"
    log = "var/log/mysql/error.log"
    params = (
        f'{{ node_list = "{" ".join(ADDRESSES)}", '
        'replication_user = "repl", replication_passwd = "secret" }'
    )
    starts_writable = False
    unsynced_s = 0.0
    session = MariadbSession

    def install(self, machine: ServiceMachine) -> None:
        settings = SETTINGS.format(server_id=ADDRESSES[machine.name].rpartition(".")[2])
        machine.write("etc/mysql/mariadb.conf.d/90-cluster.cnf", settings)
        machine.write("tmp/schema.sql", SCHEMA)
        machine.run(
            "sh",
            "-ec",
            "find /var/lib/mysql -mindepth 1 -delete; install -d -o mysql /var/log/mysql;"
            "mariadb-install-db --user=mysql --skip-test-db --skip-log-bin;"
            "mariadbd --user=mysql --bootstrap --skip-log-bin </tmp/schema.sql",
        )

    @contextmanager
    def lagging(self, promoted: ServiceMachine, replica: ServiceMachine) -> Iterator[None]:
        """Block the replica's SQL thread with a table lock, as a backup does."""
        with closing(connect_locally(self, replica)) as session:
            session.query("LOCK TABLES writes READ")
            time.sleep(LAG_S)
            yield

    @contextmanager
    def locked(self, replica: ServiceMachine) -> Iterator[None]:
        with closing(connect_locally(self, replica)) as session:
            session.query("FLUSH TABLES WITH READ LOCK")
            yield

    def relayed(self, replica: ServiceMachine) -> set[int]:
        found: set[int] = set()
        for file in replica.disk.glob("var/lib/mysql/relay.[0-9]*"):
            with suppress(FileNotFoundError):  # it has been applied
                found.update(map(int, LOGGED_WRITE.findall(file.read_bytes())))
        return found

    def received_from(self, promoted: ServiceMachine, replica: ServiceMachine) -> set[int]:
        return self.relayed(replica)
