"""Runs the shipped providers on the hosts of a lab: directly, or in a cluster from an example."""

import re
import subprocess
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from harness.cluster import SystemCluster, diagnosed, open_cluster
from harness.hosts import Hosts
from harness.processes import REPOSITORY
from watchdog.cli.demo.lab import CLIENT_ADDRESS, SUBNET, run
from watchdog.guardian.programs import users
from watchdog.guardian.programs.provider_supervisor import NOBODY
from watchdog.providers.protocol import Answer, Request, State, parse_answer

EXAMPLES = REPOSITORY / "examples/cloud-address"
PEER = {"alpha": "beta", "beta": "alpha"}
TEXT_MAX = 160
"""The daemon truncates a longer detail or remedy."""


def _require_lab_endpoints(params: Mapping[str, str]) -> None:
    keys = ["server"] if "server" in params else ["endpoint", "metadata_endpoint"]
    assert all(CLIENT_ADDRESS in params[key] for key in keys)


@dataclass(frozen=True)
class Provider:
    hosts: Hosts
    name: str
    address: str
    params: Mapping[str, str]
    secret: str = ""
    interface: str = "eth0"
    cluster: str = "web"
    deadline_ms: int = 60_000
    python: str = sys.executable

    def with_params(self, **params: str) -> "Provider":
        return replace(self, params={**self.params, **params})

    def claim(self, node: str = "alpha", epoch: int = 1) -> Answer:
        return answer_of(self.start("claim", node, epoch))

    def report(self, node: str = "alpha", epoch: int = 1) -> Answer:
        return answer_of(self.start("report", node, epoch))

    def test_access(self, node: str = "alpha") -> Answer:
        return self.report(node, 0)

    def start(self, action, node: str = "alpha", epoch: int = 1) -> subprocess.Popen[str]:
        _require_lab_endpoints(self.params)
        secret, stdin = (self.hosts.folder / f"{node}.{kind}" for kind in ("secret", "json"))
        secret.write_text(self.secret)
        who = self.cluster, node, self.hosts.address(node), self.interface, epoch
        how = self.deadline_ms, str(secret), self.params
        stdin.write_text(Request(action, "web", self.address, *who, *how).encoded())
        argv = ["env", "-i", self.python, "-I", "-m", "watchdog.providers", self.name, action]
        with stdin.open() as file:
            command = self.hosts.lab.command(node, argv)
            return subprocess.Popen(command, stdin=file, stdout=subprocess.PIPE, text=True)


def answer_of(process: subprocess.Popen[str]) -> Answer:
    output, _ = process.communicate(timeout=90)
    print(output, end="")
    answer = parse_answer(output)
    assert process.returncode == 0
    assert answer
    assert max(len(answer.detail), len(answer.remedy)) <= TEXT_MAX
    return answer


def expect_misconfigured(answer: Answer, problem: str, remedy: str) -> None:
    assert answer.state is State.MISCONFIGURED, answer
    assert re.search(problem, answer.detail), answer
    assert remedy in answer.remedy


def packaged_python(folder: Path) -> str:
    """Create an environment like that of the Debian package, without pip or optional libraries."""
    run(["/usr/bin/python3", "-m", "venv", "--without-pip", str(folder)])
    (next(folder.glob("lib/*/site-packages")) / "watchdog").symlink_to(REPOSITORY / "watchdog")
    return str(folder / "bin/python")


def example_text(file: str, params: Mapping[str, str]) -> str:
    """Return an example with the lab's addresses, and with `params` in each external address."""
    _require_lab_endpoints(params)
    text = (EXAMPLES / file).read_text().replace("10.0.0.", f"{SUBNET}.")
    text = re.sub(r"(?m)^ping .*", f'ping = "{CLIENT_ADDRESS}"\nevery = "300ms"', text)
    for key, value in params.items():
        line = f'params.{key} = "{value}"'
        text, count = re.subn(rf"(?m)^params\.{key} .*", line, text)
        if not count:
            text = re.sub(r"(?m)^\[external\..*", rf"\g<0>\n{line}", text)
    return text


@contextmanager
def example_cluster(
    hosts: Hosts, file: str, params: Mapping[str, str], secret: str = ""
) -> Iterator[SystemCluster]:
    """Start the example `file`. Only its [cluster] table, with the directories, is the lab's."""
    credentials = hosts.folder / "credentials"
    credentials.touch(0o600)
    credentials.write_text(secret)
    text = re.sub(r'"/etc/quorumdog/.*?"', f'"{credentials}"', example_text(file, params))
    if users.unreadable(NOBODY, [sys.executable, __file__]):  # a checkout in root's home directory
        text = text.replace("\nprovider ", '\nuser = "root"\nprovider ')
    with open_cluster(hosts) as cluster, diagnosed(cluster, lambda: None):
        for config in map(cluster.cluster.config, cluster.names):
            head = config.read_text().partition("[nodes]")[0]
            config.write_text(head + text[text.index("[nodes]") :])
        cluster.cluster.start_all()
        yield cluster


def wait_for_arrival(cluster: SystemCluster, name: str) -> None:
    def has_arrived() -> bool:
        status = cluster.status(name)
        states = {one["state"] for one in status["external"]}
        return status["state"] == "COORDINATOR" and status["escalated"] and states == {"here"}

    cluster.wait(f"the addresses on {name}", has_arrived, 60)


@contextmanager
def client_side_lost(cluster: SystemCluster, name: str) -> Iterator[None]:
    """Cut a node off from the clients and the API, but not from its peers. Await the failover."""
    nft = cluster.lab.command(name, ["nft", "-f", "-"])
    chain = f"type filter hook input priority 0; ip saddr {CLIENT_ADDRESS} drop;"
    run(nft, f"table ip clients {{ chain input {{ {chain} }}; }}")
    try:
        wait_for_arrival(cluster, PEER[name])
        assert all(row["reachable"] for row in cluster.status(name)["nodes"])
        yield
    finally:
        run(nft, "delete table ip clients")
