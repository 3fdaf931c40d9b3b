"""The answers to pgpool's clients: every field that they read, and every state."""

from typing import Any

import pytest

from tests.unit.watchdog.shell.samples import core_status, plan
from watchdog.core.members.roster import LostReason
from watchdog.core.states import State
from watchdog.core.status import LOST_CODES
from watchdog.shell.views.pgpool import (
    LOST_NUMBERS,
    NUMBERS,
    STATE_NAMES,
    PgpoolVariable,
    node_list,
    quorum_status,
    state_number,
    variable,
)

STATE_NAME_SIZE_MAX = 127


def nodes_of(body: dict[str, object]) -> list[dict[str, Any]]:
    """The rows of a node list."""
    rows = body["WatchdogNodes"]
    assert isinstance(rows, list)
    assert body["NodeCount"] == len(rows)
    return rows


def seen(**changes: object) -> dict[str, object]:
    """A row of Node.status() for a reachable standby, with changes."""
    return {"state": "STANDBY", "reachable": True, "reason_code": ""} | changes


@pytest.mark.parametrize(
    ("row", "phase", "number", "name"),
    [
        (seen(reachable=False, state=None, reason_code="never_seen"), "", 0, "DEAD"),
        (seen(state="LOADING"), "", 1, "LOADING"),
        (seen(state="WAITING_FOR_QUORUM"), "leaderless", 3, "INITIALIZING"),
        (seen(state="COORDINATOR"), "escalated", 4, "LEADER"),
        (seen(), "candidate", 6, "STANDING FOR LEADER"),
        (seen(), "prevote", 7, "STANDBY"),
        (seen(reason_code="unhealthy"), "", 7, "STANDBY"),
        (seen(reachable=False, reason_code="silent"), "", 8, "LOST"),
        (seen(reachable=False, reason_code="disconnected"), "", 8, "LOST"),
        (seen(state=None), "", 8, "LOST"),
        (seen(state="IN_NW_TROUBLE"), "leaderless", 9, "IN NETWORK TROUBLE"),
        (seen(reachable=False, reason_code="stopped"), "", 10, "SHUTDOWN"),
    ],
)
def test_every_state_has_pgpools_number_and_its_name(
    row: dict[str, object], phase: str, number: int, name: str
) -> None:
    """The same table is in docs/reference/ipc.md."""
    assert state_number(row, phase) == number
    assert STATE_NAMES[number] == name


def test_every_state_and_reason_is_mapped() -> None:
    """Otherwise clients would see a new state as LOST."""
    assert set(NUMBERS) == {state.value for state in State}
    assert set(LOST_NUMBERS) <= {LOST_CODES[reason] for reason in LostReason}
    assert {*NUMBERS.values(), *LOST_NUMBERS.values(), 6, 8} == set(STATE_NAMES)
    assert all(len(name) <= STATE_NAME_SIZE_MAX for name in STATE_NAMES.values())


def test_node_list_has_every_field_that_a_client_reads() -> None:
    """wd_cli refuses a list if one of its nine fields is missing. Newer clients need more."""
    body = node_list(plan(), core_status(), is_checked=True)
    rows = nodes_of(body)
    assert {key: value for key, value in body.items() if key != "WatchdogNodes"} == {
        "RemoteNodeCount": 2,
        "MemberRemoteNodeCount": 2,
        "NodesRequireForQuorum": 2,
        "QuorumStatus": 1,
        "AliveNodeCount": 2,
        "Escalated": 1,
        "LeaderNodeName": "alpha",
        "LeaderHostName": "10.0.0.11",
        "LeaderReady": 1,
        "NodeCount": 3,
    }
    assert rows[0] == {
        "ID": 0,
        "State": 4,
        "Membership": 0,
        "MembershipString": "MEMBER",
        "NodeName": "alpha",
        "HostName": "10.0.0.11",
        "StateName": "LEADER",
        "DelegateIP": "10.0.0.100",
        "WdPort": 9000,
        "PgpoolPort": 9999,
        "Priority": 3,
        "LifecheckStarted": 1,
        "Witness": 0,
    }
    assert [row["LifecheckStarted"] for row in rows] == [1, 0, 0]
    assert [row["Witness"] for row in rows] == [0, 0, 1]
    for row in rows:
        assert row.keys() == rows[0].keys()


def test_the_local_node_is_first_and_keeps_its_id() -> None:
    """As in pgpool since 4.2. The others follow in the order of the file."""
    core = core_status()
    core["nodes"].reverse()
    rows = nodes_of(node_list(plan(name="gamma"), core, is_checked=False))
    assert [(row["ID"], row["NodeName"]) for row in rows] == [
        (2, "gamma"),
        (0, "alpha"),
        (1, "beta"),
    ]


def test_one_node_is_found_by_its_id_and_an_unknown_id_gives_an_empty_row() -> None:
    """For an unknown id pgpool returns a row of -1, not an error."""
    (row,) = nodes_of(node_list(plan(), core_status(), is_checked=False, node_id=1))
    assert row["NodeName"] == "beta"
    (nobody,) = nodes_of(node_list(plan(), core_status(), is_checked=False, node_id=7))
    assert (nobody["ID"], nobody["State"], nobody["NodeName"]) == (-1, -1, "Not_Set")
    assert nobody.keys() == row.keys()


def test_pgpools_placeholders_replace_a_missing_coordinator_or_vip() -> None:
    """One text has a blank, the other an underscore."""
    core = core_status() | {"coordinator": None, "escalated": False}
    body = node_list(plan(vips=()), core, is_checked=False)
    assert (body["LeaderNodeName"], body["LeaderHostName"]) == ("Not Set", "Not Set")
    assert (body["AliveNodeCount"], body["Escalated"], body["QuorumStatus"]) == (0, 0, -2)
    assert {row["DelegateIP"] for row in nodes_of(body)} == {"Not_Set"}


@pytest.mark.parametrize(
    ("is_ok", "coordinator", "status"),
    [(True, "alpha", 1), (True, None, -2), (False, "alpha", -1), (False, None, -1)],
)
def test_quorum_status_is_a_number(is_ok: bool, coordinator: str | None, status: int) -> None:
    """Scripts for pgpool treat all values below 1 as a problem."""
    core = core_status() | {"quorum": {"ok": is_ok, "have": 1, "need": 2}}
    assert quorum_status(core | {"coordinator": coordinator}) == status


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("WDState", PgpoolVariable(1, 4)),
        ("quorumSTATE", PgpoolVariable(1, 1)),
        ("Escalated", PgpoolVariable(3, 1)),
        ("Foo", None),
    ],
)
def test_variables_are_found_in_any_case(name: str, expected: PgpoolVariable | None) -> None:
    assert variable(plan(), core_status(), name) == expected
