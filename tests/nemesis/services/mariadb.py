"""MariaDB with GTID replication."""

import re
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from typing import Final

from harness.server_sessions import MARIADB_SCHEMA, MariadbSession
from tests.nemesis.services.database import connect_locally
from tests.nemesis.services.machine import ADDRESSES, ServiceMachine

SETTINGS: Final = """
[mariadbd]
bind-address = 0.0.0.0
server_id = {server_id}
log_bin = binlog
relay_log = relay
skip_name_resolve
log_error = /var/log/mysql/error.log

innodb_buffer_pool_size = 16M
innodb_log_file_size = 8M
key_buffer_size = 1M
aria_pagecache_buffer_size = 4M
"""
"""The second group makes the servers small."""
OCF_SETTINGS: Final = """
log_slave_updates = ON
sync_binlog = 1
read_only = ON
rpl_semi_sync_slave_enabled = ON
rpl_semi_sync_master_timeout = 4294967295
rpl_semi_sync_slave_kill_conn_timeout = 1
init_rpl_role = SLAVE
"""
"""From docs/ocf-agents.md. The built-in agent must do without them."""
LOGIN: Final = 'replication_user = "repl", replication_passwd = "secret"'
ACCOUNTS: Final = """
FLUSH PRIVILEGES;
CREATE USER repl@'%' IDENTIFIED BY 'secret', repl@localhost IDENTIFIED BY 'secret';
GRANT REPLICATION SLAVE ON *.* TO repl@'%';
GRANT ALL ON *.* TO repl@localhost;
"""
LOGGED_WRITE: Final = re.compile(rb"INSERT INTO writes VALUES \((\d+)\)")
LAG_S: Final = 0.5


class MariadbDatabase:
    name = "mariadb"
    port = 3306
    server = "/usr/sbin/mariadbd"
    log = "var/log/mysql/error.log"
    starts_writable = False
    unsynced_s = 0.0
    session = MariadbSession

    def __init__(self, *, is_ocf: bool = False, has_fallback: bool = False) -> None:
        self.has_fallback = has_fallback
        self._settings = SETTINGS + OCF_SETTINGS * is_ocf
        agent, params = "builtin:mariadb", LOGIN
        if is_ocf:
            agent, params = "ocf:heartbeat:mariadb", f'{LOGIN}, node_list = "{" ".join(ADDRESSES)}"'
        self.options = f'agent = "{agent}"\nparams = {{ {params} }}'
        self.options += "\nsynchronous_fallback = true" * has_fallback

    def install(self, machine: ServiceMachine) -> None:
        settings = self._settings.format(server_id=ADDRESSES[machine.name].rpartition(".")[2])
        machine.write("etc/mysql/mariadb.conf.d/90-cluster.cnf", settings)
        machine.write("tmp/schema.sql", ACCOUNTS + MARIADB_SCHEMA)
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
