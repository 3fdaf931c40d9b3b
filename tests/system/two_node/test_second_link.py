"""A pair with a LAN and a direct cable."""

from itertools import product

import pytest

from harness.cluster import SystemCluster
from harness.pair import add_cable, run_pair, wait_settled
from harness.power_switch import FENCE_LINE, power_switch
from tests.system.network.test_second_link import (
    PAIR,
    PING,
    undisturbed,
    wait_alarms,
    wait_links_up,
)


def set_cable(pair: SystemCluster, *, up: bool) -> None:
    for name in PAIR:
        pair.lab.set_carrier(name, up=up, second=True)


@pytest.mark.parametrize("mode", ["fence", "gateway"])
def test_a_lost_link_gets_nobody_fenced_and_a_power_loss_is_taken_over(mode: str) -> None:
    fence = f'{FENCE_LINE}fence_delay = "2s"' if mode == "fence" else ""
    with (
        run_pair(mode, cluster=fence, tables=PING, start=False) as pair,
        power_switch(pair) as switch,
    ):
        add_cable(pair)
        pair.cluster.start_all()
        first, second = wait_settled(pair)
        wait_links_up(pair)
        with undisturbed(pair):
            set_cable(pair, up=False)
            wait_alarms(pair, second=True)
            set_cable(pair, up=True)
            wait_links_up(pair)

        pair.lab.set_carrier(first, up=False)
        assert pair.wait_coordinator(other_than=first) == second
        assert pair.status(second)["last_move"]["reason_code"] == "vip_link_down"
        pair.lab.set_carrier(first, up=True)
        wait_settled(pair)

        pair.cut(second)
        assert pair.wait_coordinator(other_than=second) == first
        assert pair.status(first)["last_move"]["reason_code"] == "unhealthy"
        pair.heal(second)
        wait_settled(pair)
        assert switch.calls() == []

        set_cable(pair, up=False)
        switch.power_off(first)
        assert pair.wait_coordinator(other_than=first, seconds=60) == second
        pair.expect_one_holder()


def test_a_cable_as_the_only_link_gets_nobody_fenced_and_a_power_loss_is_taken_over() -> None:
    with (
        run_pair(
            "fence", cluster=f'{FENCE_LINE}fence_delay = "2s"', tables=PING, start=False
        ) as pair,
        power_switch(pair) as switch,
    ):
        pair.lab.add_second_network(PAIR)
        for file, name in product(map(pair.cluster.config, PAIR), PAIR):
            lan, cable = pair.address(name), pair.lab.second_address(name)
            file.write_text(file.read_text().replace(f'"{lan}"', f'"{cable}"'))
        pair.cluster.start_all()
        first, second = wait_settled(pair)
        set_cable(pair, up=False)
        pair.wait(
            "the VIP's answer",
            lambda: pair.status(second)["two_node"]["vip_answers"],
            30,
        )
        assert (pair.holding(), switch.calls()) == ({first}, [])
        switch.power_off(first)
        assert pair.wait_coordinator(other_than=first, seconds=40) == second
        pair.expect_one_holder()
