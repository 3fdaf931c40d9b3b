"""Takes real clusters through the features that leave files or JSON output behind. Needs root.

`capture` stores the results of a release. A system test repeats the runs with today's code and
compares the JSON fields.
"""

import json
import re
import subprocess
from contextlib import suppress
from pathlib import Path

from harness.cluster import run_cluster
from harness.processes import put_script
from ipc import client
from tests.system.interfaces import health
from tests.system.postgresql.test_cluster import site
from tests.system.services.managed import managed, table
from watchdog.guardian import directories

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

    def keep_files(self):
        """Keep the data directory, the guardian's note, the plan and the key."""
        for file in (self.home / "data").iterdir():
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
    command = cluster.cluster.command(node, *words)
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=TIMEOUT_S)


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
        for words in ("why", "history", "history --moves", "nodes"):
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
    with site("auto") as (cluster, _):
        seen = Observation(cluster)
        seen.record()
        seen.status("primary", condition=lambda body: (body["postgresql"] or {}).get("standbys"))
        seen.status("standby", "beta")
        seen.keep_files()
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


CLUSTERS = {function.__name__: function for function in (checks, postgresql, services)}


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
