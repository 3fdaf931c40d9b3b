"""The real fence_dummy and fence_scsi, on two nodes and a witness."""

import signal

from harness.fence_devices import SimulatedDisk
from tests.system.operator_actions import quorumdog
from tests.system.services.managed import Managed, table
from tests.system.services.test_agents import MEMBERS, boot, machines, ready

APP = table("app", "shared_storage = true")
DUMMY = """
fence = ["/usr/sbin/fence_dummy"]
fence_delay = "1m"
fence_params.alpha.status_file = "{shared}/alpha.power"
fence_params.beta.status_file = "{shared}/beta.power"
"""
SCSI = """
fence = ["/usr/sbin/fence_scsi"]
fence_delay = "0s"
fence_params = { PARAMS, alpha = { key = "1" }, beta = { key = "2" } }
"""
KEYS = {"alpha": "1", "beta": "2"}


def reconfigure(lab: Managed, node: str, old: str, new: str) -> None:
    config = lab.cluster.cluster.config(node)
    config.write_text(config.read_text().replace(old, new))
    lab.command(node, "reload")


def wait_not_ready(lab: Managed, node: str, text: str) -> None:
    def is_shown() -> bool:
        failover = lab.status(node)["failover"]
        return failover["state"] == "not_ready" and text in str(failover["problems"])

    lab.wait(is_shown)


def test_no_machine_is_powered_off_by_an_interruption_or_by_wrong_parameters() -> None:
    with machines(APP, DUMMY) as lab:
        power = [lab.shared / f"{name}.power" for name in MEMBERS]
        for file in power:
            file.write_text("on")
        first, second = ready(lab)
        lab.cluster.cut(first)
        lab.wait(lambda: "unless it returns" in lab.view(second)["waiting"])
        lab.cluster.heal(first)
        assert lab.serving(first) == second

        reconfigure(lab, first, f"{second}.power", "spare.power")
        wait_not_ready(lab, second, f"reports {second} as off, although it is running")
        assert "although it is running" in quorumdog(lab.cluster, first, "fence", "test").stdout

        config = lab.cluster.cluster.config(first)
        config.write_text(config.read_text().replace('"1m"', '"0s"'))
        reconfigure(lab, first, "spare.power", f"{first}.power")
        wait_not_ready(lab, second, "alpha and beta have the same fence target")
        lab.cluster.cut(second)
        lab.wait(lambda: "could not be fenced: alpha and beta" in str(lab.status(first)["alarms"]))
        assert lab.row(first)["state"] == "stopped"
        lab.order(first, "fenced", second)
        assert lab.serving(second) == first
        assert [file.read_text() for file in power] == ["on", "on"]


def test_a_node_loses_its_reservation_key_and_gets_it_back_when_it_has_stopped(tmp_path) -> None:
    """A key that was never registered does not count as fenced."""
    disk = SimulatedDisk(tmp_path)
    with machines(APP, SCSI.replace("PARAMS", disk.params(str(tmp_path)))) as lab:
        first, second = ready(lab)
        lab.wait(lambda: disk.registered() == {"1", "2"})
        lab.cluster.cut(first)
        assert lab.serving(first) == second
        assert disk.registered() == {KEYS[second]}
        lab.cluster.heal(first)
        lab.wait(lambda: disk.registered() == {"1", "2"})

        reconfigure(lab, first, f'key = "{KEYS[second]}"', 'key = "3"')
        lab.cluster.cut(second)
        lab.wait(lambda: f"never shown {second} as unfenced" in str(lab.status(first)["alarms"]))
        assert lab.row(first)["state"] == "stopped"
        reconfigure(lab, first, 'key = "3"', f'key = "{KEYS[second]}"')
        assert lab.serving(second) == first
        assert disk.registered() == {KEYS[first]}


def test_a_node_that_stopped_cleanly_with_the_whole_cluster_is_not_fenced_if_it_starts_last():
    with machines(APP, DUMMY.replace('"1m"', '"0s"')) as lab:
        for name in MEMBERS:
            (lab.shared / f"{name}.power").write_text("on")
        first, second = ready(lab)
        running = lab.cluster.cluster.running
        for name in (second, "gamma", first):
            running[name].signal(signal.SIGTERM)
            lab.wait(lambda name=name: running[name].exit_code == 0)
        for name in (second, "gamma"):
            boot(lab, name)
        assert lab.serving(first) == second
        assert (lab.shared / f"{first}.power").read_text() == "on"
