"""A model of the data of a replicated service that behaves like Redis with snapshots."""


class Replication:
    """The writes that each instance has in memory and on disk.

    An instance starts with its last snapshot, and replicas that still point at it copy that.
    """

    def __init__(self) -> None:
        self.memory: dict[str, frozenset[int]] = {}
        self.disk: dict[str, frozenset[int]] = {}
        self.source: dict[str, str] = {}
        self.promoted = ""
        self.unreachable: set[str] = set()
        self.confirmed: set[int] = set()
        """The writes that all replicas have confirmed."""
        self.is_durable = False
        """Every write reaches the disk at once, as with `appendfsync always`."""
        self._count = 0

    def execute(self, node, job) -> bool:
        """Apply an agent action. Return False if it fails, because an instance is dead."""
        if job.verb == "start":
            self.memory[node] = self.disk.get(node, frozenset())
            self._replicate(node)
        elif job.verb == "stop":
            self.kill(node)
        elif node not in self.memory:
            return job.verb == "monitor"
        elif job.verb == "promote":
            self.promoted = node
            self.source.pop(node, None)
        elif job.verb == "demote":
            self.promoted = ""
        elif job.verb == "follow":
            self.source[node] = job.leader
            return node in self._replicate(job.leader)
        return True

    def kill(self, node) -> None:
        self.memory.pop(node, None)
        self.source.pop(node, None)
        if self.promoted == node:
            self.promoted = ""

    def write(self, replicas=2) -> None:
        """Write to the promoted instance, if any. It counts if that many `replicas` confirm it."""
        if not self.promoted:
            return
        self._count += 1
        self._store(self.promoted, self.memory[self.promoted] | {self._count})
        if len(self._replicate(self.promoted)) >= replicas:
            self.confirmed.add(self._count)

    @property
    def lost(self) -> set[int]:
        """The confirmed writes that the promoted instance lacks."""
        return self.confirmed - self.memory[self.promoted] if self.promoted else set()

    def _replicate(self, source) -> list[str]:
        if source not in self.memory or source in self.unreachable:
            return []
        replicas = [
            x for x, to in self.source.items() if to == source and x not in self.unreachable
        ]
        for node in replicas:
            self._store(node, self.memory[source])
        return replicas

    def _store(self, node, writes) -> None:
        self.memory[node] = writes
        if self.is_durable:
            self.disk[node] = writes
