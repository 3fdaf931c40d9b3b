"""Which evidence counts against a node in a drill."""

import pytest

from watchdog.core.readiness import drill
from watchdog.status.parse import normalize

BODY = normalize({"coordinator": "b", "vips": [{"address": "fd00::1/64"}]})


def seen(**outcomes):
    reports = {node: {"results": {f"{outcome} 80": "1"}} for node, outcome in outcomes.items()}
    return drill.by_endpoint(BODY, reports)


@pytest.mark.parametrize(
    ("before", "after", "is_lost"),
    [
        (seen(b="ok"), seen(a="refused"), True),
        (seen(b="ok", c="ok"), seen(a="502", c="502"), True),
        (seen(b="ok", c="ok"), seen(a="silent", c="ok"), False),
        (seen(b="ok", c="ok"), seen(a="ok", c="silent"), True),
        (seen(b="ok", c="silent"), seen(c="silent"), False),
        (seen(b="refused"), seen(a="refused"), False),
        (seen(b="ok"), seen(a="not_sent"), False),
    ],
)
def test_a_port_is_lost_if_it_now_fails_for_all_or_for_the_same_node(
    before, after, is_lost
) -> None:
    assert bool(drill.lost_endpoints(before, after)) is is_lost


def test_a_missing_result_is_reported_as_not_verified() -> None:
    gaps = drill.gaps(BODY, seen(b="ok"), seen(), None)
    assert "fd00::1 on b, which no other node can probe" in gaps


def test_fencing_and_a_silent_router_are_reported_as_not_verified() -> None:
    gaps = " ".join(drill.gaps(BODY | {"two_node": {"mode": "fence"}}, seen(), seen(), None))
    assert "fence devices" in gaps
    assert "clients behind a router" in gaps


def test_only_web_ports_receive_a_request() -> None:
    assert [*drill.targets_for(BODY, [3306, 8080])] == ["3306", "8080", "http://[fd00::1]:8080/"]


@pytest.mark.parametrize(
    ("verdict", "pending", "is_doubtful"),
    [("up", "", False), ("up", "failing, 1 of 3", True), ("unknown", "", True), ("down", "", True)],
)
def test_a_check_must_pass_and_not_merely_be_undecided(verdict, pending, is_doubtful) -> None:
    body = normalize({"lifecheck": {"checks": [{"verdict": verdict, "pending": pending}]}})
    assert bool(drill.doubtful_check(body)) is is_doubtful
