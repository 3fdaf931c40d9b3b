"""What operators have said about the services. Every runner stores and repeats them."""

from collections.abc import Mapping
from typing import Final

from watchdog.resources.services.rules.payload import OperatorCommand, cut
from watchdog.resources.services.rules.state import ServiceState

BY_SIZE_MAX: Final = 32
REASON_SIZE_MAX: Final = 100
"""With longer texts the orders for 16 services would not fit into a slot of the file."""


class OperatorCommands:
    """The key of an order is its kind and the service, such as `stop app`."""

    def __init__(
        self, me: str, lives: Mapping[str, ServiceState], stored: Mapping[str, OperatorCommand]
    ) -> None:
        self._me = me
        self._lives = lives
        self.known = {key: one for key, one in stored.items() if key.partition(" ")[2] in lives}

    def stop_of(self, name: str) -> OperatorCommand | None:
        """The order that keeps this service stopped; None if there is none."""
        order = self.known.get(f"stop {name}")
        return order if order and order.value else None

    def give(self, kind: str, name: str, order: OperatorCommand) -> None:
        """Take a new order. It counts even if an earlier one came from a clock that is ahead."""
        key = f"{kind} {name}"
        stamp = max(order.stamp, self.known.get(key, OperatorCommand()).stamp + 1)
        by, reason = cut(order.by, BY_SIZE_MAX), cut(order.reason, REASON_SIZE_MAX)
        self.learn({key: OperatorCommand(stamp, order.value, by, reason)})

    def learn(self, orders: Mapping[str, OperatorCommand]) -> None:
        """Take those that are new. The value of a restart is the node on which it is wanted."""
        for key, order in orders.items():
            kind, _, name = key.partition(" ")
            life = self._lives.get(name)
            if life is None or order <= self.known.get(key, OperatorCommand()):
                continue
            self.known[key] = order
            if kind == "reset":
                life.reset()
            elif kind == "restart" and order.value == self._me:
                life.must_restart = life.shown not in ("stopped", "unknown")
