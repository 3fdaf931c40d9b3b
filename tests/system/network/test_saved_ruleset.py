"""A saved ruleset that contains the gate, on a node with an /etc/nftables.conf of its own."""

import subprocess

from harness.cluster import run_cluster
from tests.system.network.test_gate_cluster import nft
from tests.system.operations.test_key_rotation import wait_for_alarms

OWN_FILE = 'mount --bind "$0" /etc/nftables.conf && exec "$@"'


def test_a_saved_gate_is_an_alarm_until_the_remedy_of_check_is_run(tmp_path, monkeypatch):
    main, saved = tmp_path / "nftables.conf", tmp_path / "saved.nft"
    main.write_text(f'include "{saved}"\n')
    with run_cluster(3) as cluster:
        leader, nodes = cluster.wait_healthy(), cluster.cluster
        name = next(one for one in cluster.names if one != leader)
        alarm = {name: ["FIREWALL_FILE_UNSAFE"]}
        plain, prefix = nodes.command, ["unshare", "-m", "sh", "-c", OWN_FILE, str(main)]
        monkeypatch.setattr(nodes, "command", lambda *words: [*prefix, *plain(*words)])
        nft(cluster, name, "add table inet own; add chain inet own input")
        saved.write_text(nft(cluster, name, "list", "ruleset"))
        cluster.stop(name)
        cluster.start(name)
        wait_for_alarms(cluster, leader, alarm)

        check = nodes.command(name, "check", "--config", str(nodes.config(name)), "--node", name)
        output = subprocess.check_output(check, text=True, stderr=subprocess.STDOUT)
        print(output)
        remedy = output.partition("before the next reboot, run: ")[2].splitlines()[0]
        subprocess.run(["sh", "-c", remedy], check=True)
        assert saved.read_text() == nft(cluster, name, "list", "table", "inet", "own")
        wait_for_alarms(cluster, leader, {})

        saved.write_text(nft(cluster, name, "list", "ruleset"))
        wait_for_alarms(cluster, leader, alarm)
