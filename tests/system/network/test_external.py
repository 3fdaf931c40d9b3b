"""Real daemons reconcile an external address with the example provider of the reference page."""

import json
import re
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from harness.cluster import SystemCluster, run_cluster
from tests.system.operator_actions import expect_no_complaints, quorumdog
from watchdog.cli.demo.lab import VIP, run
from watchdog.cli.demo.observer import inside

PAGE = Path(__file__).parents[3] / "docs/reference/providers.md"
TOKEN = "Bearer 0123456789abcdefghij"
TABLES = """
[http]
[notify.web]
notify_master = "/usr/bin/touch {home}/master"
user = "root"
[external.web]
provider = "{shared}/provider"
credentials = "{home}/token"
params.url = "API_URL"
every = "2s"
"""


class Cloud(ThreadingHTTPServer):
    holder = "nobody"
    is_down = False
    is_slow = False
    requested = ""


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        cloud = self.server
        node = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        code = 503 if cloud.is_down else 200 if self.headers["Authorization"] == TOKEN else 401
        if code == 200 and node:
            cloud.requested = node
            cloud.holder, code = (cloud.holder, 202) if cloud.is_slow else (node, 200)
        self.send_response(code)
        self.end_headers()
        self.wfile.write(cloud.holder.encode())

    def do_PUT(self) -> None:
        self.do_GET()

    def log_message(self, *_: object) -> None:
        pass


def set_token(cluster: SystemCluster, name: str, token: str) -> None:
    file = cluster.home(name) / "token"
    file.touch(0o600)
    file.write_text(f"Authorization: {token}\n")


@contextmanager
def cloud_cluster(table: str, options: str = "") -> Iterator[tuple[SystemCluster, Cloud]]:
    nodes = {"alpha": "priority = 2", "gamma": 'role = "witness"'}
    with run_cluster(
        start=False,
        vips=(),
        tables=TABLES + table,
        nodes=nodes,
        outsiders=("api",),
        cluster=options,
    ) as cluster:
        api = cluster.lab.places["api"]
        script = cluster.folder / "provider"
        script.write_text(re.findall(r"```sh\n(.*?)```", PAGE.read_text(), re.DOTALL)[0])
        script.chmod(0o755)
        for file in map(cluster.cluster.config, cluster.names):
            file.write_text(file.read_text().replace("API_URL", f"http://{api.address}"))
        for name in ("alpha", "beta"):
            set_token(cluster, name, TOKEN)
        with inside(api.namespace, lambda: Cloud((api.address, 80), Handler)) as cloud:
            threading.Thread(target=cloud.serve_forever, daemon=True).start()
            try:
                yield cluster, cloud
            finally:
                cloud.shutdown()


def start(cluster: SystemCluster) -> tuple[str, str]:
    cluster.cluster.start_all()
    leader = cluster.wait_healthy(60)
    cluster.wait("readiness", lambda: cluster.status(leader)["failover"]["state"] == "ready", 30)
    return leader, "beta" if leader == "alpha" else "alpha"


def expect(cluster: SystemCluster, *wanted: str) -> None:
    """Wait until every node reports exactly these faults."""

    def agrees(name: str) -> bool:
        listed = cluster.status(name)["failover"]["problems"]
        faults = (x for x in listed if x["severity"] in ("outage", "problem"))
        return sorted(f"{x['node']} {x['code']}" for x in faults) == sorted(wanted)

    cluster.wait(f"problems {wanted}", lambda: all(map(agrees, cluster.names)), 30)


def expect_serving(cluster: SystemCluster, name: str, code: int) -> None:
    curl = ["curl", "-s", "--noproxy", "*", "-w", "%{http_code}", "http://127.0.0.1:8780/serving"]

    def answers() -> bool:
        done = subprocess.run(cluster.lab.command(name, curl), capture_output=True, check=False)
        return done.stdout.endswith(b"%d" % code)

    cluster.wait(f"{code} from {name}", answers, 30)


def test_a_move_waits_for_the_address_and_a_late_request_is_corrected() -> None:
    with cloud_cluster(f'address = "{VIP}"\ninterface = "eth0"') as (cluster, cloud):
        # Like a cloud's router, this host answers ARP for the address. That is no conflict.
        run(cluster.lab.command("api", ["ip", "addr", "add", f"{VIP}/32", "dev", "eth0"]))
        old, new = start(cluster)
        assert cloud.holder == old

        cloud.is_slow = True
        words = ("switchover", "--wait", "--socket", str(cluster.cluster.socket("gamma")))
        with subprocess.Popen(cluster.cluster.command("gamma", *words)) as switchover:
            cluster.wait("the claim", lambda: cloud.requested == new, 30)
            expect(cluster, f"{new} external_absent")
            expect_serving(cluster, new, 503)
            assert json.loads(quorumdog(cluster, old, "why", "--json").stdout)["state"] == "pending"
            assert switchover.poll() is None
            cloud.holder, cloud.is_slow = new, False
        assert switchover.returncode == 0
        expect_serving(cluster, new, 200)
        assert [x for x in cluster.names if f"{VIP}/32" in cluster.lab.addresses(x)] == [new]

        cloud.holder = old
        cluster.wait("the correction", lambda: cloud.holder == new, 30)
        expect(cluster)
        why = json.loads(quorumdog(cluster, old, "why", "--json").stdout)
        assert (why["state"], why["to"], len(why["since"])) == ("done", new, 2)

        drill = quorumdog(cluster, new, "drill", "--yes", "--hold", "1s")
        assert f"verified by the provider: {VIP}" in drill.stdout, drill
        assert (drill.returncode, cloud.holder) == (0, new)
        expect_no_complaints(cluster)


def test_a_failing_provider_is_reported_and_neither_moves_nor_disqualifies_a_node() -> None:
    with cloud_cluster('address = "www.example.com"') as (cluster, cloud):
        leader, standby = start(cluster)
        epoch = cluster.status(leader)["epoch"]

        set_token(cluster, standby, "revoked")
        expect(cluster, f"{standby} provider_failed")
        assert cluster.status(leader)["failover"]["state"] == "not_ready"
        checked = quorumdog(cluster, standby, "check")
        assert checked.returncode == 2
        assert "put a valid one" in checked.stdout + checked.stderr
        set_token(cluster, standby, TOKEN)

        cloud.is_down = True
        both = f"{leader} provider_failed", f"{standby} provider_failed"
        expect(cluster, *both)
        file = cluster.cluster.config(leader)
        file.write_text(file.read_text() + 'timeout = "25s"\n')
        assert "external.web: changed" in quorumdog(cluster, leader, "reload").stdout
        expect_serving(cluster, leader, 200)
        assert cluster.status(leader)["epoch"] == epoch

        cluster.stop(leader)
        assert cluster.wait_coordinator(leader) == standby
        master = cluster.home(leader) / "master"
        master.unlink()
        cluster.start(leader)
        cluster.wait("the restart", lambda: cluster.cluster.status(leader), 30)
        expect(cluster, f"{standby} external_absent", f"{leader} provider_failed")
        back = quorumdog(cluster, standby, "switchover", leader)
        assert back.returncode == 0, back
        # The failed claims of the other node may have taken effect.
        expect(cluster, f"{leader} external_absent", f"{standby} provider_failed")
        expect_serving(cluster, leader, 503)
        cluster.wait("notify_master", master.exists, 30)
        assert not (cluster.home(standby) / "master").exists()

        cloud.is_down = False
        expect_serving(cluster, leader, 200)
        expect(cluster)
        assert cloud.holder == leader
        assert all(TOKEN[7:] not in cluster.log(name) for name in cluster.names)


def test_a_failback_waits_for_the_end_of_an_api_outage_that_has_just_begun() -> None:
    options = 'failback = "auto"\nfailback_delay = "1s"'
    with cloud_cluster('address = "www.example.com"', options) as (cluster, cloud):
        start(cluster)
        assert quorumdog(cluster, "alpha", "drain", "alpha", "--for", "5m").returncode == 0
        expect_serving(cluster, "beta", 200)
        cloud.is_down = True
        assert quorumdog(cluster, "alpha", "drain", "alpha", "--off").returncode == 0
        cluster.wait("the postponement", lambda: "failback_postponed" in cluster.log("beta"), 30)
        assert cluster.wait_coordinator() == "beta"
        cloud.is_down = False
        cluster.wait("the failback", lambda: cloud.holder == "alpha", 30)


def test_a_table_added_by_reload_survives_a_frozen_coordinator() -> None:
    with cloud_cluster(f'address = "{VIP}"\ninterface = "eth0"') as (cluster, cloud):
        files = {name: cluster.cluster.config(name).read_text() for name in cluster.names}
        for name, text in files.items():
            cluster.cluster.config(name).write_text(text.partition("[external.web]")[0])
        old, new = start(cluster)
        for name, text in files.items():
            cluster.cluster.config(name).write_text(text)
            reloaded = quorumdog(cluster, name, "reload")
            assert reloaded.returncode == 0, reloaded
        cluster.wait("the first claim", lambda: cloud.holder == old, 30)
        expect(cluster)

        cluster.freeze(old, "all")
        expect_serving(cluster, new, 200)
        cloud.requested = ""
        cluster.thaw(old, "all")  # it still believes in its lease, and the address is elsewhere
        cluster.pause(3)
        assert (cloud.holder, cloud.requested) == (new, "")
