"""Finds the settings with which a running Redis or MariaDB server can lose acknowledged writes."""

import re
from collections.abc import Iterator, Mapping
from typing import Final, Literal, NamedTuple

from watchdog.plan.services import ServicePlan

BUSY_AFTER: Final = "lua-time-limit"
READ_ONLY: Final = "replica-read-only"
REDIS_SETTINGS: Final = (
    BUSY_AFTER,
    READ_ONLY,
    "appendonly",
    "appendfsync",
    "no-appendfsync-on-rewrite",
)
MARIADB_SETTINGS: Final = (
    "read_only",
    "version",
    "sync_binlog",
    "innodb_flush_log_at_trx_commit",
    "log_slave_updates",
    "slave_skip_errors",
    "event_scheduler",
    "rpl_semi_sync_master_enabled",
    "rpl_semi_sync_master_timeout",
)
FILTERS: Final = (
    "binlog_do_db",
    "binlog_ignore_db",
    "replicate_do_db",
    "replicate_do_table",
    "replicate_ignore_db",
    "replicate_ignore_table",
    "replicate_wild_do_table",
    "replicate_wild_ignore_table",
)
"""A replica counts as complete without the rows that these omit. 10.11 hides the first two."""
SEMI_SYNC_AT_START: Final = "rpl_semi_sync_slave_enabled at the start"
"""Older versions of MariaDB treat this like `init_rpl_role = SLAVE`."""
PRIVILEGED_EVENTS: Final = "scheduled events that ignore read_only"
"""They go on writing on a demoted server."""
REPLICATED_EVENTS: Final = "scheduled events that replication has disabled"
"""They stay disabled on a promoted server."""
FOREVER_MS: Final = 4_294_967_295
LONG_MS: Final = 86_400_000
"""A semi-synchronous timeout from which an operator is assumed to react first."""
POWER: Final = "a power failure"


class UnsafeSetting(NamedTuple):
    event: str
    """What loses the writes."""
    correction: str
    """The line that the server's configuration needs, or must not have."""
    verb: Literal["set", "remove"] = "set"


NEW_MYSQL: Final = UnsafeSetting("a failover", "")
"""No setting makes MySQL 8.4 accept `CHANGE MASTER` and `START SLAVE`, which its agent sends."""
IDLE_EVENTS: Final = UnsafeSetting("a promotion", "")
"""This loses no acknowledged write, so it is described only if nothing else is wrong."""


def is_new_mysql(version: str) -> bool:
    """`version` is that variable, or the output of `mysqld --version`."""
    found = re.search(r"(?:^|Ver )(\d{1,4})\.(\d{1,4})", version)
    return bool(found and "MariaDB" not in version and (int(found[1]), int(found[2])) >= (8, 4))


def unsafe_settings(plan: ServicePlan, values: Mapping[str, str]) -> list[UnsafeSetting]:
    """Judge the `values` that the server has reported. It may not have every setting."""
    return list(_of_redis(plan, values) if plan.is_redis else _of_mariadb(plan, values))


def describe(found: list[UnsafeSetting]) -> tuple[str, str]:
    """Return the risk and the remedy, as phrases."""
    if NEW_MYSQL in found:
        risk = "cannot replicate, because its OCF agent does not support MySQL 8.4 or later"
        return risk, "use MySQL 8.0 or MariaDB"
    if found == [IDLE_EVENTS]:
        risk = "does not run its scheduled events when it is promoted here"
        return risk, "see docs/mariadb.md#scheduled-events"
    found = [one for one in found if one != IDLE_EVENTS]
    events = " or ".join(dict.fromkeys(one.event for one in found))
    steps = (
        f"{verb} " + ", ".join(f"`{one.correction}`" for one in found if one.verb == verb)
        for verb in dict.fromkeys(one.verb for one in found)
    )
    return f"can lose writes in {events}", " and ".join(steps)


def _of_redis(plan: ServicePlan, values: Mapping[str, str]) -> Iterator[UnsafeSetting]:
    if values.get("appendonly") == "no":
        yield UnsafeSetting(POWER, "appendonly yes")
    if values.get("appendfsync") == "no":
        yield UnsafeSetting(POWER, "appendfsync everysec")
    if values.get("no-appendfsync-on-rewrite") == "yes":
        yield UnsafeSetting(POWER, "no-appendfsync-on-rewrite no")
    if plan.is_builtin and values.get(READ_ONLY) == "no":
        yield UnsafeSetting("a switchover", f"{READ_ONLY} yes")


def _omissions(values: Mapping[str, str]) -> Iterator[UnsafeSetting]:
    """Find what makes a MariaDB replica differ from its primary although it has no lag."""
    if values.get("log_slave_updates") == "OFF":
        yield UnsafeSetting("a failover", "log_slave_updates = ON")
    if values.get("slave_skip_errors", "OFF") != "OFF":
        yield UnsafeSetting("a failover", "slave_skip_errors = OFF")
    for name in filter(values.get, FILTERS):
        yield UnsafeSetting("a failover", name, "remove")
    if values.get(REPLICATED_EVENTS, "0") != "0":
        yield IDLE_EVENTS


def _of_mariadb(plan: ServicePlan, values: Mapping[str, str]) -> Iterator[UnsafeSetting]:
    if plan.engine == "mysql" and is_new_mysql(values.get("version", "")):
        yield NEW_MYSQL
    if values.get("sync_binlog", "1") != "1":
        yield UnsafeSetting(POWER, "sync_binlog = 1")
    is_semi_sync = plan.engine == "mariadb"
    flush = "3" if is_semi_sync else "1"  # its crash recovery rolls back what is only prepared
    if values.get("innodb_flush_log_at_trx_commit", flush) not in (flush, "3"):
        yield UnsafeSetting(POWER, f"innodb_flush_log_at_trx_commit = {flush}")
    if values.get(PRIVILEGED_EVENTS, "0") != "0":
        yield UnsafeSetting("a switchover", "event_scheduler = OFF")
    yield from _omissions(values)
    if plan.is_builtin and values.get("read_only", "OFF") != "OFF":
        return  # the promotion makes the remaining settings
    if not is_semi_sync:
        # `init_rpl_role` is not a variable. It shows only in this status.
        if values.get("Rpl_status", "").endswith("SLAVE"):
            yield UnsafeSetting("a crash", "init_rpl_role = MASTER")
        if values.get(SEMI_SYNC_AT_START) == "ON":
            yield UnsafeSetting("a crash", "rpl_semi_sync_slave_enabled = OFF")
        return
    if values.get("rpl_semi_sync_master_enabled") == "OFF" and not plan.synchronous_fallback:
        yield UnsafeSetting("a failover", "rpl_semi_sync_master_enabled = ON")
    timeout = values.get("rpl_semi_sync_master_timeout", "")
    if timeout.isdecimal() and int(timeout) < LONG_MS:
        yield UnsafeSetting("a failover", f"rpl_semi_sync_master_timeout = {FOREVER_MS}")
