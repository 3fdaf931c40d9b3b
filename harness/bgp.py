"""Runs examples/bgp: three nodes with BIRD in three subnets, and a client behind an FRR router.

The example's files are changed only where the hosts of a lab share a file system, and in the
lines of bird.conf that differ between nodes.
"""

import re
import shutil
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from itertools import groupby
from typing import Final

from harness.cluster import SLOW_ASK_MS, SystemCluster, diagnosed, open_cluster
from harness.hosts import NODES, create_hosts
from harness.journal_reader import JournalReader
from harness.lab import FaultLab
from harness.processes import REPOSITORY
from watchdog.cli.demo.lab import Interrupt, bridge_port, run
from watchdog.cli.demo.observer import ObserverSpec, now_ns
from watchdog.cli.demo.scenario import ObserverProcess, RunningNode

EXAMPLE: Final = REPOSITORY / "examples/bgp"
ROUTER: Final = "router"
VIPS: Final = ("10.0.100.1", "fd00:100::1")
SUBNETS: Final = {name: number for number, name in enumerate(NODES, 1)}
_NGINX: Final = """
daemon off; master_process off; pid nginx.pid; events {}
http { access_log off; server { listen 80; listen [::]:80; return 200; } }
"""


class RoutedLab(FaultLab):
    """Each node shares a bridge only with the router. The client stays on the lab's bridge."""

    def build(self) -> None:
        for name, number in SUBNETS.items():
            self.places[name] = replace(
                self.places[name], address=f"10.0.{number}.11", address6=f"fd00:{number}::11"
            )
        super().build()
        router = self.places[ROUTER]
        settings = (f"net.ipv{family}.conf.all.forwarding=1" for family in (4, 6))
        run(self.command(ROUTER, ["sysctl", "net.ipv6.conf.default.accept_dad=0", *settings]))
        self._in_network(*(f"route add default via {x}" for x in (router.address, router.address6)))
        for name, number in SUBNETS.items():
            self._in_network(
                f"link add br-{name} up type bridge mcast_snooping 0",
                f"link add r-{name} type veth peer name to-{name} netns {router.namespace}",
                f"link set r-{name} master br-{name} up",
            )
            self.heal(name)
            self._ip(ROUTER, f"link set to-{name} up")
            for gateway, prefix in ((f"10.0.{number}.1", 24), (f"fd00:{number}::1", 64)):
                self._ip(ROUTER, f"addr add {gateway}/{prefix} dev to-{name}")
                self._ip(name, f"route add default via {gateway}")

    def _ip(self, name: str, command: str) -> None:
        run(["ip", "-n", self.places[name].namespace, *command.split()])

    def heal(self, name: str) -> None:
        self._in_network(f"link set {bridge_port(name)} master br-{name}")


class BgpNetwork:
    """The routing daemons and web servers around `cluster`, and what its clients observe."""

    def __init__(self, cluster: SystemCluster, edits: Mapping[str, str]) -> None:
        self.cluster = cluster
        self.programs: dict[tuple[str, str], RunningNode] = {}
        """By host and name of the program."""
        self.journals = dict(
            zip(VIPS, (cluster.journal.path, cluster.folder / "ipv6.jsonl"), strict=True)
        )
        self._readers = {
            vip: JournalReader(file, has_probes=True) for vip, file in self.journals.items()
        }
        self._edits = edits

    def start(self) -> None:
        """Install the example, and start everything except quorumdog."""
        home = self.cluster.home(ROUTER)
        home.mkdir()
        shutil.chown(home, "frr")
        (home / "vtysh.conf").touch()
        self._install(ROUTER, "frr.conf", {})
        self.start_frr("zebra", "bfdd", "bgpd")
        for name in NODES:
            self._install_node(name)
            self.start_bird(name)
            nginx = ["/usr/sbin/nginx", "-e", "stderr", "-c", "nginx.conf"]
            self._start(name, [*nginx, "-p", str(self.cluster.home(name))])

    def stop(self) -> None:
        for program in self.programs.values():
            program.kill()

    def _install_node(self, name: str) -> None:
        home, number, socket = self.cluster.home(name), SUBNETS[name], self._socket(name)
        (home / "nginx.conf").write_text(_NGINX, encoding="ascii")
        (home / "bird").mkdir()
        shutil.chown(home / "bird", "bird")
        subnet = {"10.0.1.": f"10.0.{number}.", "fd00:1:": f"fd00:{number}:"}
        self._install(name, "bird.conf", subnet | {"log syslog": "log stderr"})
        options = {
            "authkey_file": self.cluster.folder / "authkey",
            "data_dir": home / "data",
            "run_dir": home / "run",
            "scheduling": self.cluster.cluster.layout.scheduling,
        }
        local = {
            "[cluster]": "[cluster]" + "".join(f'\n{key} = "{x}"' for key, x in options.items()),
            '/bird "': f'/bird -s {socket}"',
            '/birdc"': f'/birdc", "-s", "{socket}"',
        }
        self._install(name, "quorumdog.conf", local)

    def _install(self, host: str, file: str, local: Mapping[str, str]) -> None:
        text = (EXAMPLE / file).read_text(encoding="utf-8")
        for old, new in (*self._edits.items(), *local.items()):
            text = text.replace(old, new)
        (self.cluster.home(host) / file).write_text(text, encoding="utf-8")

    def _start(self, host: str, argv: Sequence[str], wrapper: Sequence[str] = ()) -> None:
        program = argv[0].rpartition("/")[2]
        # A starved routing daemon would miss its BFD deadlines.
        command = self.cluster.lab.command(host, ["nice", "-n", "-15", *wrapper, *argv])
        log = self.cluster.home(host) / f"{program}.log"
        self.programs[host, program] = RunningNode(command, log, {})

    def kill(self, host: str, program: str) -> None:
        self.programs.pop((host, program)).kill()

    # --- BIRD

    def _socket(self, name: str) -> str:
        return str(self.cluster.home(name) / "bird/ctl")

    def start_bird(self, name: str) -> None:
        files = "-s", self._socket(name), "-c", str(self.cluster.home(name) / "bird.conf")
        self._start(name, ["/usr/sbin/bird", *files, "-f", "-u", "bird", "-g", "bird"])

    def birdc(self, name: str, command: str) -> str:
        return run(["/usr/sbin/birdc", "-s", self._socket(name), command])

    # --- FRR

    def start_frr(self, *daemons: str) -> None:
        """Start daemons of the router, and load its configuration."""
        home = self.cluster.home(ROUTER)
        # `ip netns exec` has made the mounts private.
        mounts = f'mount --bind {home} /var/tmp && mount -t tmpfs run /run && exec "$@"'
        for daemon in daemons:
            files = f"--vty_socket {home} -z {home}/zserv -i {home}/{daemon}.pid -f /dev/null"
            argv = [f"/usr/lib/frr/{daemon}", "-P", "0", "--log", "stdout", *files.split()]
            socket = home / f"{daemon}.vty"
            socket.unlink(missing_ok=True)
            self._start(ROUTER, argv, ["sh", "-c", mounts, "sh"])
            self.cluster.wait(f"{daemon} listens", socket.exists, 20)
        self._vtysh("-f", str(home / "frr.conf"))

    def _vtysh(self, *arguments: str) -> str:
        home = str(self.cluster.home(ROUTER))
        return run(["vtysh", "--vty_socket", home, "--config_dir", home, *arguments])

    def router(self, *commands: str) -> str:
        return self._vtysh(*(f"--command={command}" for command in commands))

    def configure_bgp(self, *lines: str) -> None:
        self.router("configure", "router bgp 65000", *lines)

    def next_hops(self, vip: str) -> set[str]:
        """Return the nodes to which the router's kernel forwards packets for `vip`."""
        show = ["ip", "-6" if ":" in vip else "-4", "route", "show", vip]
        routes = run(self.cluster.lab.command(ROUTER, show))
        return {name for name in NODES if f"dev to-{name}" in routes}

    # --- the clients

    def answers(self, vip: str, since_ns: int = 0) -> list[tuple[int, str]]:
        """Return the time and the node of each answer that the client of `vip` has received."""
        seen = self._readers[vip].read()
        return [(x["t"], x["node"]) for x in seen if x["kind"] == "answer" and x["t"] >= since_ns]

    def has_overlap(self, old: str, since_ns: int) -> bool:
        """Return whether `old` has answered after another node.

        Addresses cannot show that, because a frozen node keeps its VIPs behind the kernel gate.
        """
        turns = (groupby(node for _, node in self.answers(vip, since_ns)) for vip in VIPS)
        return any(old in [node for node, _ in one][1:] for one in turns)

    def wait_served(self, other_than: str = "", seconds: float = 20.0) -> str:
        """Wait until one node has the only route to each VIP, and answers. Return its name."""
        since_ns, nodes = now_ns(), set[str]()

        def is_served() -> bool:
            nodes.clear()
            for vip in VIPS:
                answers = self.answers(vip, since_ns)
                nodes.add(answers[-1][1] if answers else other_than)
            is_new = len(nodes) == 1 and other_than not in nodes
            return is_new and all(self.next_hops(vip) == nodes for vip in VIPS)

        self.cluster.wait(f"a node (not {other_than}) serves the clients", is_served, seconds)
        return nodes.pop()

    def wait_settled(self) -> str:
        """Wait until all sessions are up and the cluster is healthy. Return the coordinator."""

        def is_connected(name: str) -> bool:
            if not (body := self.cluster.cluster.status(name)):
                return False
            return (
                {check["verdict"] for check in body["lifecheck"]["checks"]} == {"up"}
                and self.birdc(name, "show protocols").count("Established") == len(VIPS)
                and not re.search("Down|Init", self.birdc(name, "show bfd sessions"))
            )

        self.cluster.wait("all sessions are up", lambda: all(map(is_connected, NODES)), 60)
        self.cluster.wait_healthy()
        return self.wait_served()


@contextmanager
def run_bgp(
    edits: Mapping[str, str] | None = None,
    ask_every_ms: int = SLOW_ASK_MS,
    interrupt: Interrupt | None = None,
) -> Iterator[BgpNetwork]:
    """Run the example with a client for each VIP. `edits` replaces texts in its files."""
    example = "".join(file.read_text(encoding="utf-8") for file in EXAMPLE.iterdir())
    assert all(old in example for old in edits or ()), f"the example lacks a text of {edits}"
    with (
        create_hosts(outsiders=(ROUTER,), interrupt=interrupt, lab_type=RoutedLab) as hosts,
        ExitStack() as surroundings,
        open_cluster(hosts) as cluster,
    ):
        network = BgpNetwork(cluster, edits or {})
        surroundings.callback(network.stop)
        nodes = {at.nsid: (at.name, at.namespace) for at in hosts.lab.places.values()}
        for vip, journal in network.journals.items():
            spec = ObserverSpec(str(journal), hosts.lab.network, nodes, (vip,), ask_every_ms)
            surroundings.callback(ObserverProcess(spec).close)
        cluster.journal.write("start", mode="test", vips=list(VIPS), nodes=list(NODES))
        with diagnosed(cluster, cluster.expect_not_too_many):
            network.start()
            cluster.cluster.start_all()
            yield network
