"""Takes real clusters through the features that leave files or JSON output behind. Needs root.

`capture` stores the results of a release. A system test repeats the runs with today's code and
compares the JSON fields.
"""

import json
import re
import subprocess
from contextlib import suppress
from pathlib import Path

from harness import fork_server
from harness.cluster import run_cluster
from harness.pair import add_cable, run_pair, wait_settled
from harness.processes import put_script
from ipc import client
from tests.nemesis.volumes import TABLESPACE, DatabasesWithVolumes
from tests.system.interfaces import health
from tests.system.network.test_external import cloud_cluster
from tests.system.postgresql.test_cluster import TABLE, site
from tests.system.services import test_promotion
from tests.system.services.managed import managed, table
from watchdog.cli.demo.lab import INTERFACE, VIP
from watchdog.guardian import directories
from watchdog.guardian.resources import service_groups
from watchdog.resources.postgresql import markers, volumes

TIMEOUT_S = 120
CHECKS = """
[hooks]
escalation = ["{home}/hook"]
de_escalation = ["{home}/hook"]
state_change = ["{home}/hook"]
[http]
listen = "0.0.0.0:8780"
agent_check = "0.0.0.0:8781"
[check.flag]
file = "{home}/flag"
every = "500ms"
fails = 1
rises = 1
[check.command]
command = ["/bin/true"]
when = "escalated"
on_fail = "restart"
restart = ["/bin/true"]
[check.port]
tcp = "127.0.0.1:8780"
on_fail = "priority:-1"
"""
ADDRESSES = f"""
address = "203.0.113.10"
[vip.main]
address = "{VIP}/24"
interface = "{INTERFACE}"
label = "{INTERFACE}:main"
routes = ["blackhole 198.51.100.0/24 metric 7", "192.0.2.0/24 src {VIP} table 100 mtu 1400"]
[notify.VI_1]
notify = "{{shared}}/notify"
notify_master = ["{{shared}}/notify", "master"]
[check.command]
command = ["/bin/true"]
user = "root"
"""
"""It begins with the rest of the `[external.web]` table of `cloud_cluster`."""
WITNESS = 'role = "witness"'
SERVED = "data/last-served"
VARIABLE_KEYS = re.compile(r".*\.(fields|refusals)")
"""Objects whose keys depend on what has happened."""


class Observation:
    """The JSON output and the files of one cluster. Files are those of the node `alpha`."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.home = cluster.cluster.folder / "alpha"
        self.outputs = []
        """Pairs of a command or HTTP path, and one JSON document that it returned."""
        self.statuses = {}
        self.files = {}

    def wait(self, what, condition):
        """Wait until `condition` returns true."""
        self.cluster.cluster.interrupt.wait(what, condition, TIMEOUT_S)

    def run(self, *words, node="alpha"):
        """Repeat a command until it succeeds, and return its output."""
        results = []

        def succeeds():
            verb = words[: 2 if words[0] in {"key", "node"} else 1]
            config = ("--config", str(self.cluster.cluster.config(node)))
            results.append(_run(self.cluster, node, *verb, *config, *words[len(verb) :]))
            print(words, results[-1].stderr, end="")
            return results[-1].returncode == 0

        self.wait(" ".join(words), succeeds)
        return results[-1].stdout

    def json(self, *words):
        """Keep the output of a command with `--json`."""
        text = self.run(*words, "--json")
        documents = text.splitlines() if words[0] == "history" else [text]
        self.outputs += [(" ".join(words), json.loads(document)) for document in documents]

    def drill(self, *words, result):
        """Repeat a drill until it has this result, and keep its report."""

        def has_result():
            options = ("--yes", "--json", "--hold", "1s", "--config", self.home / "quorumdog.conf")
            report = json.loads(
                _run(self.cluster, "alpha", "drill", *map(str, options), *words).stdout
            )
            print(report)
            self.outputs.append(("drill", report))
            return report["result"] == result

        self.wait(f"a drill that has {result}", has_result)

    def status(self, label, node="alpha", condition=bool):
        """Keep the first status that meets the condition."""

        def is_met():
            self.statuses[label] = self.cluster.cluster.status(node)
            return self.statuses[label] and condition(self.statuses[label])

        self.wait(f"the status {label}", is_met)
        self.outputs.append(("status", self.statuses[label]))

    def move_to(self, target):
        """Switch over, unless the target is the coordinator."""
        if self.cluster.wait_healthy(TIMEOUT_S) != target:
            self.run("switchover", "--to", target, "--wait")
        self.cluster.wait_healthy(TIMEOUT_S)

    def record(self):
        """Restart the node with `--record`, and make it the coordinator."""
        self.move_to("beta")
        self.cluster.stop("alpha", TIMEOUT_S)
        self.cluster.start("alpha", "--record", str(self.home / "data/recording"))
        self.move_to("alpha")

    def keep(self, name, pattern, text=b""):
        """Keep a file from the cluster's directory, as soon as it contains `text`."""

        def is_written():
            self.files[name] = b"".join(map(Path.read_bytes, self.home.parent.glob(pattern)))
            return self.files[name] and text in self.files[name]

        self.wait(pattern, is_written)

    def keep_files(self):
        """Keep the data directory, the records below /run, the plan and the key."""
        groups = service_groups.PREFIX + directories.group_tag_of(str(self.home / "data"))
        runner = Path(f"/proc/{self.cluster.guardian_pid('alpha')}/root/run/{groups}")
        for file in (
            *(self.home / "data").iterdir(),
            runner / "definitions.json",
            runner / "ranks",
        ):
            if file.is_file() and file.suffix != ".lock":
                self.files[file.name] = file.read_bytes()
        note = directories.run_record_path(str(self.home / "run"), str(self.home / "data"))
        self.files["guardian.note"] = Path(note).read_bytes()
        self.files["authkey"] = (self.home.parent / "authkey").read_bytes()
        plans = []
        for descriptor in Path(f"/proc/{self.cluster.guardian_pid('alpha')}/fd").iterdir():
            with suppress(FileNotFoundError):
                if "plan" in descriptor.readlink().name:
                    plans.append(descriptor.read_bytes())
        self.files["plan.json"] = max(plans, key=len)


def _run(cluster, node, *words):
    return fork_server.run(cluster.cluster.command(node, *words), timeout=TIMEOUT_S)


def checks():
    """Hooks, checks, the health port, planned work, a key rotation and a membership change."""
    with run_cluster(3, start=False, tables=CHECKS) as cluster:
        seen = Observation(cluster)
        for name in cluster.names:
            put_script(cluster.cluster.folder / name / "hook", "exit 0")
            (cluster.cluster.folder / name / "flag").touch()
        cluster.cluster.start_all()
        seen.record()
        seen.status("healthy")
        (seen.home / "flag").unlink()
        cluster.wait_coordinator("alpha", TIMEOUT_S)
        seen.status("check-failed", condition=lambda body: body["coordinator"] and body["unfit"])
        (seen.home / "flag").touch()
        seen.move_to("alpha")
        seen.json("key", "rotate")
        seen.json("reload")
        seen.run("node", "tie-breaker", "beta")
        seen.run("check", "set", "flag", "every=1s", "--all")
        seen.run("drain", "gamma", "--for", "2h", "--reason", "disk")
        seen.run("pause", "--forever", "--reason", "backup")
        client.call(cluster.cluster.socket("alpha"), "plan_switchover", {"in_ms": 3_600_000})
        seen.run("inform", "gamma", "dead", "-m", "test")
        seen.status("planned-work", condition=lambda body: len(body["planned_work"]) == 3)
        for words in ("why", "history", "history --moves", "nodes", "node list"):
            seen.json(*words.split())
        for path in ("/v1/cluster", "/v1/why", "/v1/history"):
            seen.outputs.append((path, json.loads(health.ask(cluster, "alpha", path).body)))
        cluster.stop("gamma", TIMEOUT_S)
        seen.keep_files()
        cluster.stop("beta", TIMEOUT_S)
        seen.status("no-quorum", condition=lambda body: not body["quorum"]["ok"])
        return seen


def postgresql():
    """A primary with two standbys, after two switchovers."""
    with site("auto") as (cluster, databases):
        seen = Observation(cluster)
        seen.record()
        seen.status("primary", condition=lambda body: (body["postgresql"] or {}).get("standbys"))
        seen.status("standby", "beta")
        seen.keep_files()
        # Only `quorumdog postgresql prepare` writes this file, and the harness does not run that.
        mark = markers.prepared_mark(databases.data("alpha"), "alpha")
        seen.files[markers.PREPARED_FILE] = mark.encode()
        return seen


def fallback():
    """A primary with a tablespace, and a witness. The synchronous standby is outdated."""
    tables = TABLE % "auto" + "synchronous_fallback = true\n"
    with run_cluster(3, start=False, tables=tables, nodes={"gamma": WITNESS}) as cluster:
        seen = Observation(cluster)
        databases = DatabasesWithVolumes(cluster, "ANY 1 (alpha, beta)", witnesses=1)
        try:
            databases.create()
            databases.query(databases.address("alpha"), "create table rows (n int)")
            cluster.cluster.start_all()
            seen.move_to("alpha")
            cluster.cut("beta")
            insert = "insert into rows select 1 returning n"
            seen.wait("a commit", lambda: databases.try_query(VIP, insert) == "1")
            for label, node in (("alone", "alpha"), ("witness", "gamma")):
                seen.status(label, node, lambda body: "standby_incomplete" in str(body))
            seen.keep_files()
            seen.keep("witness.keeper", "gamma/data/guardian.keeper")
            seen.keep("tablespace.record", f"alpha/pg/{volumes.RECORD.format('*[0-9]')}")
            seen.keep(volumes.STAMP, f"alpha/{TABLESPACE}/{volumes.STAMP}")
            seen.keep(volumes.PROBE, f"alpha/pg/{volumes.PROBE}", b"WAL")
        finally:
            databases.fleet.end()
        return seen


def services():
    """Two services, of which an operator has stopped one, and a fence program."""
    tables = table("app", "shared_storage = true") + table("local", 'where = "everywhere"')
    with managed(tables, 'fence = ["{shared}/fence"]') as lab:
        seen = Observation(lab.cluster)
        seen.record()
        lab.settled()
        seen.status("running")
        seen.json("service")
        seen.run("service", "stop", "local", "--reason", "upgrade")
        seen.status("stopped")
        seen.keep_files()
        return seen


def promotion():
    """A service that runs on all nodes, and is promoted on the coordinator."""

    def install(lab):
        for name in lab.cluster.names:
            put_script(lab.file(name, "db"), test_promotion.AGENT)

    with managed(test_promotion.TABLE, before_start=install) as lab:
        seen = Observation(lab.cluster)
        seen.move_to("alpha")
        seen.wait("the promotion", lambda: lab.row("alpha", "db").get("state") == "promoted")
        seen.status("promoted", condition=lambda body: body["failover"]["state"] == "ready")
        seen.json("service")
        seen.keep_files()
        return seen


def quorum_record():
    """A promoted service whose data has stamps, and whose record a witness stores too."""

    def install(lab):
        for name in lab.cluster.names:
            put_script(lab.file(name, "db"), test_promotion.AGENT)
            lab.file(name, "store").mkdir()

    tables = test_promotion.TABLE + '\ndata_dir = "{home}/store"'
    with managed(tables, before_start=install, nodes={"gamma": WITNESS}) as lab:
        seen = Observation(lab.cluster)
        seen.move_to("alpha")
        seen.wait("the promotion", lambda: lab.row("alpha", "db").get("state") == "promoted")
        seen.status("promoted", condition=lambda body: body["failover"]["state"] == "ready")
        seen.json("service")
        seen.keep("quorumdog.stamp", "alpha/store/quorumdog.stamp", b'"is_source": true')
        seen.keep("witness.services", "gamma/data/guardian.services")
        seen.keep_files()
        return seen


def drills():
    """An external address, routes and notify scripts. One drill passes, and `alpha` fails one."""
    with cloud_cluster(ADDRESSES) as (cluster, _):
        seen = Observation(cluster)
        put_script(cluster.folder / "notify", "sleep 0.3")  # only a running script is recorded
        cluster.cluster.start_all()
        seen.record()
        seen.status(
            "probed", condition=lambda body: any(x["ok"] for x in body["vips"][0]["probes"])
        )
        seen.drill(result="passed")
        seen.status("witness", "gamma")
        seen.move_to("beta")
        seen.drill("--test", f"! ip -o address | grep -F ' {VIP}/'", result="failed")
        seen.status("drill-failed", condition=lambda body: not body["failover"]["candidates"])
        seen.wait("the stored failure", lambda: "cause" in (seen.home / SERVED).read_text())
        for words in ("why", "history", "history --moves"):
            seen.json(*words.split())
        seen.keep_files()
        return seen


def pair():
    """Two nodes with a second link, and an alarm that has cleared."""
    with run_pair("manual", start=False) as cluster:
        seen = Observation(cluster)
        add_cable(cluster)
        cluster.cluster.start_all()
        seen.move_to("alpha")
        wait_settled(cluster, TIMEOUT_S)
        remove = ["ip", "address", "del", f"{VIP}/24", "dev", INTERFACE]
        subprocess.run(cluster.lab.command("alpha", remove), check=True)
        seen.status("alarm", condition=lambda body: body["alarms"])
        seen.status("cleared", condition=lambda body: body["past_alarms"] and not body["alarms"])
        seen.keep_files()
        return seen


CLUSTERS = {
    one.__name__: one
    for one in (checks, postgresql, fallback, services, promotion, quorum_record, drills, pair)
}


def json_types(outputs):
    """Map each field path in `Observation.outputs` to the JSON types that were seen there."""
    types = {}

    def visit(path, value):
        kinds = {dict: "object", list: "array", str: "string", bool: "boolean", type(None): "null"}
        types.setdefault(path, set()).add(kinds.get(type(value), "number"))
        if isinstance(value, list):
            for item in value:
                visit(f"{path}[]", item)
        elif isinstance(value, dict) and not VARIABLE_KEYS.fullmatch(path):
            for key, item in value.items():
                visit(f"{path}.{'*' if key in {'alpha', 'beta', 'gamma'} else key}", item)

    for source, document in outputs:
        visit(f"{source}: ", document)
    return types
