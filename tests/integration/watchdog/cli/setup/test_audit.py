"""What `check` finds out about the kernel's audit log, and its warning."""

import socket
import struct
from pathlib import Path

import pytest

from tests.unit.watchdog.cli.runs import configured
from watchdog.cli.setup import kernel as audit
from watchdog.config.load import load
from watchdog.system import netlink


def rule(place: int, *conditions: tuple[int, int, int]) -> bytes:
    """A rule as the kernel lists it: (field, operator, value)."""
    empty = [0] * (64 - len(conditions))
    fields, values, operators = ([c[n] for c in conditions] + empty for n in (0, 2, 1))
    words = [place, 2, len(conditions), *[0] * 64, *fields, *values, *operators, 0]
    return struct.pack(f"={len(words)}I", *words)


TYPE, UID, EQUAL, OTHER = 12, 1, 0x40000000, 0x30000000
OURS = rule(5, (UID, EQUAL, 0), (TYPE, EQUAL, 1325))


@pytest.mark.parametrize(
    ("is_on", "rules", "expected"),
    [
        (False, [], False),
        (True, [], True),
        (True, [rule(4, (UID, EQUAL, 0)), rule(5, (TYPE, EQUAL, 1300))], True),
        (True, [rule(4, (TYPE, EQUAL, 1325)), rule(5, (TYPE, OTHER, 1325))], True),
        (True, [rule(4, (UID, EQUAL, 0)), OURS], False),
    ],
    ids=["off", "on", "other rules", "almost", "left out"],
)
def test_the_audit_rules_show_whether_the_gate_is_recorded(
    is_on: bool, rules: list[bytes], expected: bool
) -> None:
    """A rule that excludes the records ends the warning, even if it excludes fewer than ours."""
    ours, kernel = socket.socketpair(socket.AF_UNIX, socket.SOCK_DGRAM)
    with ours, kernel:
        kernel.send(netlink.request(audit.GET, 0, 1, struct.pack("=10I", 0, is_on, *[0] * 8)))
        for body in rules:
            kernel.send(netlink.request(audit.LIST_RULES, 0, 2, body))
        kernel.send(netlink.request(netlink.NLMSG_DONE, 0, 2, b""))
        assert audit.records(ours) == expected


def test_a_user_without_privileges_gets_no_answer() -> None:
    ours, kernel = socket.socketpair(socket.AF_UNIX, socket.SOCK_DGRAM)
    with ours, kernel:
        kernel.send(netlink.request(netlink.NLMSG_ERROR, 0, 1, struct.pack("=i", -1)))
        with pytest.raises(PermissionError):
            audit.records(ours)


def test_querying_the_local_audit_status_never_raises() -> None:
    assert audit.is_recorded() in {True, False}


def test_the_warning_has_the_amount_and_the_remedy(tmp_path: Path) -> None:
    """The suggested rule excludes only this program's records, not those of logged-in users."""
    problem = audit.audit_problem(load(configured(tmp_path)).config)
    assert "its audit log grows by 0.5 GB a day" in problem.what
    assert (
        "auditctl -a always,exclude -F msgtype=NETFILTER_CFG -F auid=unset -F exe=/" in problem.hint
    )
