"""Servers with a tablespace and a WAL directory outside the data directory.

As on real machines, these have the same paths on every node: each command of a node starts in a
mount namespace with that node's directories. So a change takes effect at the next boot.
"""

import shlex
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from harness.databases import Databases
from harness.postgresql import make_directory

TABLESPACE: Final = "tablespace"
WAL: Final = "wal"


class DatabasesWithVolumes(Databases):
    """New tables are created in the tablespace."""

    def mount_point(self, volume: str) -> Path:
        return self._hosts.folder / volume

    def _source(self, name: str, volume: str) -> Path:
        return self.data(name).with_name(volume)

    def create(self) -> None:
        mounts = dict.fromkeys(self.names, "")
        for volume in (TABLESPACE, WAL):
            target = self.mount_point(volume)
            make_directory(target)
            for name in self.names:
                make_directory(source := self._source(name, volume))
                mounts[name] += f"mount --bind {shlex.join([str(source), str(target)])}; "
        enter = self._hosts.lab.command
        assert not self._hosts.lab.keeps_cgroups, "the nodes would share one mount namespace"

        def command(name: str, argv: Sequence[str]) -> list[str]:
            return enter(name, ["sh", "-ec", f'{mounts.get(name, "")}exec "$@"', "sh", *argv])

        self._hosts.lab.command = command
        super().create()
        primary = self.address(self.names[0])
        self.query(primary, f"CREATE TABLESPACE fast LOCATION '{self.mount_point(TABLESPACE)}'")
        self.query(primary, "ALTER DATABASE postgres SET default_tablespace = fast")

    def _configure(self, name: str) -> None:
        super()._configure(name)
        link = self.data(name) / "pg_wal"
        link.replace(self._source(name, WAL))
        link.symlink_to(self.mount_point(WAL))

    @contextmanager
    def unmounted(self, name: str, volume: str) -> Iterator[None]:
        """Leave an empty mount point. Enter and exit while the node is off."""
        source = self._source(name, volume)
        hidden = source.rename(source.with_suffix(".unmounted"))
        make_directory(source)
        yield
        written = [path.name for path in source.iterdir()]
        assert not written, f"{name} wrote to the empty mount point of its {volume}: {written}"
        hidden.replace(source)
