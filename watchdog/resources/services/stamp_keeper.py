"""Reads the stamp of a promotable service at each start, and renews it (`rules/evidence.py`)."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple, Protocol

from lifecheck.probes import outcomes
from watchdog.log.writer import LogWriter
from watchdog.observation import Unknown
from watchdog.resources.services import stamp_file
from watchdog.resources.services.rules import gtid_domains, last_write
from watchdog.resources.services.rules.evidence import FIRST_SERIAL
from watchdog.resources.services.rules.payload import DataRank
from watchdog.resources.services.rules.planner import ServicePlanner
from watchdog.resources.services.rules.state import (
    AgentJob,
    DataStamp,
    FileExtent,
    ServiceState,
    StampCover,
)
from watchdog.timing import clock

PERIOD_S: Final = 1.0
FIRST_PERIOD_S: Final = 0.25
NOT_READ: Final = "the server has not answered yet"


class DataFiles(Protocol):
    """The files of a running server. Both methods raise OSError."""

    async def stamp_path(self) -> Path: ...

    async def extent(self) -> FileExtent: ...


class ConfiguredFiles(NamedTuple):
    """The `data_dir` of a server that cannot be asked for it."""

    directory: str

    async def stamp_path(self) -> Path:
        return Path(self.directory, "quorumdog.stamp")

    async def extent(self) -> FileExtent:
        return FileExtent()


class StampKeeper:
    """Keeps `service.stamp` current. `owner` identifies this node and its cluster."""

    def __init__(
        self,
        service: ServiceState,
        planner: ServicePlanner,
        log: LogWriter,
        wake: Callable[[], None],
        owner: str,
        files: DataFiles,
    ) -> None:
        self._name, self._planner, self._log, self._wake = service.plan.name, planner, log, wake
        self._removed = ServiceState(service.plan)
        """What a task sees between the removal of the service and its own cancellation."""
        self._owner, self._files = owner, files
        self.index: Path | None = None
        """The manifest or the snapshot of a running Redis."""
        self._path: Path | None = None
        self._writing = asyncio.Lock()
        self._failure = ""
        self._forget(NOT_READ)

    def before(self, job: AgentJob) -> None:
        if job.verb == "start" or not self._service.is_up:
            self._path = None
            self._forget(NOT_READ)

    async def after(self, state: str) -> None:
        """Find out with which data the server has started, if a job has found it running."""
        if state not in ("running", "promoted") or not isinstance(self._service.stamp, Unknown):
            return
        try:
            path = self._path = await self._files.stamp_path()
            stamp = await asyncio.to_thread(stamp_file.read, path, self._owner)
            if not (stamp.serial or self._rank.stamp):
                await self._write(path, stamp := DataStamp(FIRST_SERIAL, joined=stamp.joined))
            if (await self._files.extent()).is_before(stamp.extent):
                # On disk too: the server's next save makes its files look new.
                await self._write(path, stamp := DataStamp())
            self._planner.apply(self._name, stamp)
        except OSError as error:
            self._forget(str(error) or "the server does not answer")
            self._log_failure(str(self._service.stamp))

    async def mark_as_foreign(self) -> None:
        """Record that the data is no copy of the primary's. Raises OSError."""
        stamp = DataStamp(FIRST_SERIAL, is_foreign=True)
        await self._write(await self._files.stamp_path(), stamp)
        self._planner.apply(self._name, stamp)

    async def note_check(self, primary: DataRank) -> None:
        """Record that data without a rank can continue from `primary`; see `gtid_domains`."""
        old, path = self._service.stamp, self._path
        if self._rank.generation or not (path and isinstance(old, DataStamp)):
            return
        is_due = gtid_domains.must_note_check(old, self._service.replication, primary)
        if not is_due or self._writing.locked():  # that could be a foreign mark
            return
        try:
            await self._write(path, new := old._replace(joined=primary.generation))
        except OSError as error:
            self._log_failure(f"cannot write the stamp of {self._name}: {error}")
            return
        if self._service.stamp is old:  # else the server has restarted meanwhile
            self._planner.apply(self._name, new)

    async def run(self) -> None:
        """Write a new stamp whenever the data of a live instance may have changed."""
        stamped: object = None
        latest: FileExtent | None = None
        pause_s = PERIOD_S
        while True:
            await asyncio.sleep(pause_s)
            pause_s = PERIOD_S
            rank, old, path = self._rank, self._service.stamp, self._path
            if not (path and rank.is_live and self._service.is_up) or self._service.is_changing:
                latest = None
                await self._read_stopped()
                continue
            last = old if isinstance(old, DataStamp) else DataStamp()
            serial = max(rank.stamp, last.serial, FIRST_SERIAL) + 1
            # The newest extent can end within a command, which Redis cuts off after a crash.
            extent, is_first = latest or last.extent, latest is None
            cover = await self._cover()  # first, so that its time of modification is synced
            if self._service.replication.is_known:
                with suppress(OSError):  # an earlier extent stays valid
                    latest = await self._files.extent()
            if latest is None and self._service.is_measured and not last.serial:
                continue  # without an extent, a stamp would vouch for any files
            if is_first and latest is not None and latest != extent:
                pause_s = FIRST_PERIOD_S  # the last stamp's extent may fit files of any age
                continue
            position = self._service.replication.applied
            data = (
                self._service.starts,
                rank.generation,
                position,
                extent,
                cover._replace(until_ms=0),
            )
            if (data == stamped and self._service.is_measured) or self._service.stamp is not old:
                continue
            new = DataStamp(serial, rank.generation, rank.is_source, extent, cover=cover)
            try:
                await self._write(path, new)
            except OSError as error:
                self._log_failure(f"cannot write the stamp of {self._name}: {error}")
                continue
            if self._service.stamp is old:  # else the server has restarted meanwhile
                self._planner.apply(self._name, new)
                stamped, self._failure = data, ""
                self._wake()

    async def _cover(self) -> StampCover:
        promotion, index = self._planner.promotion, self.index
        if not (index and self._service.status == "promoted"):
            return StampCover()
        record, data = promotion.recorders[self._name].wanted, promotion.choices[self._name].data
        if (until_ms := last_write.covered_until_ms(record, data.receipts.reached_ms)) is None:
            return StampCover()
        until_ms += clock.wall_ms() - clock.now_ms()
        try:
            files = await asyncio.to_thread(stamp_file.last_modified, index)
        except OSError:
            return StampCover()
        return StampCover(last_write.digest(record), *files, max(0, until_ms))

    async def _read_stopped(self) -> None:
        """Read the files of a former Redis primary, whose start could overwrite its replicas."""
        service, kept = self._service, self._planner.promotion.recorders.get(self._name)
        is_open = kept and kept.wanted.primary == self._planner.me and not kept.is_closed
        if not (is_open and service.plan.is_redis and service.status == "stopped"):
            return
        with suppress(OSError):  # then nothing is proven
            stamp = await asyncio.to_thread(stamp_file.read_stopped, service.plan, self._owner)
            now = self._service
            if (now.status, now.starts, now.job) == ("stopped", service.starts, None):
                self._planner.apply(self._name, stamp)

    @property
    def _service(self) -> ServiceState:
        return self._planner.services.get(self._name, self._removed)

    @property
    def _rank(self) -> DataRank:
        return self._planner.promotion.ranks.get(self._name, DataRank())

    async def _write(self, path: Path, stamp: DataStamp) -> None:
        async with self._writing:
            await asyncio.to_thread(stamp_file.write, path, self._owner, stamp)

    def _forget(self, cause: str) -> None:
        subject = f"the stamp of {self._name}"
        self._planner.apply(self._name, Unknown(subject, outcomes.clean(cause)))

    def _log_failure(self, why: str) -> None:
        if why != self._failure:
            self._failure = why
            self._log.error("services_not_stored", why=why)
