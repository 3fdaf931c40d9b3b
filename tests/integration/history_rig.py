"""Runs the history writer in a thread, with the sockets that the guardian would create."""

import asyncio
import contextlib
import socket
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from watchdog.log.history_format import (
    HistoryEntry,
    HistoryPage,
    HistoryQuery,
    decompress_page,
    read,
)
from watchdog.log.history_sink import HistorySink, open_pair
from watchdog.log.history_writer import HistoryFile, HistoryWriter
from watchdog.shell.handlers.history import HistoryLink


class HistoryRig:
    """A running history writer. `outlet` accepts entries; `link` is the node's query link."""

    def __init__(self, file: Any) -> None:
        self.written, self.entries = open_pair()
        self.asked, self.questions = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self.outlet = HistorySink(self.entries, "guardian")
        self.writer = HistoryWriter(file, self.written, self.asked)
        self.thread = threading.Thread(target=self.writer.run, daemon=True)
        self.thread.start()

    def ask(self, query=HistoryQuery()):  # noqa: B008 it is immutable
        """Request a page as the node process would, and return it with the writer's state."""

        async def question() -> tuple[HistoryPage | str, str]:
            link = HistoryLink(self.questions)
            link.open()
            answer = asyncio.get_running_loop().create_future()
            link.ask(query, answer.set_result)
            return await answer, link.state

        return asyncio.run(question())

    def found(self) -> list[HistoryEntry]:
        """The entries of the newest page."""
        page, _ = self.ask()
        assert isinstance(page, HistoryPage), page
        return list(decompress_page(page.lines).entries)

    def end(self) -> None:
        """Close the sockets, as when all of the node's processes have exited."""
        self.entries.close()
        self.questions.close()
        self.thread.join(10)
        assert not self.thread.is_alive()
        self.written.close()
        self.asked.close()


@contextlib.contextmanager
def started(file: Any) -> Iterator[HistoryRig]:
    """Start a history writer and shut it down cleanly afterwards."""
    rig = HistoryRig(file)
    yield rig
    rig.end()


def stored(folder: Path) -> list[str]:
    """The events in the files of a node."""
    return [
        entry.event for entry in read(HistoryFile(str(folder)).page(HistoryQuery(1 << 20)).lines)[0]
    ]
