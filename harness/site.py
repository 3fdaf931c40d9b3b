"""Systemd machines with the addresses of the manual, each with a disk, and a client.

The machines are overlays of this one, with `make install` on top. They share one subnet, whose
router is the client, unless `Site.connect` rewires them.
"""

import itertools
import json
import os
import re
import shutil
import socket
import subprocess
import tempfile
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from harness.disks import Disk
from harness.guide import ADDRESSES, LOGIN, steps
from harness.lab import FaultLab
from harness.network_faults import NetworkFaults
from harness.processes import REPOSITORY
from harness.systemd import INTERFACE, Systemd, booted, cgroup_of
from watchdog.cli.demo.lab import NETNS_FOLDER, Interrupt, LabError, bridge_port, run
from watchdog.cli.demo.observer import inside
from watchdog.cli.demo.scenario import built

CLIENT: Final = "client"
CLIENT_ADDRESS: Final = "10.0.0.1"
BRIDGE_ADDRESS: Final = "10.0.0.2"
DISK_SIZE: Final = 8 << 30
"""The image is a sparse file."""
LOSS_PERCENT: Final = 30
COMMAND_S: Final = 600
_serial = itertools.count()


@dataclass(frozen=True)
class Machine:
    name: str
    systemd: Systemd
    disk: Disk
    """Has every file that the machine writes, except in /run and /tmp."""
    cgroup: Path

    def attempt(self, script: str) -> subprocess.CompletedProcess[str]:
        command = self.systemd.command(*LOGIN, "bash", "-eo", "pipefail", "-c", script)
        return subprocess.run(
            command,
            input="",
            capture_output=True,
            text=True,
            timeout=COMMAND_S,
            check=False,
            start_new_session=True,  # Ctrl-C must not stop a command that undoes a fault
        )

    def run(self, script: str) -> str:
        done = self.attempt(script)
        if done.returncode:
            raise LabError(f"{self.name}# {script}\n{done.stdout}{done.stderr}")
        return done.stdout

    def write(self, path: str, text: str, mode: str = "w") -> None:
        with (self.systemd.root / path.lstrip("/")).open(mode, encoding="utf-8") as file:
            file.write(text)

    def pids(self, *names: str) -> list[int]:
        """Return the processes with one of these names, or all."""
        found = []
        for directory, _, _ in os.walk(self.cgroup):
            with suppress(OSError):
                for pid in Path(directory, "cgroup.procs").read_text("ascii").split():
                    with suppress(OSError):
                        name = Path(f"/proc/{pid}/comm").read_text("utf-8").strip()
                        found += [int(pid)] if name in names or not names else []
        return found

    def status(self) -> tuple[int, dict[str, Any]]:
        """Return the exit code of `quorumdog status`, and its reply if there is one."""
        done = self.attempt("quorumdog status --json")
        return done.returncode, json.loads(done.stdout or "{}")

    @contextmanager
    def paused(self) -> Iterator[None]:
        (self.cgroup / "cgroup.freeze").write_text("1")
        try:
            yield
        finally:
            (self.cgroup / "cgroup.freeze").write_text("0")

    def is_paused(self) -> bool:
        return "frozen 1" in (self.cgroup / "cgroup.events").read_text()


@dataclass(frozen=True)
class Site:
    lab: FaultLab
    network: NetworkFaults
    machines: Mapping[str, Machine]
    interrupt: Interrupt
    folder: Path
    cleanup: ExitStack

    def run(self, nodes: str, script: str) -> None:
        """Run a script on these machines at once."""
        self.interrupt.check()
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda node: self.machines[node].run(script), nodes))

    def ip(self, host: str, *commands: str) -> None:
        """Run `ip` commands on a machine or on the client."""
        for command in commands:
            run(["nsenter", f"--net={self._namespace(host)}", "ip", *command.split()])

    def _namespace(self, host: str) -> Path:
        if host == CLIENT:
            return NETNS_FOLDER / self.lab.places[CLIENT].namespace
        return Path(f"/proc/{self.machines[host].systemd.pid}/ns/net")

    def connect(self, host: str, interface: str, bridge: str, *addresses: str) -> None:
        """Attach an interface to a bridge, and replace its addresses. Either may be new."""
        link, devices = ["ip", "-n", self.lab.network, "link"], self.devices()
        port = bridge_port(cable_name(host, interface))
        if bridge not in devices:
            run([*link, *f"add name {bridge} up type bridge mcast_snooping 0".split()])
        if port not in devices:
            peer = f"name {port} netns {self.lab.network}"
            self.ip(host, f"link add {interface} up type veth peer {peer}")
        run([*link, "set", port, "up", "master", bridge])
        self.ip(host, f"address flush dev {interface} scope global")
        for address in addresses:
            self.ip(host, f"address add {address} dev {interface} {'nodad' * (':' in address)}")

    def devices(self) -> dict[str, Any]:
        """Return the bridges and their ports by name, as ip(8) describes them."""
        links = json.loads(run(["ip", "-n", self.lab.network, "-j", "link"]))
        return {link["ifname"]: link for link in links}

    def cables(self, *hosts: str) -> list[str]:
        """Return all links of these hosts, by the names that `network` accepts."""
        names = (device.removeprefix(bridge_port("")) for device in self.devices())
        return [name for name in names if name.partition("-")[0] in hosts]

    def client_socket(self, kind: int = socket.SOCK_STREAM) -> socket.socket:
        return inside(self.lab.places[CLIENT].namespace, lambda: socket.socket(type=kind))

    def copy_example(self, example: str) -> None:
        for machine in self.machines.values():
            shutil.copytree(REPOSITORY / "examples" / example, machine.systemd.root / "srv/example")

    def follow_readme(self, heading: str = "Set up") -> None:
        """Execute a section of the example that was copied."""
        for step in steps(heading, self.machines["a"].systemd.root / "srv/example/README.md"):
            if copied := re.search(r"scp -p /(\S+)", step.command):  # there is no SSH server
                source = self.machines[step.nodes[0]].systemd.root / copied[1]
                targets = set(re.findall(r"[\d.]+", step.command))
                for machine in self.machines.values():
                    if targets & set(machine.run("hostname -I").split()):
                        shutil.copy(source, machine.systemd.root / copied[1])
            else:
                self.run("".join(step.nodes), f"cd /srv/example; {step.command}")

    def create_databases(self, nodes: str) -> None:
        """Repeat the setup of Debian 12's package, and let the client in without a password."""
        self.run(
            nodes,
            "make-ssl-cert generate-default-snakeoil --force-overwrite;"
            "pg_dropcluster --stop 15 main; pg_createcluster --locale=C.UTF-8 15 main -- --no-sync;"
            f"echo host app app {CLIENT_ADDRESS}/32 trust >>/etc/postgresql/15/main/pg_hba.conf;"
            "systemctl daemon-reload; systemctl start postgresql@15-main",
        )

    def save_logs(self, folder: Path) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        for name, machine in self.machines.items():
            (folder / f"{name}.log").write_text(machine.systemd.log(), encoding="utf-8")
            logs = machine.systemd.root / "var/log"
            for file in (*logs.glob("postgresql/*.log"), *logs.glob("redis/*.log")):
                shutil.copyfile(file, folder / f"{name}-{file.name}")


def cable_name(host: str, interface: str) -> str:
    return host if interface == INTERFACE else f"{host}-{interface}"


@contextmanager
def create_site(nodes: str, stage: Path, interrupt: Interrupt) -> Iterator[Site]:
    """Boot one machine for each letter. A process can have only one site at a time."""
    lab = FaultLab(f"qs{os.getpid()}x{next(_serial)}", [CLIENT])
    with ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory("", "quorumdog-site-", "/var/tmp"))
        stack.enter_context(built(lab))
        lab.add_address(CLIENT, f"{CLIENT_ADDRESS}/24")
        run(["ip", "-n", lab.network, "address", "add", f"{BRIDGE_ADDRESS}/24", "dev", "br0"])
        machines = {node: _boot(Path(folder, node), stage, lab, stack) for node in nodes}
        yield Site(lab, NetworkFaults(lab, LOSS_PERCENT), machines, interrupt, Path(folder), stack)


def _boot(folder: Path, stage: Path, lab: FaultLab, stack: ExitStack) -> Machine:
    folder.mkdir()
    name, disk = folder.name, Disk(folder / "image", folder / "machine")
    stack.callback(disk.remove)
    disk.make(DISK_SIZE, has_journal=True)
    machine = Machine(name, stack.enter_context(booted(folder, stage)), disk, cgroup_of(folder))
    machine.run(f"ip link delete {INTERFACE}; hostname {name}; rm -f /etc/hosts /etc/resolv.conf")
    machine.write("/etc/hosts", f"127.0.0.1 localhost\n127.0.1.1 {name}\n")
    machine.write("/etc/resolv.conf", "")
    cable = f"{bridge_port(name)} up master br0 type veth peer name {INTERFACE}"
    run(["ip", "-n", lab.network, "link", "add", *cable.split(), "netns", str(machine.systemd.pid)])
    machine.run(f"ip address add {ADDRESSES[name]}/24 dev {INTERFACE}; ip link set {INTERFACE} up")
    return machine
