"""The order check accepts a correct move, and finds each step that comes too early."""

import pytest

from tests.nemesis import order

FENCE, PROMOTE = "b fenced a standby", "b promoted"
STARTING, STARTED, VIP = "b starting pgbouncer primary", "b started pgbouncer", "b vip"
MOVE = (FENCE, PROMOTE, STARTING, STARTED, VIP, "b starting app vip")


def events(*lines):
    return [order.Event(number, *line.split()) for number, line in enumerate(lines)]


def test_a_correct_move_and_a_restart_in_place_pass():
    found = events(*MOVE, "b stopped pgbouncer server_up", STARTING, STARTED, VIP)
    assert [*order.violations(found, "a"), *order.unfenced_promotions(found, "a")] == []


@pytest.mark.parametrize(
    "lines",
    [
        (PROMOTE, STARTING, VIP, STARTED),
        (STARTED, PROMOTE, VIP),
        (STARTED, VIP, PROMOTE),
        ("c promoted", STARTED, VIP),
        (PROMOTE, STARTED, VIP, "a vip"),
        (PROMOTE, "b fenced a primary"),
        ("b starting pgbouncer standby",),
        ("b starting app no_vip",),
        ("b twice pgbouncer",),
    ],
)
def test_a_step_out_of_order_is_a_violation(lines):
    assert len(list(order.violations(events(*lines), "a"))) == 1


@pytest.mark.parametrize("attempt", ["b fence_failed a", "b fenced c standby"])
def test_only_a_successful_fence_of_the_lost_node_permits_a_promotion(attempt):
    assert list(order.unfenced_promotions(events(attempt, PROMOTE, FENCE), "a"))


def test_a_handover_stops_the_services_in_reverse_order_before_the_server():
    app, pooler = "a stopped app server_up", "a stopped pgbouncer server_up"
    assert not list(order.unclean_handover(events(app, pooler, *MOVE[1:]), "a"))
    for wrong in ((pooler, app), (app,), (app, "a stopped pgbouncer server_down")):
        assert list(order.unclean_handover(events(*wrong), "a"))
