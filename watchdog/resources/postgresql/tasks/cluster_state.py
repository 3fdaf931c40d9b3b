"""What the keeper's background tasks know about the cluster, and what they share with peers.

Nothing here affects the choice of a primary. Published values travel in the keeper's payload, so
they must be small and change rarely. A keeper of version 0.2.0 publishes nothing.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple


class ReadinessProblem(NamedTuple):
    """A condition that would prevent a failover or a rejoin."""

    code: str
    """A stable identifier, such as `replay_paused`."""
    cause: str
    remedy: str


class ClusterState:
    """State shared between the keeper's main loop and its background tasks."""

    def __init__(self) -> None:
        self.primary: str | None = None
        """The node whose running primary a quorum has confirmed; None during a failover."""
        self.is_paused = False
        self.peers: Mapping[str, Mapping[str, object]] = {}
        """The values that each reachable keeper has published. They are not validated."""
        self.published: dict[str, object] = {}
        self.on_publish: Callable[[], None] = lambda: None
        self._problems: dict[str, tuple[ReadinessProblem, ...]] = {}
        self._advice: dict[str, tuple[str, ...]] = {}

    def publish(self, key: str, value: object) -> None:
        """Send a JSON value to the other keepers."""
        if self.published.get(key) != value:
            self.published[key] = value
            self.on_publish()

    def set_problems(self, source: str, problems: Iterable[ReadinessProblem]) -> None:
        """Replace the problems that one task has found on this node."""
        self._problems[source] = tuple(problems)

    @property
    def problems(self) -> list[ReadinessProblem]:
        """The current problems of this node, from all tasks."""
        return [problem for found in self._problems.values() for problem in found]

    def set_advice(self, source: str, advice: Iterable[str]) -> None:
        """Replace one task's warnings. `status` prints them on this node and still exits with 0."""
        self._advice[source] = tuple(advice)

    @property
    def advice(self) -> list[str]:
        """The current warnings of this node, from all tasks."""
        return [text for found in self._advice.values() for text in found]
