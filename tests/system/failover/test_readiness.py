"""`status` predicts the next failover, with the same answer on every node."""

from harness.cluster import run_cluster
from tests.system.operator_actions import quorumdog


def test_latent_faults_are_reported_by_every_node_until_they_are_repaired() -> None:
    with run_cluster(3, nodes={"gamma": 'role = "witness"'}) as cluster:
        leader = cluster.wait_healthy()
        standby = "beta" if leader == "alpha" else "alpha"

        def expect(state, *codes) -> None:
            def is_reported(name) -> bool:
                found = cluster.status(name)["failover"]
                # The machine may be busy, and the daemons run as root.
                seen = {one["code"] for one in found["problems"]} - {"disk_slow", "warning"}
                return (found["state"], seen) == (state, {*codes})

            cluster.cluster.interrupt.wait(state, lambda: all(map(is_reported, cluster.names)), 20)

        expect("ready")
        cluster.block(standby, "gamma")
        cluster.block("gamma", standby)
        expect("not_ready", "link_down")
        shown = quorumdog(cluster, leader, "status")
        assert shown.returncode == 1
        assert f"failover: NOT READY: {standby} and gamma cannot reach each other\n" in shown.stdout
        cluster.unblock(standby, "gamma")
        cluster.unblock("gamma", standby)
        expect("ready")

        config = cluster.cluster.config(standby)
        original, flag = config.read_text(), config.with_name("flag")
        check = f'[check.flag]\nfile = "{flag}"\nevery = "200ms"\non_fail = "report"\n'
        config.write_text(f"{original}\n{check}")
        assert quorumdog(cluster, standby, "reload").returncode == 0
        expect("not_ready", "check_failed")
        waited = quorumdog(cluster, "gamma", "wait", "--healthy", "--timeout", "300ms")
        assert waited.returncode == 1
        assert f"the check flag is down on {standby}" in waited.stderr
        flag.touch()
        assert quorumdog(cluster, "gamma", "wait", "--healthy").returncode == 0
        config.write_text(original)
        assert quorumdog(cluster, standby, "reload").returncode == 0
        expect("ready")

        state = cluster.cluster.config("gamma").parent / "data" / "state"
        state.rename(state.with_name("away"))
        expect("ready", "state_file_unusable")
        assert quorumdog(cluster, leader, "status").returncode == 1
        state.with_name("away").rename(state)
        expect("ready")
        shown = quorumdog(cluster, "gamma", "status")
        assert (shown.returncode, f"failover: ready ({standby})\n" in shown.stdout) == (0, True)
        cluster.cut(leader)
        assert cluster.wait_coordinator(other_than=leader) == standby
