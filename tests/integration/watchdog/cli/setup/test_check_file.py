"""`check` asks a running daemon for the round trips to the other nodes."""

from pathlib import Path

import pytest

from ipc.messages import bad, ok
from tests.integration.scripted import ScriptedDaemon
from tests.unit.watchdog.cli.runs import configured, run

ROUND_TRIPS = {"a": None, "b": 150.2, "c": 0.1}
NODES = [{"name": name, "rtt_ms": rtt_ms} for name, rtt_ms in ROUND_TRIPS.items()]


@pytest.mark.parametrize(
    ("timing", "answer", "is_said"),
    [
        ("default", ok({"nodes": NODES}), True),
        ("wan", ok({"nodes": NODES}), False),
        ("default", bad("not for you"), False),
    ],
)
def test_round_trips_too_long_for_the_timing_are_a_warning(
    timing: str, answer: bytes, is_said: bool, tmp_path: Path
) -> None:
    """The file alone does not show how far apart the nodes are."""
    file = configured(tmp_path)
    (run_dir := tmp_path / "run").mkdir()
    flags = ("--set", f"cluster.run_dir={run_dir}", "--set", f"cluster.timing={timing}")
    with ScriptedDaemon(run_dir / ".s.PGPOOLWD_CMD.9000", lambda _: answer):
        result = run("check", "--config", file, "--node", "a", *flags)
    assert result.exit_code == 0, result.output
    assert ("150 ms to b" in result.output) is is_said
    assert ('set timing = "wan"' in result.output) is is_said
