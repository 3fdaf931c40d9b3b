"""The display of maintenance in `status`, and the options for its duration."""

from datetime import UTC, datetime
from typing import Any

import click
import pytest

from tests.unit.watchdog.shell.samples import core_status, plan
from tests.unit.watchdog.status.normalizing import normalizing
from watchdog.cli.monitoring import status_text
from watchdog.cli.operations import maintenance
from watchdog.core.maintenance import FOREVER_MS
from watchdog.core.messages import MaintenanceEntry
from watchdog.shell.views.status import ProcessState, view
from watchdog.status import health

exit_code = normalizing(health.exit_code)
render = normalizing(status_text.render)

LINK = {"connected": True, "rtt_ms": 0.42, "error": ""}
WALL_MS = int(datetime(2026, 3, 2, 12, 0, tzinfo=UTC).timestamp() * 1000)
NOW = datetime.fromtimestamp(WALL_MS / 1000, UTC)
HOUR_MS = 3_600_000


def row(kind: str, node: str | None, left_ms: int | None = HOUR_MS) -> MaintenanceEntry:
    for_ms = FOREVER_MS if left_ms is None else 60_000 + left_ms
    return MaintenanceEntry(
        kind=kind,
        node=node,
        stamp=1,
        by="root",
        author="alpha",
        reason="new disk",
        age_ms=60_000,
        for_ms=for_ms,
    )


def body(*rows: MaintenanceEntry, **core: Any) -> dict[str, Any]:
    """Return the status of a cluster with these maintenance entries."""
    around = ProcessState({"beta": LINK, "gamma": LINK}, {}, "rt", wall_ms=WALL_MS)
    found = core_status() | core
    for node in found["nodes"]:
        node["drained"] = any((r.kind, r.node) == ("drain", node["name"]) for r in rows)
    return view(plan(), found | {"planned_work": list(rows)}, around, None)


def at(hour: int) -> str:
    """This hour of the day in UTC, in the time zone of this machine."""
    return f"{datetime(2026, 3, 2, hour, 0, tzinfo=UTC).astimezone():%H:%M}"


def test_each_maintenance_entry_shows_the_command_that_cancels_it() -> None:
    """Who, why, and until when, in the local time."""
    found = list(
        normalizing(maintenance.status_lines)(
            body(row("drain", "beta"), row("pause", None, None)), NOW
        )
    )
    drain, pause = found
    assert drain == (
        f"beta is drained until {at(13)} by root: new disk "
        "(`quorumdog drain beta --cancel` cancels it)"
    )
    assert pause == (
        "paused indefinitely by root: new disk; health checks, priorities and failback cause no"
        " failover (`quorumdog resume` cancels it)"
    )
    (later,) = normalizing(maintenance.status_lines)(body(row("switchover", None)), NOW)
    assert later.startswith(f"switchover to the best other node scheduled for {at(13)} by root")


def test_a_drained_coordinator_is_shown_as_waiting_for_a_successor() -> None:
    """Otherwise one would think that the machine can be switched off."""
    (line,) = normalizing(maintenance.status_lines)(body(row("drain", "alpha")), NOW)
    assert "it remains coordinator until another node is ready" in line


def test_maintenance_alone_is_healthy() -> None:
    """Even if the drained node is off, or its service is."""
    found = body(row("drain", "beta"), row("pause", None), row("switchover", "beta"))
    assert exit_code(found) == 0
    for work, code in (([row("drain", "beta")], 0), ([], 1)):
        nodes = core_status()["nodes"]
        nodes[1] |= {"reachable": False, "state": None, "healthy": False}
        nodes[1] |= {"alarms": ["VIP_LINK_DOWN"]}
        assert exit_code(body(*work, nodes=nodes)) == code


def test_the_reason_of_a_drain_is_shown_once() -> None:
    """The line about the drain has it already."""
    core = core_status()
    core["nodes"][1] |= {"eligible": False, "reason": "drained by root: new disk"}
    text = render(body(row("drain", "beta"), nodes=core["nodes"]))
    assert text.count("new disk") == 1


def test_status_warns_when_only_drained_nodes_are_left() -> None:
    """The warning shows the command that ends the outage, and the status is unhealthy."""
    core = core_status()
    core["nodes"][0] |= {"reachable": False, "eligible": False}
    core["nodes"][1] |= {"eligible": False}
    found = body(row("drain", "beta"), nodes=core["nodes"], coordinator=None)
    text = render(found)
    assert text.splitlines()[1].startswith("OUTAGE: no node is the coordinator")
    assert "`quorumdog drain beta --cancel`" in text
    assert exit_code(found) == 1


def test_an_older_daemon_reports_no_maintenance() -> None:
    """Its status has no such field."""
    found = body()
    del found["planned_work"]
    assert list(normalizing(maintenance.status_lines)(found, NOW)) == []


def test_maintenance_requires_a_duration() -> None:
    """The exception is --forever."""
    assert maintenance.duration_fields("2h", forever=False) == {"for_ms": 2 * HOUR_MS}
    assert maintenance.duration_fields(None, forever=True) == {"forever": True}
    for span, forever in ((None, False), ("2h", True), ("0s", False), ("10000h", False)):
        with pytest.raises(click.UsageError):
            maintenance.duration_fields(span, forever=forever)


@pytest.mark.parametrize("reason", ["a\nb", "x" * 10_000, "\x1b[31m"])
def test_a_reason_is_one_line_of_text(reason: str) -> None:
    """Every node stores and shows it."""
    with pytest.raises(click.BadParameter):
        maintenance.one_line(reason)


def test_under_sudo_the_original_user_is_recorded(monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise every command would be attributed to root."""
    monkeypatch.setenv("SUDO_USER", "eve")
    assert maintenance.user() == "eve"
    monkeypatch.delenv("SUDO_USER")
    assert maintenance.user()
