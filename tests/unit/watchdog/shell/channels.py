"""A registered connection that stores what was pushed to it."""

from typing import Any


class FakeChannel:
    """A channel that records each push as (type, body) in `pushed`."""

    def __init__(self, number: int = 1) -> None:
        self.id = number
        self.pushed: list[tuple[str, dict[str, Any]]] = []

    def push(self, kind: str, body: dict[str, object]) -> None:
        self.pushed.append((kind, body))

    def bodies(self, kind: str) -> list[dict[str, Any]]:
        """The bodies of one type."""
        return [body for found, body in self.pushed if found == kind]
