"""Without a daemon, root can still read the history of this node."""

import json
from pathlib import Path

from click.testing import Result

from tests.unit.watchdog.cli.runs import configured, run
from tests.unit.watchdog.history.nodes import Cluster
from watchdog.log.history_format import pack
from watchdog.log.history_writer import HistoryFile
from watchdog.timing import clock


def why(folder: Path, *words: str) -> Result:
    """Run `why` for node b, whose daemon does not run."""
    run_dir = f"cluster.run_dir={folder}/run"
    return run("why", "--config", configured(folder), "--node", "b", "--set", run_dir, *words)


def store(folder: Path) -> None:
    """The history of b, to which the VIP has moved."""
    cluster = Cluster(start_ms=clock.wall_ms() - 100_000)
    cluster.resign("a", 5, "stop", "b")
    cluster.elect("b", 6, "a", "stop")
    entries = cluster.b.entries
    HistoryFile(str(folder)).append(
        [pack(e.part, e.level, e.event, e.fields, e.at_ms, e.boot_ms) for e in entries]
    )


def test_the_files_of_this_node_explain_its_last_move(tmp_path: Path) -> None:
    """The others are named: they may know more."""
    store(tmp_path)
    found = why(tmp_path, "--json")
    explained = json.loads(found.stdout)
    assert (explained["from"], explained["to"]) == ("a", "b")
    assert explained["cause"] == "the daemon of a was stopped"
    assert any(text.startswith("what happened on a: not queried") for text in explained["unknown"])
    assert "only the history of b is read" in found.stderr


def test_without_history_files_the_daemon_is_reported_as_unreachable(tmp_path: Path) -> None:
    found = why(tmp_path)
    assert found.exit_code == 3
    assert "quorumdog run --config" in found.stderr
