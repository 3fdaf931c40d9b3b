"""Commands and waits for tests that operate a pair as its administrator would."""

from collections.abc import Iterator
from contextlib import contextmanager

from harness import fork_server
from harness.cluster import SystemCluster
from harness.pair import has_deciding_vote
from watchdog.cli.demo.lab import VIP

PATIENCE_S = 60.0
LIGHT = {"vips": (f"{VIP}/24",), "ask_every_ms": 200}
"""Options for a cluster whose outages are not measured, which keep the journal short."""


def run(cluster: SystemCluster, name: str, words: str, code: int = 0) -> str:
    """Return the unwrapped output of a command, which must exit with `code`."""
    config = "--config", str(cluster.cluster.config(name))
    argv = cluster.cluster.command(name, *words.split(), *config)
    done = fork_server.run(argv, timeout=120)
    assert done.returncode == code, done.stdout + done.stderr
    return (done.stdout + done.stderr).replace("\n    ", " ")


def wait_leading(cluster: SystemCluster, name: str) -> None:
    """Wait until `name` alone has the VIPs and the deciding vote."""

    def is_leading() -> bool:
        return cluster.holding() == {name} and has_deciding_vote(cluster, name)

    cluster.wait(f"{name} leads", is_leading, PATIENCE_S)


def wait_status(cluster: SystemCluster, name: str, what: str, fact) -> None:
    cluster.wait(what, lambda: (body := cluster.cluster.status(name)) and fact(body), PATIENCE_S)


def wait_for_operator(cluster: SystemCluster, name: str) -> None:
    def is_waiting(body) -> bool:
        return body["two_node"]["takeover_command"] and body["state"] == "WAITING_FOR_QUORUM"

    wait_status(cluster, name, f"{name} waits", is_waiting)


def edit(cluster: SystemCluster, name: str, old: str, new: str) -> None:
    file = cluster.cluster.config(name)
    file.write_text(file.read_text().replace(old, new))


@contextmanager
def unmoved(cluster: SystemCluster) -> Iterator[None]:
    """Check that no VIP moves, and that the client is still answered afterwards."""

    def answers() -> int:
        return sum(one["kind"] == "answer" for one in cluster.observations())

    cluster.wait("a holder", cluster.holding, PATIENCE_S)
    holder, before = cluster.holding(), len(cluster.changes())
    yield
    count = answers()
    cluster.wait("an answer", lambda: answers() > count, PATIENCE_S)
    assert not [c for c in cluster.changes()[before:] if not c.is_up or c.node not in holder]
