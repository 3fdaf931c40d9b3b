"""Two nodes exchange probes over two links, of which some directions drop them."""

import pytest

from watchdog.shell.transport.link_health import NOT_RECEIVED, NOTHING_ARRIVES, LinkHealth
from watchdog.timing.instant import MS
from watchdog.wire.session import LinkProbe

INTERVAL_NS = 200 * MS


class Pair:
    def __init__(self) -> None:
        self.health = {name: LinkHealth(700 * MS) for name in "ab"}
        self.rounds = {"a": 0, "b": 5000}
        self.now_ns = 0

    def run(self, rounds: int, *dropped: tuple[str, int], senders: str = "ab") -> set[str]:
        """`dropped` has (sender, link). Return every problem that was visible at any moment."""
        seen = set()
        for _ in range(rounds):
            self.now_ns += INTERVAL_NS
            for name in senders:
                own, other = self.health[name], self.health["b" if name == "a" else "a"]
                self.rounds[name] += 1
                for link in (0, 1) if own.is_supported else (1,):
                    if (name, link) not in dropped:
                        probe = LinkProbe(self.rounds[name], link, tuple(own.received))
                        other.arrived(probe, self.now_ns)
                        seen |= {other.problem(0), other.problem(1)}
        return seen - {""}

    def working(self, name: str) -> list[bool]:
        return [self.health[name].works(link, self.now_ns) for link in (0, 1)]


@pytest.mark.parametrize("senders", ["ab", "ba"])
def test_working_links_never_look_faulty_not_even_at_the_start(senders: str) -> None:
    pair = Pair()
    assert not pair.run(10, senders=senders)
    assert pair.working("a") == pair.working("b") == [True, True]


@pytest.mark.parametrize("link", [0, 1])
def test_both_nodes_notice_a_loss_in_one_direction_and_its_repair(link: int) -> None:
    pair = Pair()
    pair.run(5)
    pair.run(2, ("a", link))
    assert pair.health["b"].problem(link) == NOTHING_ARRIVES
    assert pair.health["a"].problem(link) == NOT_RECEIVED
    assert pair.working("a") == pair.working("b") == [link != 0, link != 1]
    pair.run(1)
    assert pair.working("a") == pair.working("b") == [True, True]


def test_a_first_link_that_never_worked_is_noticed() -> None:
    pair = Pair()
    pair.run(5, ("a", 0), ("b", 0))
    assert pair.working("a") == pair.working("b") == [False, True]


def test_one_lost_probe_is_no_fault() -> None:
    pair = Pair()
    pair.run(5)
    pair.run(1, ("a", 0))
    assert pair.working("a") == pair.working("b") == [True, True]


def test_a_stalled_peer_makes_neither_link_look_worse() -> None:
    pair = Pair()
    pair.run(5)
    assert not pair.run(10, senders="a")
    assert pair.working("a") == [False, False]
    assert not pair.run(2)
    assert pair.working("a") == [True, True]


def test_a_replayed_probe_keeps_no_link_alive() -> None:
    pair = Pair()
    pair.run(5)
    pair.now_ns += 10 * INTERVAL_NS
    pair.health["a"].arrived(LinkProbe(pair.rounds["b"], 1, (5, 5)), pair.now_ns)
    assert pair.working("a") == [False, False]
