"""Follows the READMEs of the database and disk examples, with their files unchanged.

The machines are overlays of this one, so the programs are installed already. Each README ends with
a client that uses its data after the coordinator was disconnected.
"""

import re
import shlex
import shutil
from contextlib import ExitStack

import pytest

from harness.fence_devices import CHASSIS, EMULATION, LAN
from harness.processes import put_script
from tests.boot.guide import ADDRESSES, Reader, steps
from tests.boot.machines import connect
from tests.packages.systems import create_default_cluster
from tests.packages.test_rpm import output
from tests.support import REPOSITORY
from tests.system.manager import INTERFACE, booted

pytestmark = pytest.mark.root
EXAMPLES = REPOSITORY / "examples"
DEVICE = "/dev/disk/by-id/wwn-CHANGE-ME"


class ExampleReader(Reader):
    def run(self, node, command, answers=""):
        if copied := re.search(r"scp -p /(\S+)", command):  # the machines have no SSH server
            for name, machine in self.machines.items():
                if ADDRESSES[name] in command:
                    shutil.copy(self.machines[node].root / copied[1], machine.root / copied[1])
            return ""
        text = super().run(node, f"cd /srv/example; {command}", answers)
        assert "quorumdog check" not in command or "warning" not in text
        return text

    def follow_to_failover(self):
        page = self.machines["a"].root / "srv/example/README.md"
        self.follow(steps("Set up", page))
        if "a is COORDINATOR" not in self.run("a", "quorumdog status"):
            self.run("a", "quorumdog switchover --wait && quorumdog wait --healthy")
        self.follow(steps("Try a failover", page))
        assert self.outdated == []


@pytest.fixture
def boot(tmp_path, stage):
    def start(example, nodes):
        machines = {}
        for node in nodes:
            (tmp_path / node).mkdir()
            machine = machines[node] = stack.enter_context(booted(tmp_path / node, stage))
            machine.run("ip", "link", "delete", INTERFACE)
            machine.run("hostname", node)
            (machine.root / "etc/hosts").write_text(f"127.0.0.1 localhost\n127.0.1.1 {node}\n")
            (machine.root / "etc/resolv.conf").write_text("")
            shutil.copytree(EXAMPLES / example, machine.root / "srv/example")
        connect(machines, ADDRESSES, INTERFACE)
        return ExampleReader(machines)

    with ExitStack() as stack:
        yield start


@pytest.fixture
def disk(tmp_path):
    """The major and minor number of an empty loop device."""
    output("truncate", "--size=16M", tmp_path / "image")
    device = output("losetup", "--find", "--show", tmp_path / "image").strip()
    yield output("stat", "--format=0x%t 0x%T", device).strip()
    output("losetup", "--detach", device)


def start_bmc(machine, address):
    """Simulate a management controller, and return the file with its power state."""
    inside = f"/srv/{address}"
    folder = machine.root / inside[1:]
    folder.mkdir()
    lan = LAN.format(port=623, folder=inside).replace("127.0.0.1", address)
    (folder / "lan").write_text(lan.replace("sesame", "change-me"))
    (folder / "emulation").write_text(EMULATION)
    (folder / "power").write_text("1\n")
    put_script(folder / "chassis", CHASSIS)
    machine.run("ip", "address", "add", f"{address}/24", "dev", INTERFACE)
    simulator = shlex.split("ipmi_sim -n -c lan -f emulation -s .")
    machine.run("systemd-run", f"--working-directory={inside}", *simulator)
    machine.wait("the BMC", lambda: f"{address}:623" in machine.run("ss", "-lun"))
    return folder / "power"


def test_redis_keeps_its_data_and_accepts_writes_after_a_failover(boot):
    reader = boot("redis", "abc")
    reader.follow_to_failover()
    assert int(reader.run("a", "redis-cli get visits")) >= 42


def test_the_shared_disk_moves_and_only_the_lost_node_is_fenced(disk, boot):
    reader = boot("shared-disk", "abc")
    power = [start_bmc(reader.machines["c"], address) for address in ("10.0.1.11", "10.0.1.12")]
    for node in "ab":
        reader.run(node, f"mkdir -p /dev/disk/by-id; mknod {DEVICE} b {disk}")
        reader.run(node, f"ip route add 10.0.1.0/24 dev {INTERFACE}")
    reader.follow_to_failover()
    assert [file.read_text().strip() for file in power] == ["0", "1"]


@pytest.mark.parametrize(
    ("example", "nodes"), [("postgresql", "abc"), ("postgresql-haproxy", "abcd")]
)
def test_postgresql_keeps_its_data_and_accepts_writes_after_a_failover(boot, example, nodes):
    reader = boot(example, nodes)
    for node in nodes[:-1]:
        reader.run(node, "make-ssl-cert generate-default-snakeoil --force-overwrite")
        create_default_cluster(reader.machines[node])
    reader.follow_to_failover()
    assert reader.run("a", "cd /; runuser -u postgres -- psql -Atc 'show in_hot_standby'") == "on\n"
