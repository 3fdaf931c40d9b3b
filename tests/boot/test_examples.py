"""Follows the READMEs of the examples. Each ends with a client that is served after a failover."""

import shlex

import pytest

from harness.fence_devices import CHASSIS, EMULATION, LAN
from harness.processes import put_script
from tests.packages.systems import create_default_cluster
from tests.packages.test_rpm import output
from tests.system.manager import INTERFACE

pytestmark = pytest.mark.root
DEVICE = "/dev/disk/by-id/wwn-CHANGE-ME"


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


def test_redis_keeps_its_data_and_accepts_writes_after_a_failover(boot_example):
    reader = boot_example("redis", "abc")
    reader.follow_to_failover()
    assert int(reader.run("a", "redis-cli get visits")) >= 42


def test_the_shared_disk_moves_and_only_the_lost_node_is_fenced(disk, boot_example):
    reader = boot_example("shared-disk", "abc")
    power = [start_bmc(reader.machines["c"], address) for address in ("10.0.1.11", "10.0.1.12")]
    for node in "ab":
        reader.run(node, f"mkdir -p /dev/disk/by-id; mknod {DEVICE} b {disk}")
        reader.run(node, f"ip route add 10.0.1.0/24 dev {INTERFACE}")
    reader.follow_to_failover()
    assert [file.read_text().strip() for file in power] == ["0", "1"]


@pytest.mark.parametrize(
    ("example", "nodes"), [("postgresql", "abc"), ("postgresql-haproxy", "abcd")]
)
def test_postgresql_keeps_its_data_and_accepts_writes_after_a_failover(
    boot_example, example, nodes
):
    reader = boot_example(example, nodes)
    for node in nodes[:-1]:
        reader.run(node, "make-ssl-cert generate-default-snakeoil --force-overwrite")
        create_default_cluster(reader.machines[node])
    reader.follow_to_failover()
    assert reader.run("a", "cd /; runuser -u postgres -- psql -Atc 'show in_hot_standby'") == "on\n"
