"""Debian's agents and init scripts, with real servers, on two nodes and a witness.

Each node has its own mounts and its own /run, as a machine has.
"""

import os
import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from harness.cluster import run_cluster
from harness.processes import put_script
from tests.system.operator_actions import expect_no_complaints, quorumdog
from tests.system.services.managed import AGENT, FENCE, Managed, table
from watchdog.cli.demo.lab import VIP, LabError, run
from watchdog.cli.demo.scenario import RunningNode
from watchdog.guardian.resources import service_groups

MEMBERS = ("alpha", "beta")
MACHINE = """
mount -t tmpfs -o mode=755,noexec none /run
mount -t tmpfs none /var/log/nginx
mount --bind "$0/init.conf" /etc/nginx/nginx.conf
exec "$@"
"""
NGINX = """
pid {pid};
error_log /var/log/nginx/error.log;
events {{}}
http {{ access_log off; server {{ listen {port}; root {root}; }} }}
"""
WEB = """
[service.data]
agent = "ocf:heartbeat:Filesystem"
params = { device = "DEVICE", directory = "{home}/disk", fstype = "ext4", force_unmount = false }
before_vip = true
[service.web]
agent = "ocf:heartbeat:nginx"
params = { configfile = "{home}/agent.conf" }
after = ["data"]
every = "1h"
"""
MIXED = """
[service.dummy]
agent = "ocf:heartbeat:Dummy"
every = "500ms"
[service.role]
agent = "ocf:heartbeat:Stateful"
[service.init]
agent = "lsb:nginx"
every = "1h"
restarts = 1
""" + table("app", 'after = ["dummy"]')
REDIS = """
[service.redis]
agent = "ocf:heartbeat:redis"
params = { config = "{home}/redis.conf" }
"""
CHECKED = """hang_timeout = "10s"
[check.ping]
command = ["/usr/bin/env", "redis-cli", "ping"]
every = "1s"
timeout = "900ms"
fails = 2
"""
REDIS_CONF = "dir /run/redis\nprotected-mode no\nrepl-diskless-sync-delay 0\n"
GET = """
import http.client, sys
connection = http.client.HTTPConnection(sys.argv[1], timeout=5)
connection.request("GET", "/page")
print(connection.getresponse().read().decode())
"""


@contextmanager
def machines(tables: str, cluster: str = "", before_start=lambda lab: None) -> Iterator[Managed]:
    """Run the nodes. No process of a service is left afterwards."""
    nodes = {"gamma": 'role = "witness"'}
    with run_cluster(3, start=False, nodes=nodes, tables=tables, cluster=cluster) as made:
        lab = Managed(made)
        put_script(lab.shared / "fence", FENCE)
        before_start(lab)
        try:
            for name in made.names:
                boot(lab, name)
            yield lab
        finally:
            for name in made.names:
                made.cluster.running[name].kill()
                root = lab.groups(name).root
                lab.wait(lambda root=root: not service_groups.kill(root))
                service_groups.remove(root)


def boot(lab: Managed, name: str) -> None:
    """Write the files of a node, and start it."""
    home, cluster = lab.file(name, ""), lab.cluster.cluster
    put_script(home / "agent", AGENT)
    config = cluster.config(name)
    config.write_text(config.read_text().replace("{shared}", str(lab.shared)))
    for file, text in {
        "agent.conf": NGINX.format(pid="/run/web.pid", port=80, root=home / "disk"),
        "init.conf": NGINX.format(pid="/run/nginx.pid", port=80, root=home),
        "redis.conf": REDIS_CONF,
        "page": name,
    }.items():
        (home / file).write_text(text)
        (home / file).chmod(0o644)
    daemon = [sys.executable, "-I", "-m", "watchdog", "run", "--config", str(config)]
    private = ["unshare", "--mount", "sh", "-ec", MACHINE, str(home), *daemon]
    cluster.running[name] = RunningNode(cluster.lab.command(name, private), cluster.log(name), {})


def seen_by(lab: Managed, node: str, path: object) -> Path:
    """Return a path as that node sees it."""
    return Path(f"/proc/{lab.cluster.guardian_pid(node)}/root{path}")


def ask(lab: Managed, node: str, *words: str) -> str:
    """Return the output of a client in the network of a node; "" if it fails."""
    try:
        return run(lab.cluster.cluster.lab.command(node, words)).strip()
    except LabError:
        return ""


def page(lab: Managed) -> str:
    """Return what the VIP serves."""
    return ask(lab, "gamma", sys.executable, "-c", GET, VIP)


def ready(lab: Managed) -> tuple[str, str]:
    """Wait until all services run. Return the coordinator and the standby."""
    lab.wait(lambda: all(lab.view(name)["list"] for name in MEMBERS))
    leader = lab.cluster.wait_healthy(120)
    return leader, next(name for name in MEMBERS if name != leader)


def kill(lab: Managed, node: str, pid_file: str) -> None:
    """SIGKILL a main process. A subreaper has adopted it, and leaves no zombie."""
    pid = int(seen_by(lab, node, pid_file).read_text())
    parent = Path(f"/proc/{pid}/status").read_text().partition("PPid:")[2].split()[0]
    assert f"/{lab.groups(node).name}/reapers/" in Path(f"/proc/{parent}/cgroup").read_text()
    os.kill(pid, signal.SIGKILL)
    lab.wait(lambda: not Path(f"/proc/{pid}").exists())


def wait_restart(lab: Managed, node: str, service: str, starts: int = 2) -> None:
    """Wait until the service runs again on the same node."""
    lab.wait(lambda: lab.row(node, service).items() >= {("state", "running"), ("starts", starts)})


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[str]:
    """A loop device with a file system."""
    run(["mkfs.ext4", "-q", str(tmp_path / "image"), "16M"])
    device = run(["losetup", "--find", "--show", str(tmp_path / "image")]).strip()
    yield device
    run(["losetup", "--detach", device])


def test_nginx_moves_with_its_disk(disk: str) -> None:
    """Its workers outlive a killed main process, and would keep the port and the mount."""
    options = 'fence = ["{shared}/fence", "{node}"]\nfence_delay = "0s"'
    with machines(WEB.replace("DEVICE", disk), options) as lab:

        def mounted() -> list[str]:
            tables = {n: Path(f"/proc/{lab.cluster.guardian_pid(n)}/mounts") for n in MEMBERS}
            return [name for name, file in tables.items() if f"{disk} " in file.read_text()]

        first, second = ready(lab)
        file = seen_by(lab, first, lab.file(first, "disk/page"))
        file.write_text("shared")
        file.chmod(0o644)
        assert (page(lab), mounted()) == ("shared", [first])
        expect_no_complaints(lab.cluster)

        config = lab.cluster.cluster.config(first)
        config.write_text(config.read_text().replace('"{node}"]', '"{node}", "reloaded"]'))
        lab.command(first, "reload")

        kill(lab, first, "/run/web.pid")
        wait_restart(lab, first, "web")
        assert (page(lab), lab.row(first, "data")["starts"]) == ("shared", 1)

        lab.command(first, "switchover", "--wait")
        assert (page(lab), mounted(), lab.events()) == ("shared", [second], [])

        ready(lab)
        (lab.shared / "fence_fails").touch()
        lab.cluster.cut(second)
        lab.wait(lambda: "no power switch" in str(lab.status(first).get("alarms")))
        lab.wait(lambda: not mounted())
        (lab.shared / "fence_fails").unlink()
        lab.wait(lambda: page(lab) == "shared")
        assert (mounted(), lab.events()) == ([first], [f"fence {second} reloaded"])
        lab.cluster.expect_one_holder()


def test_mixed_agent_types_recover_from_failures_and_obey_operator_commands() -> None:
    """A failure that only the monitor sees, the commands, and a move after too many kills."""
    with machines(MIXED) as lab:

        def state(node: str, name: str) -> Path:
            return seen_by(lab, node, f"/run/resource-agents/{name}.state")

        def roles() -> list[str]:
            return [state(node, "Stateful-role").read_text().strip() for node in (first, second)]

        first, second = ready(lab)
        assert (page(lab), roles()) == (first, ["master", "slave"])
        state(first, "Dummy-dummy").unlink()
        wait_restart(lab, first, "app")

        lab.command(second, "service", "stop", "dummy", "--reason", "upgrade")
        assert lab.is_gone("app")
        shown = quorumdog(lab.cluster, first, "status")
        assert (shown.returncode, ": upgrade (" in shown.stdout) == (0, True), shown.stdout
        lab.command(second, "service", "start", "dummy")
        lab.command(second, "service", "restart", "init")

        kill(lab, first, "/run/nginx.pid")
        wait_restart(lab, first, "init", starts=3)
        kill(lab, first, "/run/nginx.pid")
        lab.serving(other_than=first)
        lab.wait(lambda: lab.row(second, "init").get("state") == "running")
        lab.wait(lambda: lab.row(second, "role").get("state") == "promoted")
        assert (page(lab), roles()) == (second, ["slave", "master"])
        assert not state(first, "Dummy-dummy").exists()
        assert "fail count 2" in " ".join(quorumdog(lab.cluster, second, "service").stdout.split())
        assert "the service init" in " ".join(quorumdog(lab.cluster, second, "why").stdout.split())
        lab.command(second, "service", "reset")
        assert ready(lab) == (second, first)
        lab.cluster.expect_one_holder()


def wait_complete(lab: Managed, leader: str, replica: str) -> None:
    """Wait until the coordinator knows that it could hand over to the replica."""
    lab.wait(lambda: replica in lab.status(leader)["failover"]["candidates"])


def test_redis_is_promoted_at_the_vip_and_the_other_one_follows() -> None:
    """Its agent asks the tools of Pacemaker for the promoted node."""
    with machines(REDIS) as lab:

        def write_and_read(value: str, replica: str) -> None:
            assert ask(lab, "gamma", "redis-cli", "-h", VIP, "append", "k", value[-1])
            lab.wait(lambda: ask(lab, replica, "redis-cli", "get", "k") == value)
            assert ask(lab, replica, "redis-cli", "role").startswith("slave")

        first, second = ready(lab)
        write_and_read("a", second)
        wait_complete(lab, first, second)
        # The agent's monitor does not notice a broken link.
        ask(lab, second, "redis-cli", "config", "set", "masterauth", "x", "masteruser", "nobody")
        ask(lab, second, "redis-cli", "client", "kill", "type", "master")
        lab.wait(lambda: lab.view(first)["list"][0]["nodes"][second]["syncing"])
        refused = quorumdog(lab.cluster, first, "switchover", "--to", second)
        assert refused.returncode
        assert "syncing" in refused.stdout + refused.stderr
        ask(lab, second, "redis-cli", "config", "set", "masterauth", "", "masteruser", "")
        wait_complete(lab, first, second)
        stall = "chain in { type filter hook input priority 0; tcp sport 6379 drop; }"
        ask(lab, second, "nft", f"table ip lag {{ {stall}; }}")
        ask(lab, first, "redis-cli", "set", "late", "kept")
        lab.wait(lambda: lab.row(second, "redis")["lag"])
        refused = quorumdog(lab.cluster, first, "switchover", "--wait")
        assert (refused.returncode, "bytes behind" in refused.stderr) == (1, True)
        ask(lab, second, "nft", "delete table ip lag")
        lab.wait(lambda: lab.row(second, "redis")["lag"] == 0)
        wait_complete(lab, first, second)
        lab.command(first, "switchover", "--wait")
        write_and_read("ab", first)
        assert ask(lab, second, "redis-cli", "get", "late") == "kept"
        facts = ask(lab, second, "redis-cli", "info", "server").split()
        run_id = next(fact for fact in facts if fact.startswith("run_id:"))
        wait_complete(lab, second, first)
        lab.cluster.cut(second)
        lab.wait(lambda: lab.row(first, "redis").get("state") == "promoted")
        assert run_id not in ask(lab, second, "redis-cli", "info", "server")
        # The agent would start it as a master, which a replica could copy.
        lab.wait(lambda: lab.row(second, "redis").get("state") == "stopped")
        lab.cluster.heal(second)
        lab.wait(lambda: lab.row(second, "redis").get("state") == "running")
        write_and_read("abc", second)
        wait_complete(lab, first, second)
        kill(lab, first, "/run/redis/redis-server.pid")
        lab.wait(lambda: lab.row(second, "redis").get("state") == "promoted")
        write_and_read("abcd", first)
        wait_complete(lab, second, first)
        shown = f"warning: on {first}, redis can lose writes in a power failure"
        lab.wait(lambda: shown in quorumdog(lab.cluster, first, "status").stdout)
        # Without its stamp, the data of the last master counts as replaced.
        lab.command(second, "service", "stop", "redis")
        lab.wait(lambda: {lab.row(x, "redis").get("state") for x in (first, second)} == {"stopped"})
        seen_by(lab, second, "/run/redis/quorumdog-dump.rdb.stamp").unlink()
        lab.command(second, "service", "start", "redis")
        lab.wait(lambda: lab.row(first, "redis").get("state") == "promoted")
        write_and_read("abcde", second)
        lab.cluster.expect_one_holder()


@pytest.mark.redis
def test_the_built_in_redis_survives_a_switchover_and_a_kill() -> None:
    with machines(REDIS.replace("ocf:heartbeat:", "builtin:")) as lab:

        def say(*words: str) -> str:
            return ask(lab, "gamma", "redis-cli", "-h", VIP, *words)

        first, second = ready(lab)
        assert say("incr", "k") == "1"
        wait_complete(lab, first, second)
        lab.command(first, "switchover", "--wait")
        assert say("incr", "k") == "2"
        lab.wait(lambda: ask(lab, first, "redis-cli", "get", "k") == "2")
        wait_complete(lab, second, first)
        assert "sync_full:0" in say("info", "stats")
        pid = say("info", "server").partition("process_id:")[2].split()[0]
        os.kill(int(pid), signal.SIGKILL)
        lab.wait(lambda: lab.row(first, "redis").get("state") == "promoted")
        assert say("incr", "k") == "3"
        lab.wait(lambda: ask(lab, second, "redis-cli", "get", "k") == "3")


@pytest.mark.redis
def test_a_frozen_redis_is_replaced_although_it_has_refused_a_handover() -> None:
    """The check fails long enough before `hang_timeout` for the handover to time out."""
    with machines(REDIS.replace("ocf:heartbeat:", "builtin:") + CHECKED) as lab:

        def say(*words: str) -> str:
            return ask(lab, "gamma", "redis-cli", "-h", VIP, *words)

        first, second = ready(lab)
        assert say("incr", "k") == "1"
        # After a diskless copy, Redis can hold back new writes for a second.
        lab.wait(lambda: ask(lab, second, "redis-cli", "get", "k") == "1")
        wait_complete(lab, first, second)
        os.kill(int(say("info", "server").partition("process_id:")[2].split()[0]), signal.SIGSTOP)
        lab.cluster.wait("a refusal", lambda: "HANDOVER_FAILED" in lab.cluster.log(first), 20)
        lab.cluster.wait(
            "the failover", lambda: lab.row(second, "redis").get("state") == "promoted", 30
        )
        assert say("incr", "k") == "2"
