"""Follows the READMEs of the examples. Each ends with a client that is served after a failover."""

import json
import shlex

import pytest

from harness.fence_devices import CHASSIS, EMULATION, LAN
from harness.guide import VIP
from harness.processes import put_script
from harness.systemd import INTERFACE
from tests.packages.systems import create_default_cluster
from tests.packages.test_rpm import output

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


def test_the_vip_leaves_an_haproxy_that_stops_or_hangs_but_not_one_that_reloads(boot_example):
    reader = boot_example("haproxy", "abc")
    reader.follow_to_failover()
    request = f"curl -fsI -m 1 http://{VIP}/"
    reader.run("a", "systemctl reload haproxy; sleep 4")  # longer than the checks need to fail
    assert "x-proxy: a" in reader.run("c", request)
    reader.run("a", "systemctl kill --signal=STOP haproxy")
    assert "x-proxy: b" in reader.run("c", f"until {request}; do sleep 1; done")


def test_a_pair_serves_after_the_loss_of_a_node_and_of_a_web_server(boot_example):
    reader = boot_example("pair", "abc")
    reader.run("c", f"ip address add 10.0.0.1/24 dev {INTERFACE}")  # the client is also the router
    reader.follow_to_failover()
    assert [node for node in "ab" if VIP in reader.run(node, "ip -brief address")] == ["a"]


def test_an_external_lifecheck_moves_the_vip_and_its_absence_is_reported(boot_example):
    reader = boot_example("external-lifecheck", "abc")
    for node in "abc":  # the README installs the package, but these machines have `make install`
        reader.run(node, "ln -sT /opt/quorumdog/share /usr/share/quorumdog")
    reader.follow_to_failover()
    status = json.loads(reader.run("a", "quorumdog status --json"))
    assert status["last_move"]["reason_code"] == "called_dead"
    reader.run("a", "systemctl stop external-lifecheck")
    assert "no lifecheck is registered" in reader.run("a", "quorumdog status || true")


def test_redis_keeps_its_data_and_accepts_writes_after_a_failover(boot_example):
    reader = boot_example("redis", "abc")
    # The election prefers a, so the existing data is on b.
    reader.run("b", "systemctl start redis-server && redis-cli set existing kept")
    reader.follow_to_failover()
    assert reader.run("a", "redis-cli get existing") == "kept\n"
    assert int(reader.run("a", "redis-cli get visits")) >= 42


def test_mariadb_commits_on_the_surviving_server_and_the_other_catches_up(boot_example):
    reader = boot_example("mariadb", "abc")
    reader.follow_to_failover()
    assert reader.run("a", "mariadb -BNe 'select n from app.visits'") == "42\n"


def test_the_shared_disk_moves_and_only_the_lost_node_is_fenced(disk, boot_example):
    reader = boot_example("shared-disk", "abc")
    power = [start_bmc(reader.machines["c"], address) for address in ("10.0.1.11", "10.0.1.12")]
    for node in "ab":
        reader.run(node, f"mkdir -p /dev/disk/by-id; mknod {DEVICE} b {disk}")
        reader.run(node, f"ip route add 10.0.1.0/24 dev {INTERFACE}")
    reader.follow_to_failover()
    assert [file.read_text().strip() for file in power] == ["0", "1"]


def fail_over_postgresql(reader, servers):
    for node in servers:
        reader.run(node, "make-ssl-cert generate-default-snakeoil --force-overwrite")
        create_default_cluster(reader.machines[node])
    reader.follow_to_failover()
    assert reader.run("a", "cd /; runuser -u postgres -- psql -Atc 'show in_hot_standby'") == "on\n"


def test_postgresql_keeps_its_data_and_accepts_writes_after_a_failover(boot_example):
    fail_over_postgresql(boot_example("postgresql", "abc"), "ab")


def test_haproxy_sends_writes_to_the_new_primary_and_reads_to_both_standbys(boot_example):
    reader = boot_example("postgresql-haproxy", "abcd")
    fail_over_postgresql(reader, "abc")
    answers = set()

    def both_standbys_answered():
        query = "select inet_server_addr(), pg_is_in_recovery(), note from notes"
        url = "postgresql://app:change-me@127.0.0.1:5001/app"
        answers.add(reader.run("d", f"psql {url} -Atc '{query}'"))
        return sum(answer.endswith("|t|hello again\n") for answer in answers) == 2

    reader.machines["d"].wait("reads from both standbys", both_standbys_answered, 30)
    assert not any("|f|" in answer for answer in answers)
