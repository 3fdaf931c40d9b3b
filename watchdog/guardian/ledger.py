"""The files that tell the next guardian what this one may have left behind.

The state file (*ledger*) has the last epoch, and whether the de-escalation hook still has to run.

A second file lists what must be killed, one line each: the identity of the PostgreSQL server, and
the name of the services' cgroup tree. It is valid only until the next boot, so it is not synced.

A third file lists the VIPs and routes that this guardian may have added. The configuration file is
not reliable for that, because it may have been edited since. A VIP is listed from before it is
added until it is confirmed gone. Addresses do not survive a reboot, so a list from an earlier boot
is ignored, and the file is not synced.
"""

import contextlib
import errno
import json
import os
import struct
from collections.abc import Callable
from typing import Any, Final

from watchdog.guardian import directories, scheduling
from watchdog.guardian.directories import group_tag_of
from watchdog.guardian.loop import start_thread
from watchdog.guardian.network.routes import RouteSet
from watchdog.guardian.network.vip import VipSet, packed_of
from watchdog.guardian.programs import processes
from watchdog.guardian.resources.service_groups import PREFIX
from watchdog.guardian.rules.actions import LedgerRecord, LedgerSaved
from watchdog.plan.model import VIP_LIST_SIZE_MAX, RoutePlan, VipPlan, routes_from
from watchdog.system import file_checks, slot_format
from watchdog.system.file_checks import open_own, read_own
from watchdog.system.slot_file import SlotFile

FILE: Final = "guardian.ledger"
SERVER: Final = "guardian.primary"
SERVER_SIZE: Final = 2048
ANSWER_SIZE: Final = 512
_RECORD: Final = struct.Struct(">QB")
_DIRTY: Final = 1
_TENTATIVE: Final = 2
"""Flag bits for `LedgerRecord.dirty` and `is_tentative`. Versions before 0.3.0 read any flag as
`_DIRTY`."""
_REQUEST: Final = struct.Struct(">Q???")


class LedgerError(Exception):
    """The ledger file cannot be used. The message gives the cause and the remedy."""


class LedgerFile:
    """Reads and writes the guardian's state file. Call `load` first; `save` is not thread-safe."""

    def __init__(self, data_dir: str, cluster_id: bytes, node: str) -> None:
        self.path = os.path.join(data_dir, FILE)
        self._server_path = os.path.join(data_dir, SERVER)
        self._server: str | None = None
        """The stored list of the server and services to kill after a crash; None if unknown."""
        self._synced: bytes | None = None
        """The record that this process has made durable; None if there is none."""
        self._is_blank = False
        self._cluster_id, self._node = cluster_id, node
        self._file = SlotFile(lambda: open_own(self.path), cluster_id, node)

    def load(self) -> tuple[LedgerRecord, str]:
        """Return the record, and a warning if the file was damaged. Raises LedgerError."""
        ledger, warning = self._load()
        self._server = read_server(self._server_path)
        server, services = split_targets(self._server)
        return ledger._replace(server=server, has_services=bool(services)), warning

    def verify(self) -> None:
        """Raise LedgerError if `load` would refuse an existing file. Writes nothing."""
        if not os.path.lexists(self.path):
            return
        try:
            with open(open_own(self.path), "rb") as file:
                raw = file.read(slot_format.FILE_SIZE)
        except OSError as error:
            raise LedgerError(f"cannot use {self.path}: {_explain(error)}") from None
        self._refuse_foreign(slot_format.choose(raw, self._cluster_id, self._node))

    def _refuse_foreign(self, loaded: slot_format.SlotContents) -> None:
        if loaded.fault is slot_format.SlotDamage.FOREIGN:
            raise LedgerError(
                f"{self.path}: {loaded.detail}; this node is {self._node}: give it its own "
                f"cluster.data_dir, or start with an empty data_dir if this machine is a clone "
                f"or that node no longer exists"
            )
        if loaded.payload is not None and len(loaded.payload) != _RECORD.size:
            raise LedgerError(
                f"{self.path}: a record of {len(loaded.payload)} bytes, not {_RECORD.size}: "
                "another version of quorumdog wrote it; run that one, or remove the file if "
                "its VIPs are off and no hook is pending"
            )

    def _load(self) -> tuple[LedgerRecord, str]:
        try:
            loaded = self._file.load()
        except OSError as error:
            self._file.close()
            raise LedgerError(f"cannot use {self.path}: {_explain(error)}") from None
        with contextlib.suppress(OSError):  # so that later writes succeed on a full disk
            os.posix_fallocate(self._file.descriptor(), 0, slot_format.FILE_SIZE)
        self._is_blank = loaded.fault is slot_format.SlotDamage.BLANK
        self._refuse_foreign(loaded)
        if loaded.fault is slot_format.SlotDamage.DAMAGED:
            # The newest record may be the damaged one. So the epoch is only a lower bound, and the
            # de-escalation hook may still have to run.
            older = unpack_record(loaded.payload) if loaded.payload else LedgerRecord(0, dirty=True)
            warning = f"{self.path} is damaged ({loaded.detail}); it will be rewritten"
            return older._replace(dirty=True), warning
        return unpack_record(loaded.payload or bytes(_RECORD.size)), ""

    def save(self, ledger: LedgerRecord) -> None:
        """Make the record durable. Raises OSError."""
        services = PREFIX + group_tag_of(os.path.dirname(self.path)) if ledger.has_services else ""
        targets = "\n".join(filter(None, (ledger.server, services)))
        if targets != self._server:
            self._server = None
            write_server(self._server_path, targets)
            self._server = targets
        self._write(pack_record(ledger))

    def initialize(self) -> None:
        """Initialize a blank state file now, because the first write needs two syncs, not one."""
        if self._is_blank:
            self._is_blank = False
            with contextlib.suppress(OSError):  # the next `save` reports it
                self._write(_RECORD.pack(0, False))

    def _write(self, record: bytes) -> None:
        # A failed write leaves the contents unknown, so the next one must not be skipped.
        if record != self._synced:
            self._synced = None
            self._file.write(record)
            self._synced = record


class LedgerWriter:
    """Writes the guardian's state file in a thread, as the event loop must not wait for disk.

    `fd` becomes readable when a write has finished. One write is in progress at a time. The thread
    uses the guardian's scheduling class; otherwise it could be preempted while holding the GIL.
    """

    def __init__(self, file: LedgerFile, scheduling_class: str) -> None:
        self._file = file
        self._class = scheduling_class
        self._work, self._ask = os.pipe2(os.O_CLOEXEC)
        self.fd, self._answer = os.pipe2(os.O_CLOEXEC)
        start_thread(self._serve)

    def save(self, ledger: LedgerRecord) -> None:
        record = _REQUEST.pack(
            ledger.last_epoch, ledger.dirty, ledger.has_services, ledger.is_tentative
        )
        os.write(self._ask, record + ledger.server.encode())

    def read_reply(self, feed: Callable[[LedgerSaved], None]) -> None:
        why = os.read(self.fd, ANSWER_SIZE).decode(errors="replace").rstrip("\0")
        feed(LedgerSaved(not why, why))

    def _serve(self) -> None:
        scheduling.apply_to_self(self._class)
        self._file.initialize()
        while True:
            # At most one request is in the pipe.
            data = os.read(self._work, _REQUEST.size + SERVER_SIZE)
            last_epoch, dirty, has_services, is_tentative = _REQUEST.unpack_from(data)
            server = data[_REQUEST.size :].decode()
            why = ""
            try:
                self._file.save(LedgerRecord(last_epoch, dirty, server, has_services, is_tentative))
            except OSError as error:
                why = f"{self._file.path}: {error.strerror}"
            os.write(self._answer, (why.encode() or b"\0")[:ANSWER_SIZE])


def read_server(path: str) -> str:
    """Return the stored list of workloads to kill, for `split_targets`. Raises LedgerError."""
    try:
        return read_own(path, SERVER_SIZE).partition("\0")[0]
    except OSError as error:
        raise LedgerError(f"cannot use {path}: {_explain(error)}") from None


def split_targets(stored: str) -> tuple[str, str]:
    """Return the server's identity and the name of the services' cgroup tree. Each may be empty."""
    lines = stored.split("\n")
    server = next((line for line in lines if not line.startswith(PREFIX)), "")
    return server, next((line for line in lines if line.startswith(PREFIX)), "")


def write_server(path: str, server: str) -> None:
    """Overwrite the file that names the PostgreSQL server and services to kill. Raises OSError."""
    fd = open_own(path)
    try:
        os.pwrite(fd, server.encode().ljust(SERVER_SIZE, b"\0"), 0)
    finally:
        os.close(fd)


def _explain(error: OSError) -> str:
    match error.errno:
        case errno.ELOOP:
            return "it is a symbolic link; put the file itself there, or remove the link"
        case errno.EISDIR:
            return "it is a directory; move it away"
        case errno.EPERM if error.strerror:
            return error.strerror
        case _:
            way = "it must be a file that only this service can write"
            return f"{error.strerror}; {file_checks.remedy(error, way)}"


def pack_record(ledger: LedgerRecord) -> bytes:
    """Return the part of the guardian's state that is synced to disk."""
    return _RECORD.pack(ledger.last_epoch, _DIRTY * ledger.dirty | _TENTATIVE * ledger.is_tentative)


def unpack_record(payload: bytes) -> LedgerRecord:
    last_epoch, flags = _RECORD.unpack(payload)
    return LedgerRecord(
        last_epoch, bool(flags & ~_TENTATIVE), is_tentative=bool(flags & _TENTATIVE)
    )


# --- the list of VIPs

VIPS_FILE: Final = "guardian.vips"
VIPS_SIZE_MAX: Final = VIP_LIST_SIZE_MAX
VIP_FIELDS: Final = 5
"""How many fields of a `VipPlan` are stored. The label is omitted, because released versions reject
a longer row, and a removal does not need it."""


def write_vips(data_dir: str, vips: tuple[VipPlan, ...], routes: tuple[RoutePlan, ...] = ()) -> str:
    """Replace the stored VIP list atomically. Return an error message, or ""."""
    path = os.path.join(data_dir, VIPS_FILE)
    rows = [vip[:VIP_FIELDS] for vip in vips]
    try:
        with open(open_own(path + ".new"), "w", encoding="ascii") as file:
            file.truncate()
            json.dump({"boot": processes.boot_id(), "routes": routes, "vips": rows}, file)
        os.rename(path + ".new", path)
    except OSError as error:
        return f"cannot write {path}: {error.strerror}"
    return ""


def read_vips(data_dir: str) -> tuple[VipPlan, ...] | None:
    """Return the stored VIPs, or None if the file is missing, untrusted or from an earlier boot.

    Raises LedgerError if it cannot be read.
    """
    try:
        vips = tuple(VipPlan(*row) for row in _load_vips(data_dir)["vips"])
        return vips if all(map(packed_of, vips)) else None
    except (OSError, ValueError, TypeError, KeyError):
        return None


def remove_routes(data_dir: str) -> str:
    """Remove the stored routes of a dead guardian. Return the errors, or ""."""
    try:
        with contextlib.closing(RouteSet(routes_from(_load_vips(data_dir)["routes"]))) as routes:
            return routes.remove()
    except (OSError, ValueError, TypeError, KeyError):
        return ""  # there is no list, or one of a version without routes


def _load_vips(data_dir: str) -> dict[str, Any]:
    path = os.path.join(data_dir, VIPS_FILE)
    try:
        stored: dict[str, Any] = json.loads(read_own(path, VIPS_SIZE_MAX))
    except OSError as error:
        if error.errno in file_checks.UNTRUSTED:
            return {}
        raise LedgerError(f"cannot use {path}: {_explain(error)}") from None
    return stored if stored["boot"] == processes.boot_id() else {}


def forget_vips(data_dir: str) -> None:
    """Delete the stored VIP list, once all its VIPs are confirmed gone."""
    with contextlib.suppress(OSError):
        os.unlink(os.path.join(data_dir, VIPS_FILE))


def remove_vips(vips: tuple[VipPlan, ...], own: set[str]) -> str:
    """Remove the VIPs of a dead guardian. Return a description of what remains, or "".

    An address is kept if it is now a node address (`own`), or reserved by a running guardian.
    """
    left = VipSet.unwatched(
        tuple(vip for vip in vips if vip.address not in own and not directories.is_reserved(vip))
    )
    with contextlib.closing(left):
        return left.remove()
