"""Minimal clients of Redis and MariaDB that write numbers, and read them back."""

import re
import socket
import struct
import time
from collections.abc import Callable, Sequence
from typing import Any, Final

MARIADB_SCHEMA: Final = """
CREATE DATABASE nemesis;
CREATE TABLE nemesis.writes (number INT PRIMARY KEY);
CREATE TABLE nemesis.probes (number INT);
CREATE USER client@'%';
GRANT SELECT, INSERT, LOCK TABLES ON nemesis.* TO client@'%';
GRANT RELOAD ON *.* TO client@'%';
"""
CONFIRM_MS: Final = 200
CAPABILITIES: Final = 0x8209
"""LONG_PASSWORD, CONNECT_WITH_DB, PROTOCOL_41 and SECURE_CONNECTION."""
COM_QUERY: Final = b"\x03"
OK, END, ERROR = 0x00, 0xFE, 0xFF


class StatementError(OSError):
    """The server has answered with an error. The connection remains usable."""


class RedisSession:
    """The server's `syslog-ident` must be the name of its node."""

    def __init__(self, line: socket.socket) -> None:
        self._line, self._input = line, line.makefile("rb")

    def call(self, *words: object) -> Any:
        body = "".join(f"${len(str(word))}\r\n{word}\r\n" for word in words)
        self._line.sendall(f"*{len(words)}\r\n{body}".encode())
        return self._reply()

    def _reply(self) -> Any:
        line = self._input.readline().decode()
        if not line.endswith("\r\n"):
            raise ConnectionError("the server has closed the connection")
        kind, text = line[0], line[1:-2]
        if kind == "-":
            raise StatementError(text)
        if kind == "*":
            return [self._reply() for _ in range(int(text))]
        if kind == "$":
            data = self._input.read(int(text) + 2)
            if len(data) != int(text) + 2:
                raise ConnectionError("the server has closed the connection")
            return data[:-2].decode()
        return int(text) if kind == ":" else text

    def node(self) -> str:
        return str(self.call("CONFIG", "GET", "syslog-ident")[1])

    def try_write(self) -> None:
        self.call("DEL", "absent")

    def write(self, number: int) -> None:
        self.call("SADD", "writes", number)

    def write_ballast(self, size: int) -> None:
        self.call("SET", "ballast", "x" * size)

    def is_confirmed(self, number: int, replicas: Sequence[Callable[[], Any]]) -> bool:
        return int(self.call("WAIT", len(replicas), CONFIRM_MS)) >= len(replicas)

    def numbers(self) -> set[int]:
        return set(map(int, self.call("SMEMBERS", "writes")))

    def offset(self, field: str) -> int:
        """Return a replication offset; -1 if the instance has none of that name in its role."""
        found = re.search(rf"{field}:(\d+)", self.call("INFO", "replication"))
        return int(found[1]) if found else -1

    def close(self) -> None:
        self._input.close()
        self._line.close()


class MariadbSession:
    """A session of a user who has no password, and no privilege to ignore `read_only`."""

    def __init__(self, line: socket.socket) -> None:
        self._line, self._input = line, line.makefile("rb")
        try:
            self._receive()
            self._send(
                1, struct.pack("<IIB23x", CAPABILITIES, 1 << 24, 45) + b"client\0\0nemesis\0"
            )
            self._receive()
        except OSError:
            self.close()
            raise

    def _send(self, sequence: int, body: bytes) -> None:
        self._line.sendall(struct.pack("<I", len(body) | sequence << 24) + body)

    def _receive(self) -> bytes:
        size = int.from_bytes(self._input.read(4)[:3], "little")
        body = self._input.read(size)
        if not body or len(body) < size:
            raise ConnectionError("the server has closed the connection")
        if body[0] == ERROR:
            raise StatementError(body[3:].decode(errors="replace"))
        return body

    def query(self, sql: str) -> list[str]:
        """Return the first column of each row. Values must be short and not NULL."""
        self._send(0, COM_QUERY + sql.encode())
        if self._receive()[0] == OK:
            return []
        while self._receive()[0] != END:
            pass
        values = []
        while (row := self._receive())[0] != END:
            values.append(row[1 : 1 + row[0]].decode())
        return values

    def node(self) -> str:
        return self.query("SELECT @@hostname")[0]

    def try_write(self) -> None:
        self.query("BEGIN")
        try:
            self.query("INSERT INTO probes VALUES (1)")
        finally:
            self.query("ROLLBACK")

    def write(self, number: int) -> None:
        self.query(f"INSERT INTO writes VALUES ({number})")

    def write_ballast(self, size: int) -> None:
        self.query(f"INSERT INTO probes VALUES (LENGTH('{'x' * size}'))")

    def is_confirmed(self, number: int, replicas: Sequence[Callable[[], Any]]) -> bool:
        deadline = time.monotonic() + CONFIRM_MS / 1000
        for replica in replicas:
            while not replica().query(f"SELECT 1 FROM writes WHERE number = {number}"):
                if time.monotonic() > deadline:
                    return False
                time.sleep(0.01)
        return True

    def numbers(self) -> set[int]:
        return set(map(int, self.query("SELECT number FROM writes")))

    def close(self) -> None:
        self._input.close()
        self._line.close()
