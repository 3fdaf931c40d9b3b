"""Redis 7.0 with `appendfsync everysec`. It forgets its replication ID and offset when it exits."""

from typing import Final

from tests.simulation.services.server import Server
from watchdog.timing.instant import MS, SECOND

WRITE_SIZE: Final = 50
NO_STREAM: Final = "0" * 40, -2
SETTINGS: Final = {
    "dir": "/nonexistent",
    "dbfilename": "dump.rdb",
    "appendonly": "yes",
    "port": "6379",
    "save": "3600 1",
    "stop-writes-on-bgsave-error": "yes",
}


class Redis(Server):
    disk_errors = ("aof_enabled:1", "aof_last_write_status:err")

    def start(self) -> None:
        self._stream, self._offset, self._former = self._new_id(), 0, NO_STREAM
        self._has_backlog = False
        """Until a server has replicated, its offset does not advance."""
        self._sync_ns = 0
        self.replica_read_only = True
        super().start()

    def promote(self) -> None:
        self._former, self._stream = (self._stream, self._offset), self._new_id()
        super().promote()

    def respond_to(self, command: str) -> str:
        if self.process.runs_script:
            return "-BUSY Redis is busy running a script\r\n"
        match command.split():
            case ["INFO", *_]:
                return "\r\n".join(["$0", *self._info(), ""])
            case ["CONFIG", "GET", name]:
                return f"*2\r\n$0\r\n{name}\r\n$0\r\n{SETTINGS.get(name, '')}\r\n"
            case ["ROLE"]:
                source = self.process.source
                is_reached = source and source.process and self.machine.reaches(source.machine)
                return f"+ {'sync' if is_reached and not self.is_link_broken else 'connect'}\r\n"
        self._execute(command)
        return "+OK\r\n"

    def _execute(self, command: str) -> None:
        match command.split():
            case ["CLIENT", "PAUSE", duration_ms, "WRITE"]:
                self.process.blocked_until_ns = self.heap.now + int(duration_ms) * MS
            case ["CLIENT", "UNPAUSE"]:
                self.process.blocked_until_ns = 0
            case ["REPLICAOF", "NO", "ONE"]:
                if not self.is_primary:
                    self.promote()
            case ["REPLICAOF", "NO", "ONE", "REPLICAOF", _, "0"]:  # no client runs in between
                self._former, self._stream = (self._stream, self._offset), self._new_id()
                self.follow(None)
            case ["SLAVEOF" | "REPLICAOF", host, port]:
                self.follow(None if port == "0" else self.peer(host))
            case ["SHUTDOWN", *_]:
                self.shut_down()
                raise ConnectionResetError("connection closed")
            case ["CLIENT", "KILL", *_]:
                pass
            case _:
                raise NotImplementedError(command)

    def _info(self) -> list[str]:
        link = f"master_link_status:{'up' if self.process.link else 'down'}"
        source = self.process.source
        host, port = (source.machine.address, 6379) if source else ("127.0.0.1", 0)
        replica = ["role:slave", link, f"master_host:{host}", f"master_port:{port}"]
        replica.append(f"slave_read_only:{self.replica_read_only:d}")
        return [
            *(["role:master"] if self.is_primary else replica),
            *(self.disk_errors if self.is_disk_full else ()),
            *(["maxclients:9", "connected_clients:9"] if self.has_too_many_clients else ()),
            f"master_replid:{self._stream}",
            f"master_repl_offset:{self._offset}",
            *([f"db0:keys={len(self.data.written)},expires=0"] if self.data.written else []),
        ]

    def _new_id(self) -> str:
        return self.rng.randbytes(20).hex()

    def _write(self) -> None:
        super()._write()
        self._log()
        self._offset += WRITE_SIZE * self._has_backlog
        self.checker.on_acknowledged(self.data.written[-1])

    def _log(self) -> None:
        self.data.modified_ns = self.heap.now

    def _may_send(self) -> bool:
        return self.is_primary or self.process.link is not None

    def _connect(self, source: "Redis") -> bool:
        ends = dict([source._former, (source._stream, source._offset)])
        if not source._has_backlog:
            source._stream, source._former, source._has_backlog = source._new_id(), NO_STREAM, True
        if self._offset > ends.get(self._stream, -1):
            if self.rng.random() < (0.9 if self.is_link_slow else 0.5):
                return False  # the snapshot is still on its way
            self.checker.on_overwritten(self, source)
            self.process.received = self.data.synced = self.data.written = source.data.written
            self.data.log_number += 1
            self.data.modified_ns = self.heap.now
            self._offset, self._former = source._offset, NO_STREAM
        self._stream, self._has_backlog = source._stream, True
        return True

    def _receive(self, source: "Redis") -> None:
        if self._stream != source._stream:
            self.process.link = None
            return
        super()._receive(source)
        self._offset += WRITE_SIZE * (len(self.process.received) - len(self.data.written))
        if self.data.written is not self.process.received:
            self.data.written = self.process.received
            self._log()

    def _work(self) -> None:
        if self.heap.now >= self._sync_ns:
            self.data.synced, self._sync_ns = self.data.written, self.heap.now + SECOND


class SnapshotRedis(Redis):
    """With `appendonly no`. It saves only for a full copy, at a clean stop, or on request."""

    disk_errors = ("rdb_last_bgsave_status:err",)
    has_crashed = False
    """Since it was last promoted."""

    def save(self) -> None:
        self.data.synced, self.data.modified_ns = self.data.written, self.heap.now

    def promote(self) -> None:
        self.has_crashed = False
        super().promote()

    def shut_down(self) -> None:
        if self.is_disk_full:  # it refuses, and is killed
            self.kill()
        elif self.process is not None:
            self.save()
            super().kill()

    def _log(self) -> None:
        pass

    def kill(self) -> None:
        self.has_crashed |= self.process is not None
        self.data.written = self.data.synced
        super().kill()

    def _info(self) -> list[str]:
        return [*super()._info(), "aof_enabled:0"]

    def _work(self) -> None:
        pass
