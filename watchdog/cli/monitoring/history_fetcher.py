"""Requests the histories of all nodes from the local daemon.

If the daemon is unreachable, root can still read the local history from the files in `data_dir`.
"""

import base64
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

import click

from ipc.client import UnreachableError
from watchdog.cli.common.inherited import restart_in_utf8
from watchdog.cli.common.local import DaemonSocket, find, printable
from watchdog.history.reading import Fields
from watchdog.log.history_format import LOCAL_PAGE_SIZE, HistoryQuery, compress_page
from watchdog.log.history_writer import NAME, HistoryFile

NOT_QUERIED: Final = "not queried, because the local daemon is unreachable"


class HistoryFetcher:
    def __init__(
        self, config: str, node: str | None, settings: tuple[str, ...], socket: str | None
    ) -> None:
        """Locate the daemon. An explicit `socket` disables the fallback to the history files."""
        self._daemon: DaemonSocket = find(config, node, settings, socket)
        self._options = None if socket else (config, node, settings)
        self._nodes: list[str] = []
        """All node names, the local one first; filled only when the daemon is unreachable."""
        self._file: HistoryFile | None = None

    def __call__(self, fields: Fields) -> Mapping[str, Any]:
        """Fetch a page of history from the daemon, else from the local files; exit if both fail."""
        if self._file is None:
            try:
                return self._daemon.history(fields)
            except UnreachableError as error:
                self._file = self._files(error)
        return self._stored(self._file, fields)

    def _files(self, error: UnreachableError) -> HistoryFile:
        if self._options is None or not Path(self._options[0]).is_file():
            self._daemon.fail_unreachable(error)
        from watchdog.cli.common.configured import flags_of
        from watchdog.cli.daemon.make_plan import local_node
        from watchdog.config.errors import ConfigError
        from watchdog.config.load import load

        restart_in_utf8()
        config, node, settings = self._options
        try:
            loaded = load(config, env=os.environ, flags=flags_of(settings))
            name = local_node(loaded, node)
            directory = loaded.config.cluster.data_dir
            Path(directory, NAME).open("rb").close()
        except (ConfigError, OSError):
            self._daemon.fail_unreachable(error)
        self._nodes = [name, *(one for one in loaded.config.nodes if one != name)]
        click.echo(f"quorumdog: {printable(error)}; only the history of {name} is read", err=True)
        return HistoryFile(directory)

    def _stored(self, file: HistoryFile, fields: Fields) -> Mapping[str, Any]:
        """Build a `history` reply from the local files, in the same format as the daemon's."""
        name, *others = self._nodes
        query = HistoryQuery(
            LOCAL_PAGE_SIZE,
            int(str(fields.get("before", 0))),
            int(str(fields.get("until_ms", 0))),
            bool(fields.get("moves")),
        )
        page = compress_page(file.page(query), query.packed_max)
        data = base64.b64encode(page.lines).decode()
        found = {name: {"ahead_ms": 0, "before": page.before, "page": data}}
        silent = {other: {"fault": NOT_QUERIED} for other in others}
        nodes = found | ({} if "node" in fields else silent)
        return {"schema": 1, "local": name, "nodes": nodes, "offline": True}
