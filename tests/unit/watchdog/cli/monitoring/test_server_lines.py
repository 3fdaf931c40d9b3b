"""The lines of `status` about PostgreSQL."""

from typing import Any

from tests.unit.watchdog.status.normalizing import normalizing
from watchdog.cli.monitoring import server_lines as server_lines_module

lines = normalizing(server_lines_module.lines)


def row(name: str, size: int = 0, seconds: float = 0, state: str = "streaming") -> dict[str, Any]:
    """A standby."""
    return {"node": name, "state": state, "behind_bytes": size, "behind_s": seconds}


def said(**changes: Any) -> list[str]:
    """What is shown of a primary."""
    found = {
        "role": "primary",
        "synchronous": "",
        "standbys": [],
        "loss_bytes": None,
        "loss_s": None,
    }
    return list(lines({"postgresql": found | changes}))


def test_without_a_server_nothing_is_said() -> None:
    """Also by daemons of earlier versions."""
    assert list(lines({})) == list(lines({"postgresql": None})) == []


def test_a_primary_names_its_standbys_and_the_loss() -> None:
    """Before the failover, when something can still be done about it."""
    rows = [row("beta"), row("gamma", 5 << 20, 1.25, "catchup")]
    first, last = said(standbys=rows, loss_bytes=300, loss_s=0.12)
    behind = "gamma is 5.0 MB behind (1.2 s) (catchup)"
    assert first == f"PostgreSQL: the primary; asynchronous; beta has everything, {behind}"
    assert last == "PostgreSQL: a failover now would lose 300 B of changes (0.1 s)"


def test_synchronous_replication_loses_no_committed_row() -> None:
    """The setting is shown, because a wrong one is easily missed."""
    first, last = said(standbys=[row("beta")], synchronous="ANY 1 (beta)", loss_bytes=0, loss_s=0)
    assert "synchronous (ANY 1 (beta))" in first
    assert last == "PostgreSQL: a failover now would lose no committed row"


def test_a_primary_without_standbys_and_a_standby() -> None:
    """Each says what it knows."""
    assert said() == ["PostgreSQL: the primary; asynchronous; no standby is connected"]
    assert said(role="standby", behind_bytes=2048) == ["PostgreSQL: a standby, 2.0 kB behind"]
    assert said(role="standby") == ["PostgreSQL: a standby, not receiving WAL"]


def test_nothing_is_promised_that_the_settings_do_not_ensure() -> None:
    """Neither zero loss nor a failover."""
    first, last = said(standbys=[row("b")], synchronous="b", commits_wait=False, failover="off")
    assert "; asynchronous (synchronous_commit" in first
    assert last.endswith("is off; a manual promotion now would lose an unknown number of commits")


def test_replay_lag_is_shown_on_both_sides() -> None:
    """A promotion has to wait for it."""
    lag = {"replay_behind_bytes": 2048}
    assert said(standbys=[row("b") | lag])[0].endswith("b has everything (replay lag 2.0 kB)")
    (line,) = said(role="standby", behind_bytes=0, replay_paused=True, **lag)
    assert line.endswith("0 B behind (replay lag 2.0 kB); replay is paused")
