"""PgBouncer and a second service on the coordinator, and a fence agent that cuts a node's power.

Each service holds a lock on a file that all nodes share, so a second instance is always noticed.
The fence agent kills every process in the target's namespace and removes its VIPs. The testbed
starts the node again when it next waits for a healthy cluster.
"""

import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from harness.cluster import VIPS, SystemCluster
from harness.deadlines import until
from harness.postgresql import AS_OWNER, postgresql
from harness.processes import binary, put_script
from tests.nemesis.order import APP, POOLER, Event
from tests.nemesis.verdict import Record
from watchdog.cli.demo.lab import INTERFACE, VIP
from watchdog.cli.demo.observer import now_ns
from watchdog.guardian.directories import group_tag_of
from watchdog.guardian.resources import service_groups

PORT: Final = 6432
FENCE_OPTION: Final = '\nfence = ["{shared}/fence"]'
TABLES: Final = f"""
[service.{POOLER}]
agent = "{{home}}/agent"
pid_file = "{{home}}/{POOLER}.pid"
before_vip = true

[service.{APP}]
agent = "{{home}}/agent"
pid_file = "{{home}}/{APP}.pid"
"""
SERVER_SETTINGS: Final = "recovery_end_command = '{home}/../record {name} promoted'\n"
PGBOUNCER_INI: Final = f"""
[databases]
postgres = host=127.0.0.1 user=postgres
[pgbouncer]
listen_addr = 0.0.0.0
listen_port = {PORT}
unix_socket_dir =
auth_type = any
pool_mode = transaction
server_login_retry = 1
log_connections = 0
log_disconnections = 0
"""
RECORD: Final = 'echo "$(date +%s%N) $*" >> "${0%/*}/events"'
COMMON: Final = """
role() {
    sql="SELECT CASE WHEN pg_is_in_recovery() THEN 'standby' ELSE 'primary' END"
    timeout 2 "$psql" -XAtq -h 127.0.0.1 -U postgres -c "$sql" 2>/dev/null || echo unknown
}
alive() { grep -qs '^State:.[RSDT]' "/proc/$(head -n 1 "$1" 2>/dev/null || echo 0)/status"; }
"""
AGENT: Final = """
name=$QUORUMDOG_SERVICE home=${0%/*}
pid=$home/$name.pid server=$home/disk/pg/postmaster.pid
record() { "$shared/record" "$QUORUMDOG_NODE" "$1" "$name" "$2"; }
case $1 in
start)
    alive "$pid" && exit
    if [ "$name" = pgbouncer ]; then
        record starting "$(role)"
        set -- $pgbouncer "$shared/pgbouncer.ini"
    else
        ip -o address | grep -q " $vip/" && record starting vip || record starting no_vip
        set -- sleep 86400
    fi
    exec 9> "$shared/$name.lock"
    flock -n 9 || record twice
    setsid "$@" >> "$home/$name.log" 2>&1 &
    echo $! > "$pid"
    exec 9>&-
    while [ "$name" = pgbouncer ] && [ -z "$(ss -Hltn "sport = $port")" ]; do
        alive "$pid" || exit 1
        sleep 0.02
    done
    record started ;;
stop)
    alive "$pid" && kill "$(cat "$pid")"
    while alive "$pid"; do sleep 0.02; done
    rm -f "$pid"
    alive "$server" && grep -q '^ready' "$server" && state=server_up || state=server_down
    record stopped "$state" ;;
status) alive "$pid" || exit 3 ;;
esac
"""
FENCE: Final = """
target=$QUORUMDOG_FENCE_NODE namespace=$prefix-$QUORUMDOG_FENCE_NODE
node=$(ip netns identify) && node=${node#"$prefix"-}
if [ -e "$shared/fence_fails" ]; then
    "$shared/record" "$node" fence_failed "$target"
    echo "the power switch does not answer"
    exit 1
fi
seen=$(role)
while pids=$(ip netns pids "$namespace") || exit 1; [ -n "$pids" ]; do
    kill -KILL $pids 2>/dev/null
done
for address in $vips; do
    ip -n "$namespace" address del "$address" dev "$interface" 2>/dev/null
done
: > "$shared/$target/off"
"$shared/record" "$node" fenced "$target" "$seen"
"""


class Pooler:
    """The agents of one cluster, and the events that they record."""

    def __init__(self, cluster: SystemCluster) -> None:
        self._cluster = cluster
        self._offset_ns = now_ns() - time.time_ns()
        self._events = cluster.folder / "events"
        self._events.touch()
        self._events.chmod(0o666)  # PostgreSQL records its promotions
        self.fence_fails: Path = cluster.folder / "fence_fails"
        """The fence agent fails while this file exists."""
        values = {
            "shared": cluster.folder,
            "prefix": cluster.lab.network.removesuffix("-net"),
            "psql": postgresql("psql"),
            "pgbouncer": " ".join([*AS_OWNER, binary("pgbouncer", "/usr/sbin")]),
            "port": PORT,
            "vip": VIP,
            "vips": " ".join(VIPS),
            "interface": INTERFACE,
        }
        head = *(f"{key}='{value}'" for key, value in values.items()), COMMON
        (cluster.folder / "pgbouncer.ini").write_text(PGBOUNCER_INI, encoding="ascii")
        put_script(cluster.folder / "record", RECORD)
        put_script(cluster.folder / "fence", *head, FENCE)
        for name in cluster.names:
            put_script(cluster.home(name) / "agent", *head, AGENT)

    def pid(self, name: str) -> int:
        """PgBouncer on a node. Raises OSError or ValueError if it has not been started."""
        return int((self._cluster.home(name) / f"{POOLER}.pid").read_text(encoding="ascii"))

    def events(self, record: Record, since_ns: int = 0) -> list[Event]:
        """The agents' events and the arrivals of the IPv4 VIP, in order."""
        lines = map(str.split, self._events.read_text(encoding="ascii").splitlines())
        found = [Event(int(at) + self._offset_ns, *words) for at, *words in lines]
        found += [Event(c.at.t, c.node, "vip") for c in record.changes if c.is_up and c.vip == VIP]
        return sorted(event for event in found if event.at_ns >= since_ns)

    def is_serving(self, name: str) -> bool:
        """True if a node reports that it runs both services."""
        services = (self._cluster.cluster.status(name) or {}).get("services") or {"list": []}
        states = [one["nodes"].get(name, {}).get("state") for one in services["list"]]
        return states == ["running", "running"]

    def power_on(self) -> None:
        """Start the fenced nodes again, unless their fault has already done so."""
        for name in self._cluster.names:
            flag = self._cluster.home(name) / "off"
            if flag.exists():
                flag.unlink()
                if self._cluster.cluster.running[name].exit_code is not None:
                    self._remove_cgroups(name)
                    self._cluster.start(name)

    def logs(self, record: Record) -> Iterator[str]:
        yield "--- agents, promotions and VIPs:"
        yield from (f"{event.at_ns / 1e9:.3f} {event}" for event in self.events(record)[-40:])

    def close(self) -> None:
        for name in self._cluster.names:
            self._remove_cgroups(name)

    def _remove_cgroups(self, name: str) -> None:
        tag = group_tag_of(str(self._cluster.home(name) / "data"))
        root = service_groups.ServiceGroups(service_groups.PREFIX + tag).root
        until(f"the services of {name} exit", lambda: not service_groups.kill(root))
        service_groups.remove(root)
