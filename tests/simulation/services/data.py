"""The data of a replicated service: the sequence of writes that has produced it."""

from dataclasses import dataclass, replace


@dataclass(frozen=True, slots=True, eq=False)
class Write:
    """Writes are compared by identity, so one write stands for the whole history before it."""

    number: int
    """Its place in the history, from 1."""
    server_id: int

    def is_in(self, history: "History") -> bool:
        return len(history) >= self.number and history[self.number - 1] is self


History = tuple[Write, ...]


def extended(history: History, server_id: int, count: int = 1) -> History:
    return (*history, *(Write(len(history) + 1 + n, server_id) for n in range(count)))


def is_prefix(part: History, whole: History) -> bool:
    return not part or part[-1].is_in(whole)


@dataclass(slots=True)
class DataDirectory:
    written: History = ()
    synced: History = ()
    """What is left of `written` after a power loss."""
    log_number: int = 1
    """Redis begins a new log file after each full copy, and MariaDB at each start."""
    stamp: object = None
    modified_ns: int = 0
    """When Redis last wrote to the files that it loads."""

    def copy(self) -> "DataDirectory":
        return replace(self, synced=self.written)
