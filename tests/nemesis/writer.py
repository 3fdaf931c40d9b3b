"""The clients that write rows: `python -m tests.nemesis.writer SPEC`, SPEC in JSON.

One client uses the VIP, as an application does. One more for each server uses the server's own
address, and is never cut off: it finds a second primary that no client of the VIP sees. Each client
sends one row at a time, reconnects after a failure, and writes one line for each row that it has
sent. The process ends when its standard input is closed.
"""

import json
import socket
import sys
import threading
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from harness import pgwire
from harness.postgresql import PORT, USER
from harness.processes import HelperProcess
from tests.nemesis.rows import Outcome, RowOrigin, Write
from watchdog.cli.demo.lab import VIP
from watchdog.cli.demo.observer import inside, now_ns

CONNECT_S: Final = 0.3
ANSWER_S: Final = 3.0
"""A row without an answer for so long is given up: its outcome is unknown."""
PAUSE_S: Final = 0.02
CREATE: Final = (
    "CREATE TABLE rows (number bigint, folder text, timeline int, system bigint);"
    " CREATE INDEX ON rows (number)"
)
INSERT: Final = (
    "INSERT INTO rows SELECT {number}, current_setting('data_directory'),"
    " ('x' || substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8))::bit(32)::int,"
    " system_identifier FROM pg_control_system()"
    " RETURNING concat_ws(' ', timeline, system, folder)"
)
"""The data directory names the server also if a copy has brought the settings of another one."""
PROBE: Final = (
    "SELECT concat_ws(' ',"
    " ('x' || substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8))::bit(32)::int,"
    " system_identifier, current_setting('data_directory'))"
    " FROM pg_control_system() WHERE NOT pg_is_in_recovery()"
)
"""Finds a primary whose commits would hang, because it has no synchronous standby."""
SELECT: Final = (
    "SELECT string_agg(number::text, ' '), timeline, system, folder FROM rows GROUP BY 2, 3, 4"
)
"""All rows, as one line for each origin."""


class Target(NamedTuple):
    """One client: where it connects from, where to, and its pause between two rows."""

    namespace: str
    host: str
    every_s: float
    is_probe: bool = False
    """It writes nothing, and only asks whether the server is a primary."""
    port: int = PORT


class Refused(Exception):  # noqa: N818 - no error of this program
    """The server was reachable but rejected the row."""


class ReadOnly(Refused):
    """The server is read-only, and its session is ready for the next row."""


class Client:
    """One connection at a time, and one row at a time."""

    def __init__(self, target: Target) -> None:
        self._target = target
        self._line: socket.socket | None = None
        self._prepared: set[str] = set()

    def write(self, number: int) -> Write | None:
        """Send one row. None if there was no connection to send it over."""
        try:
            line = self._line or self._connect()
        except (OSError, Refused):
            return None
        sent_ns = now_ns()
        outcome, place = Outcome.UNKNOWN, None
        try:
            line.settimeout(ANSWER_S)
            line.sendall(self._query("INSERT_ROW", INSERT, number))
            outcome, place = result(_until_ready(line))
        except ReadOnly:
            outcome = Outcome.REFUSED
            if self._target.host != VIP:  # this session can write as soon as its server is promoted
                return Write(number, sent_ns, now_ns(), outcome, None)
        except Refused:
            outcome = Outcome.REFUSED
        except (OSError, ValueError):
            pass
        if outcome in {Outcome.REFUSED, Outcome.UNKNOWN}:
            self.close()
        return Write(number, sent_ns, now_ns(), outcome, place)

    def probe(self) -> Write | None:
        """Ask for the server's role. None unless it is a primary."""
        try:
            line = self._line or self._connect()
            sent_ns = now_ns()
            line.settimeout(ANSWER_S)
            line.sendall(self._query("PROBE", PROBE))
            packets = _until_ready(line)
        except (OSError, ValueError, Refused):
            self.close()
            return None
        if pgwire.ROW not in dict(packets):
            return None
        return Write(0, sent_ns, now_ns(), Outcome.PROBED, result(packets)[1])

    def open(self) -> bool:
        """Connect without sending a query. Return whether the server accepted the login."""
        try:
            self._connect()
        except (OSError, Refused):
            return False
        return True

    def _query(self, name: str, sql: str, number: int = 0) -> bytes:
        """Let the server plan a statement once per session. A rollback does not undo PREPARE."""
        if self._target.port != PORT:  # PgBouncer may give each transaction another session
            return pgwire.question(sql.format(number=number))
        text = f"EXECUTE {name}({number})"
        if name not in self._prepared:
            text = f"PREPARE {name}(bigint) AS {sql.format(number='$1')}; {text}"
            self._prepared.add(name)
        return pgwire.question(text)

    def _connect(self) -> socket.socket:
        line = inside(self._target.namespace, lambda: socket.socket(socket.AF_INET))
        try:
            line.settimeout(CONNECT_S)
            line.connect((self._target.host, self._target.port))
            line.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            line.sendall(pgwire.start_up(USER, USER))
            _until_ready(line)
        except BaseException:
            line.close()
            raise
        self._line, self._prepared = line, set()
        return line

    def close(self) -> None:
        if self._line is not None:
            with suppress(OSError):
                self._line.sendall(pgwire.GOODBYE)
            self._line.close()
            self._line = None


def _until_ready(line: socket.socket) -> list[tuple[bytes, bytes]]:
    """Read until ReadyForQuery. Raises Refused, OSError or ValueError."""
    data = b""
    while True:
        more = line.recv(65536)
        data += more
        packets = list(pgwire.packets(data))
        for kind, body in packets:
            # PgBouncer reports a lost server connection as 08P01; the row may be committed.
            if kind == b"E" and b"SERROR\0" in body and b"C08P01\0" not in body:
                is_usable = b"C25006\0" in body and _becomes_ready(line, data)
                raise (ReadOnly if is_usable else Refused)(body.decode(errors="replace"))
        if packets and packets[-1][0] == b"Z":
            return packets
        if not more:
            raise ConnectionResetError("closed")


def _becomes_ready(line: socket.socket, data: bytes) -> bool:
    """PostgreSQL sends an error at once, and ReadyForQuery after the rollback."""
    with suppress(OSError):
        while pgwire.READY not in dict(pgwire.packets(data)) and (more := line.recv(65536)):
            data += more
    return pgwire.READY in dict(pgwire.packets(data))


def result(packets: Sequence[tuple[bytes, bytes]]) -> tuple[Outcome, RowOrigin | None]:
    """Interpret the response to an INSERT. A notice before its end is a warning about COMMIT."""
    kinds = [kind for kind, _ in packets]
    if b"C" not in kinds:
        return Outcome.UNKNOWN, None
    text = pgwire.last_column(b"".join(_packet(*packet) for packet in packets)) or ""
    timeline, system, folder = text.split(" ", 2)
    outcome = Outcome.WARNED if b"N" in kinds else Outcome.ACKNOWLEDGED
    return outcome, RowOrigin(folder, int(timeline), int(system))


def _packet(kind: bytes, body: bytes) -> bytes:
    return kind + (len(body) + 4).to_bytes(4, "big") + body


class Writer:
    """Starts the writer process and reads its journal."""

    def __init__(self, file: Path, targets: Sequence[Target], names: Mapping[str, str]) -> None:
        """`names`: data directory to name of the server."""
        self._file = file
        self._names = names
        self._writes: list[Write] = []
        self._offset = 0
        file.touch()
        self._process = HelperProcess("tests.nemesis.writer", json.dumps([str(file), targets]))

    def writes(self) -> list[Write]:
        """All rows that have an outcome."""
        with self._file.open("rb") as file:
            file.seek(self._offset)
            *lines, _ = file.read().split(b"\n")
        self._offset += sum(len(line) + 1 for line in lines)
        self._writes += [self._read(*json.loads(line)) for line in lines]
        return list(self._writes)

    def _read(self, number: int, sent: int, done: int, outcome: str, place: list | None) -> Write:
        return Write(number, sent, done, Outcome(outcome), place and self.place(*place))

    def place(self, folder: str, timeline: int, system: int) -> RowOrigin:
        """Name the server by its data directory."""
        return RowOrigin(self._names.get(folder, folder), timeline, system)

    def close(self) -> None:
        self._process.close()


def main() -> None:
    """Entry of the process. Client `i` of `n` uses the numbers i + 1, i + 1 + n, ..."""
    file, targets = json.loads(sys.argv[1])
    with Path(file).open("ab", buffering=0) as journal:

        def work(first: int, target: Target) -> None:
            client, number = Client(target), first + 1
            while True:
                write = client.probe() if target.is_probe else client.write(number)
                if write is not None:
                    journal.write(json.dumps(write).encode() + b"\n")
                    number += len(targets)
                is_well = write is not None and write.outcome is not Outcome.REFUSED
                time.sleep(target.every_s if is_well else max(PAUSE_S, target.every_s))

        for first, target in enumerate(targets):
            threading.Thread(target=work, args=(first, Target(*target)), daemon=True).start()
        sys.stdin.read()


if __name__ == "__main__":
    main()
