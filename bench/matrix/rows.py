"""The rows of the matrix. To add one, write its setup and list it in `ROWS`."""

import json
import shlex
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from bench.ha import patroni
from bench.matrix import networks, servers
from bench.matrix.fencing import add_controller
from harness.bgp import VIPS as BGP_VIPS
from harness.clouds import FLOATING_IP
from harness.guide import ADDRESSES, VIP
from harness.site import CLIENT_ADDRESS, Site
from harness.site_clients import SCHEMA, Request, get_page, insert, inserted
from watchdog.cli.demo.lab import run

DAEMON: Final = ("guardian", "sentinel", "node", "history")
SCALE: Final = 3
LARGE: Final = "shared_buffers = 1280MB\ncheckpoint_timeout = 30s\n"
"""Ten times Debian's buffers, and the shortest interval, so that every cell meets a checkpoint."""
AS_POSTGRES: Final = "cd /; runuser -u postgres --"
HEALTHY: Final = "quorumdog wait --healthy --timeout 5s"
LAGGING: Final = (
    "SELECT count(*) FROM pg_stat_replication WHERE replay_lsn IS DISTINCT FROM sent_lsn"
)
CAUGHT_UP: Final = f"{AS_POSTGRES} psql -Atc '{LAGGING}' | grep -x 0"
"""A standby that was disconnected counts as healthy while TCP still waits to retransmit."""
BFD_IS_UP: Final = "birdc show bfd sessions | grep -cw Up | grep -x 2"
KEEPALIVED: Final = f"""
global_defs {{
    vrrp_version 3
    script_user root
    enable_script_security
}}
vrrp_script runs {{
    script "/usr/bin/pgrep -x haproxy"
    interval 1
    fall 1
}}
vrrp_script responds {{
    script "/usr/bin/curl -fs http://127.0.0.1:8404/health"
    interval 1
    fall 3
}}
vrrp_instance VIP {{
    state BACKUP
    nopreempt
    interface eth0
    virtual_router_id 51
    advert_int 0.33
    virtual_ipaddress {{
        {VIP}/24
    }}
    track_script {{
        runs
        responds
    }}
}}
"""
"""The checks of the HAProxy example. A backup waits 3.6 intervals: our 1.2 s after a silent cut."""


class Vip(NamedTuple):
    """An address for which at most one server may answer on its own link."""

    address: str
    interface: str = "eth0"
    ping_from: str = ""
    """The source of the pings that test a routed address. Without one, ARP tests it."""


class Row(NamedTuple):
    set_up: Callable[[Site], None]
    service: str
    """The name of the service's processes; empty if the kernel serves the clients."""
    helpers: tuple[str, ...]
    units: str
    """What an operator starts on a server after a fault."""
    machines: str = "abc"
    servers: str = "ab"
    addresses: tuple[str, ...] = (VIP,)
    vips: tuple[Vip, ...] = (Vip(VIP),)
    client_address: str = CLIENT_ADDRESS
    request: Request = get_page
    stored: Callable[[Site, str], set[int] | None] | None = None
    """Reads the numbers of the requests back, if they are writes."""
    is_synchronous: bool = False
    is_exclusive: bool = False
    """The service does not run on a standby."""
    load: str = ""
    """A command that the client repeats in the background."""
    peer: str = ""
    """The process name of the cluster manager, unless that is quorumdog."""
    healthy: str = HEALTHY
    """A command that succeeds on every server when the cluster has healed."""


def _example(name: str, site: Site) -> None:
    site.copy_example(name)
    site.follow_readme()


def _haproxy(site: Site) -> None:
    site.run("c", "touch /var/www/html/node.txt")
    _example("haproxy", site)


def _external_lifecheck(site: Site) -> None:
    site.run("abc", "ln -sT /opt/quorumdog/share /usr/share/quorumdog")  # as in the package
    _example("external-lifecheck", site)


def _shared_disk(site: Site) -> None:
    image = str(site.folder / "shared")
    run(["truncate", "--size=16M", image])
    device = run(["losetup", "--find", "--show", image]).strip()
    site.cleanup.callback(run, ["losetup", "--detach", device])
    numbers = run(["stat", "--format=0x%t 0x%T", device])
    site.run("ab", f"mkdir -p /dev/disk/by-id; mknod /dev/disk/by-id/wwn-CHANGE-ME b {numbers}")
    site.run("ab", "ip route add 10.0.1.0/24 dev eth0")
    site.run("ab", "echo 'add_header X-Proxy $hostname;' >/etc/nginx/conf.d/name.conf")
    add_controller(site, "a", "10.0.1.11")
    add_controller(site, "b", "10.0.1.12")
    _example("shared-disk", site)
    site.run("ab", "! mountpoint /srv/shared || touch /srv/shared/node.txt")


def _fill(site: Site, scale: int) -> None:
    site.run("a", f"{AS_POSTGRES} psql app -c {shlex.quote(SCHEMA)}")
    site.run("a", f"{AS_POSTGRES} env PGOPTIONS=--role=app pgbench -iq -s {scale} app")
    site.run("a", f"{AS_POSTGRES} psql -c CHECKPOINT")


def _postgresql(site: Site, *, is_synchronous: bool = False, is_large: bool = False) -> None:
    site.create_databases("ab")
    site.copy_example("postgresql")
    if is_synchronous:
        site.run("abc", "echo 'synchronous_fallback = true' >>/srv/example/quorumdog.conf")
        site.run("a", "sed -i 's/prepare --yes/& --synchronous 1/' /srv/example/README.md")
    for node in "ab" if is_large else "":
        site.machines[node].write("/etc/postgresql/15/main/postgresql.conf", LARGE, "a")
    site.follow_readme()
    _fill(site, SCALE * 10 if is_large else SCALE)


def _start_haproxy(site: Site, nodes: str) -> None:
    site.run(nodes, "cp /srv/example/haproxy.cfg /etc/haproxy/; systemctl restart haproxy")


def _postgresql_haproxy(site: Site) -> None:
    site.create_databases("abc")
    rule = f"host app app {ADDRESSES['d']}/32 trust"
    site.run("abc", f"echo {rule} >>/etc/postgresql/15/main/pg_hba.conf")
    _example("postgresql-haproxy", site)
    _fill(site, SCALE)
    _start_haproxy(site, "d")


def _keepalived(site: Site) -> None:
    site.copy_example("haproxy")
    site.run("c", "touch /var/www/html/node.txt; systemctl start nginx")
    _start_haproxy(site, "ab")
    for node in "ab":
        site.machines[node].write("/etc/keepalived/keepalived.conf", KEEPALIVED)
    site.run("ab", "systemctl start keepalived")


def _patroni(site: Site) -> None:
    patroni.install()
    addresses, home = {node: ADDRESSES[node] for node in "abc"}, Path("/var/lib/postgresql")
    start = "systemd-run -p Restart=on-failure -p StandardOutput=append:/run/out --uid=postgres"
    for node in addresses:
        site.run(node, f"{start} -u dcs {shlex.join(patroni.etcd_command(node, addresses, home))}")
    for node in "ab":
        content = patroni.configuration(node, addresses, home / "data", patroni.TUNED)
        content["postgresql"]["pg_hba"] = [
            f"{rule} trust" for rule in ("local all all", "host all,replication all all")
        ]
        site.machines[node].write("/run/patroni.json", json.dumps(content))
        site.run(node, "chown postgres /run/patroni.json; install -do postgres /run/postgresql")
        site.run(node, f"{start} -u ha -p KillMode=process {patroni.PROGRAM} /run/patroni.json")
        url = f"http://{addresses['a']}:{patroni.API}/primary"
        site.run(node, f"curl -fs --retry 90 --retry-delay 1 --retry-all-errors {url}")
    site.run("a", f"{AS_POSTGRES} psql -c 'create user app' -c 'create database app owner app'")
    _fill(site, SCALE)


_DATABASE: Final = Row(
    _postgresql,
    "postgres",
    (*DAEMON, "keeper"),
    "quorumdog",
    request=insert,
    stored=inserted,
    healthy=f"{HEALTHY}; {CAUGHT_UP}",
)
_REDIS: Final = Row(
    servers.redis,
    "redis-server",
    (*DAEMON, "runner"),
    "quorumdog",
    request=servers.REDIS.write,
    stored=servers.REDIS.stored,
    healthy=f"{HEALTHY}; {servers.REDIS_IS_STEADY}",
)
_SENTINEL: Final = _REDIS._replace(
    set_up=servers.sentinel,
    helpers=(),
    units="redis-server sentinel",
    addresses=(ADDRESSES["a"], ADDRESSES["b"]),
    vips=(),
    peer="redis-sentinel",
    healthy=f"{servers.REDIS_IS_STEADY}; {servers.SENTINEL_IS_READY}",
)
_MARIADB: Final = _REDIS._replace(
    set_up=servers.mariadb,
    service="mariadbd",
    request=servers.MARIADB.write,
    stored=servers.MARIADB.stored,
    is_synchronous=True,
    healthy=f"{HEALTHY}; {servers.MARIADB_IS_STEADY}",
)
_CHECKED: Final = (*DAEMON, "lifecheck")
ROWS: Final = {
    "postgresql": _DATABASE,
    "postgresql-sync": _DATABASE._replace(
        set_up=partial(_postgresql, is_synchronous=True), is_synchronous=True
    ),
    "postgresql-large": _DATABASE._replace(
        set_up=partial(_postgresql, is_synchronous=True, is_large=True),
        is_synchronous=True,
        load=f"timeout 12 pgbench -nN -c 4 -R 200 -T 10 -h {VIP} -U app app",
    ),
    "postgresql-haproxy": _DATABASE._replace(
        set_up=_postgresql_haproxy,
        helpers=(*_DATABASE.helpers, "web"),
        machines="abcd",
        servers="abc",
        addresses=(f"{ADDRESSES['d']} port=5000",),
        vips=(),
    ),
    "patroni": _DATABASE._replace(
        set_up=_patroni,
        helpers=(),
        units="dcs ha",
        addresses=(ADDRESSES["a"], ADDRESSES["b"]),
        vips=(),
        peer="patroni",
        healthy=f"curl -fs -m 5 $(hostname -I | xargs):{patroni.API}/patroni | grep streaming;"
        + CAUGHT_UP,
    ),
    "redis": _REDIS,
    "redis-large": _REDIS._replace(set_up=partial(servers.redis, is_large=True)),
    "sentinel": _SENTINEL,
    "sentinel-large": _SENTINEL._replace(set_up=partial(servers.sentinel, is_large=True)),
    "mariadb": _MARIADB,
    "mariadb-large": _MARIADB._replace(set_up=partial(servers.mariadb, is_large=True)),
    "haproxy": Row(_haproxy, "haproxy", _CHECKED, "haproxy quorumdog"),
    "keepalived": Row(
        _keepalived,
        "haproxy",
        (),
        "haproxy keepalived",
        peer="keepalived",
        healthy="curl -fs -m 1 http://127.0.0.1:8404/health; sleep 2; pidof keepalived",
    ),
    "pair": Row(partial(_example, "pair"), "nginx", _CHECKED, "nginx quorumdog", machines="ab"),
    "shared-disk": Row(
        _shared_disk, "nginx", (*_CHECKED, "runner"), "quorumdog", is_exclusive=True
    ),
    "external-lifecheck": Row(
        _external_lifecheck, "nginx", DAEMON, "nginx quorumdog external-lifecheck", servers="abc"
    ),
    "firewall-pair": Row(
        networks.firewall_pair,
        "",
        (*_CHECKED, "scripts"),
        "conntrackd quorumdog",
        machines="abd",
        addresses=(networks.OUTSIDE_SERVER,),
        vips=(Vip(networks.INSIDE_VIP), Vip(networks.OUTSIDE_VIP, "eth1")),
        client_address=ADDRESSES["c"],
    ),
    "bgp": Row(
        networks.bgp,
        "nginx",
        (*_CHECKED, "scripts"),
        "bird nginx quorumdog",
        machines="abcd",
        servers="abc",
        addresses=(BGP_VIPS[0],),
        vips=(Vip(BGP_VIPS[0], ping_from=CLIENT_ADDRESS),),
        healthy=f"{BFD_IS_UP}; {HEALTHY}",
    ),
    "cloud-address": Row(
        networks.cloud_address,
        "nginx",
        _CHECKED,
        "nginx quorumdog",
        addresses=(FLOATING_IP,),
        vips=(Vip(FLOATING_IP, ping_from=networks.CLOUD_ROUTER),),
        client_address=networks.CLOUD_ROUTER,
    ),
}
