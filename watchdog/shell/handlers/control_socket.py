"""Recreates the control socket's file if another program deletes it.

A clean-up of /run can remove the file. Existing connections survive, but no new client can connect:
`status`, switchovers and a restarted health-check process would all fail.
"""

import asyncio
import socket
from pathlib import Path
from typing import Final

from ipc import binding
from ipc.server import Server
from watchdog.log.writer import LogWriter

POLL_S: Final = 2.0


async def keep(
    path: Path, gid: int | None, server: Server, log: LogWriter, poll_s: float = POLL_S
) -> None:
    """Rebind the socket whenever `path` is missing. Another program's file there is left alone."""
    last_error, listener = "", None
    try:
        while True:
            await asyncio.sleep(poll_s)
            if _exists(path):
                continue
            try:
                newer = binding.bind(path, gid)
            except binding.SocketPathError as error:
                if str(error) != last_error:
                    last_error = str(error)
                    log.warning("control_socket_gone", why=last_error)
                continue
            last_error = ""
            await server.move(newer)
            _close(listener)
            listener = newer
            log.warning("control_socket_was_gone", path=str(path))
    finally:
        _close(listener)


def _exists(path: Path) -> bool:
    try:
        path.lstat()  # served from the kernel's cache
    except OSError:  # includes EACCES, which would block the clients too
        return False
    return True


def _close(listener: socket.socket | None) -> None:
    if listener is not None:
        listener.close()
