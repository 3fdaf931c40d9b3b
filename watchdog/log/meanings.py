"""Reads the meanings of the log events from the comments in `events`."""

import inspect
import re
from collections.abc import Iterator

from watchdog.log import events


def meanings(group: str | None = None) -> Iterator[tuple[list[str], str]]:
    """Yield the names of the events of `group`, or of all, with the meaning that they share."""
    source = inspect.getsource(events)
    if group:
        source = source.partition(f"\n{group} = Literal[\n")[2].partition("\n]\n")[0] + "\n"
    for comment, names in re.findall(r'((?: +# .*\n)+)((?: +"\w+",\n)+)', source):
        lines = (line.strip().removeprefix("# ") for line in comment.splitlines())
        yield re.findall(r"\w+", names), " ".join(lines)
