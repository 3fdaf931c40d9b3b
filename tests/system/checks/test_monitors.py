"""Both kinds of external monitor keep running while the cluster is changed."""

import signal
from contextlib import closing

from harness.cluster import run_cluster
from harness.monitors import TABLE, MonitoredServices
from tests.system.ipc_clients import callers, until
from tests.system.operations.test_members import GrowingCluster
from tests.system.operator_actions import restart

FINAL = ("alpha", "gamma", "delta")


def test_verdicts_reach_the_right_node_and_an_unwatched_one_is_reported() -> None:
    """Only alpha's monitor speaks pgpool's protocol. gamma moves up into beta's position."""
    with (
        run_cluster(4, start=False, tables=TABLE) as cluster,
        closing(MonitoredServices(cluster, ["alpha"])) as services,
    ):

        def all_report(words: str) -> None:
            until(cluster, words, lambda: all(words in services.problem(x) for x in FINAL))

        def only_gamma_is_dead() -> bool:
            return [callers(cluster, "gamma", x) for x in FINAL] == [
                set(),
                {"alpha", "delta"},
                set(),
            ]

        services.start(*cluster.names)
        site = GrowingCluster(cluster, 3)
        site.write("delta", site.run("alpha", f"node add {site.at('delta')}"))
        cluster.start("delta")
        site.wait_voters("alpha", "beta", *FINAL)
        table = site.run("alpha", "node remove beta")
        services.kill_service("beta")
        all_report(
            "watch delta to report a failure by quorum; start or restart the monitor on alpha"
        )

        services.kill_service("gamma")
        until(cluster, "gamma is reported dead", only_gamma_is_dead)
        for name in FINAL:
            site.write(name, table)
            restart(cluster, name)
            site.wait_voters(name, *FINAL)
        until(cluster, "the verdicts survive the restarts", only_gamma_is_dead)

        services.start_service("gamma")
        services.start_monitor("alpha")
        site.healthy(*FINAL)
        services.monitors["alpha"].send_signal(signal.SIGSTOP)
        all_report("watch gamma, delta to")
