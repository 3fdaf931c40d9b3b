"""Creates the file of the control socket again if another program has deleted it.

A clean-up of /run or of old files can delete it. The socket still works then, but no new client
finds it: no `status`, no switchover, and no lifecheck after a restart.
"""

import asyncio
import socket
from pathlib import Path
from typing import Final

from ipc import binding
from ipc.server import Server
from watchdog.log.writer import LogWriter

LOOK_S: Final = 2.0


async def keep(
    path: Path, gid: int | None, server: Server, log: LogWriter, look_s: float = LOOK_S
) -> None:
    """Check every `look_s` until cancelled. A file of another program at this path stays."""
    said, listener = "", None
    try:
        while True:
            await asyncio.sleep(look_s)
            if _is_there(path):
                continue
            try:
                newer = binding.bind(path, gid)
            except binding.SocketPathError as error:
                if str(error) != said:
                    said = str(error)
                    log.warning("control_socket_gone", why=said)
                continue
            said = ""
            await server.move(newer)
            _close(listener)
            listener = newer
            log.warning("control_socket_was_gone", path=str(path))
    finally:
        _close(listener)


def _is_there(path: Path) -> bool:
    try:
        path.lstat()  # the kernel has the answer in memory
    except OSError:  # also if we may not look at it: then our clients cannot, either
        return False
    return True


def _close(listener: socket.socket | None) -> None:
    if listener is not None:
        listener.close()
