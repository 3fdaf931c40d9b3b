"""Sets up Redis, Sentinel and MariaDB, and provides their clients."""

import shlex
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from typing import Final, NamedTuple

from harness.guide import ADDRESSES, VIP
from harness.server_sessions import MARIADB_SCHEMA, MariadbSession, RedisSession
from harness.site import Site
from harness.site_clients import ANSWER_S

BALLAST_SIZE: Final = 1000
"""With so much for each request, the server's log needs new blocks every second."""
NAME_REDIS: Final = "echo syslog-ident $(hostname) >>/etc/redis/redis.conf"
FILL_REDIS: Final = (
    "head -c 768M /dev/urandom | base64 -w 1024 | nl -nrz -w7 -s' ' | sed 's/^/SET /'"
    " | redis-cli --pipe --pipe-timeout 0 -h"
)
FILL_MARIADB: Final = "USE nemesis; CREATE TABLE filler (bytes BLOB);" + 256 * (
    "INSERT INTO filler SELECT RANDOM_BYTES(1024) FROM seq_1_to_4096;"
)
REDIS_IS_STEADY: Final = (
    "redis-cli info | grep -cE 'state=online|link_status:up|aof_rewrite_(in_progress|scheduled):0'"
    " | grep -x 3"
)
MARIADB_IS_STEADY: Final = "! mariadb -Ee 'SHOW SLAVE STATUS' | grep 'Behind_Master: [1-9]'"
SENTINEL_IS_READY: Final = (
    "ask='redis-cli -p 26379'; $ask sentinel ckquorum main | grep '^OK 3';"
    "$ask info | grep tilt:0; $ask sentinel replicas main | grep -xA1 flags | grep -x slave;"
    "$ask sentinel replicas main | grep -xA1 master-link-status | grep -x ok"
)
SENTINEL: Final = f"""
sentinel monitor main {ADDRESSES["a"]} 6379 2
sentinel down-after-milliseconds main 5000
"""
SENTINEL_UNIT: Final = """
[Service]
ExecStart=/usr/local/bin/redis-sentinel /etc/redis/sentinel.conf
Restart=always
StandardOutput=append:/run/out
"""


class Client(NamedTuple):
    session: type[RedisSession | MariadbSession]
    port: int

    @contextmanager
    def _connected(self, site: Site, address: str) -> Iterator[RedisSession | MariadbSession]:
        with site.client_socket() as connection:
            connection.settimeout(ANSWER_S)
            connection.connect((address, self.port))
            with closing(self.session(connection)) as session:
                yield session

    def write(self, site: Site, address: str, number: int) -> str:
        with self._connected(site, address) as session:
            node = session.node()
            session.write_ballast(BALLAST_SIZE)
            session.write(number)
            return node

    def stored(self, site: Site, address: str) -> set[int] | None:
        with suppress(OSError), self._connected(site, address) as session:
            session.try_write()
            return session.numbers()
        return None


REDIS: Final = Client(RedisSession, 6379)
MARIADB: Final = Client(MariadbSession, 3306)


def redis(site: Site, *, is_large: bool = False) -> None:
    site.run("ab", NAME_REDIS)
    site.copy_example("redis")
    site.follow_readme()
    if is_large:
        site.run("c", f"{FILL_REDIS} {VIP}")


def sentinel(site: Site, *, is_large: bool = False) -> None:
    """If systemd restarted a killed server, there would be no failover to measure."""
    site.copy_example("redis")
    drop_ins = "/etc/systemd/system/redis-server.service.d"
    site.run("ab", f"{NAME_REDIS}; cat /srv/example/redis.conf >>/etc/redis/redis.conf")
    site.run("ab", rf"mkdir -p {drop_ins}; printf '[Service]\nRestart=no' >{drop_ins}/once.conf")
    site.run("b", f"echo replicaof {ADDRESSES['a']} 6379 >>/etc/redis/redis.conf")
    for machine in site.machines.values():
        machine.write("/etc/redis/sentinel.conf", SENTINEL)
        machine.write("/etc/systemd/system/sentinel.service", SENTINEL_UNIT)
        machine.run("ln -s /usr/bin/redis-server /usr/local/bin/redis-sentinel")
    site.run("ab", "systemctl daemon-reload; systemctl restart redis-server")
    if is_large:
        site.run("c", f"{FILL_REDIS} {ADDRESSES['a']}")
    site.run("abc", "systemctl start sentinel")


def mariadb(site: Site, *, is_large: bool = False) -> None:
    site.run("ab", "systemd-tmpfiles --create --prefix=/run/mysqld")  # as at a real boot
    site.copy_example("mariadb")
    site.follow_readme()
    _, status = site.machines["a"].status()
    statements = MARIADB_SCHEMA + FILL_MARIADB * is_large
    site.run(status["coordinator"], f"mariadb -e {shlex.quote(statements)}")
