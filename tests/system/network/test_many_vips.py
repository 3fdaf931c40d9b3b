"""A cluster with the largest number of VIPs: both families, on two interfaces."""

import json
import subprocess
import sys

from harness.cluster import SystemCluster, run_cluster
from harness.lab import SECOND_INTERFACE
from harness.many_vips import many_vips
from tests.support import REPOSITORY
from tests.system.operator_actions import quorumdog
from watchdog.plan.model import VIPS_MAX

FIRST = many_vips(200)
HOOK = """[hooks]
escalation = ["/bin/sh", "-c", "cat > {home}/event; echo $QUORUMDOG_VIPS > {home}/vips"]
"""


def on_second_interface(network: str) -> tuple[str, ...]:
    return tuple(f"{network}{number}/64" for number in range(1, 1 + VIPS_MAX - len(FIRST)))


def configure(cluster: SystemCluster, name: str, vips: tuple[str, ...]) -> None:
    """Replace the VIPs on the second interface. Their names are as long as possible."""
    file = cluster.cluster.config(name)
    tables = (
        f'[vip.{number:x>63}]\naddress = "{vip}"\ninterface = "{SECOND_INTERFACE}"\n'
        for number, vip in enumerate(vips)
    )
    file.write_text(file.read_text().partition("# second")[0] + "# second\n" + "".join(tables))


def holds(cluster: SystemCluster, name: str) -> set[str]:
    """The addresses of a node that expire, which only VIPs do."""
    lines = cluster.lab.addresses(name).splitlines()
    return {line.split()[3] for line in lines if "valid_lft forever" not in line}


def test_256_vips_move_are_reloaded_and_are_cleaned_up_after_a_crash() -> None:
    before, after = on_second_interface("2001:db8:8::"), on_second_interface("2001:db8:9::")
    with run_cluster(start=False, vips=FIRST, tables=HOOK, timing="relaxed") as cluster:
        cluster.lab.add_second_network(cluster.names)
        for name in cluster.names:
            configure(cluster, name, before)
        cluster.cluster.start_all()
        first = cluster.wait_healthy(90)
        assert holds(cluster, first) == {*FIRST, *before}
        assert cluster.status(first)["gate"] == "nft"
        assert f"256 VIPs are on {first}" in quorumdog(cluster, first, "status").stdout
        event = json.loads((cluster.home(first) / "event").read_text())
        in_environment = (cluster.home(first) / "vips").read_text()
        assert event["vips"].split() == in_environment.split() == [*FIRST, *before]

        assert quorumdog(cluster, first, "switchover").returncode == 0
        second = cluster.wait_coordinator(other_than=first)
        assert (holds(cluster, first), holds(cluster, second)) == (set(), {*FIRST, *before})

        configure(cluster, second, after)
        reloaded = quorumdog(cluster, second, "reload")
        assert reloaded.returncode == 0, reloaded.stderr
        assert holds(cluster, second) == {*FIRST, *after}

        cluster.kill(second, "guardian")
        cluster.wait("the sentinel", lambda: "the guardian is dead" in cluster.log(second), 20)
        assert holds(cluster, second) == set()
        third = cluster.wait_coordinator(other_than=second)
        assert holds(cluster, third) == {*FIRST, *before}

        cluster.freeze(third, "all")
        cluster.cluster.running[third].kill()
        clear = [sys.executable, "-I", str(REPOSITORY / "packaging/clear_vips.py")]
        command = cluster.lab.command(third, [*clear, str(cluster.cluster.config(third))])
        subprocess.run(command, check=True, capture_output=True)
        assert holds(cluster, third) == set()
        cluster.expect_one_holder()
