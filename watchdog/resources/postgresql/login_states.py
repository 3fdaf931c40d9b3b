"""A program that repeats a failed login, and prints the SQLSTATE of each refusal.

A server translates its messages according to its own `lc_messages`, and `psql` never shows the
SQLSTATE of a login. libpq does if its verbosity is raised while it connects. It needs the server's
environment and working directory, so it runs in a process of its own, which imports only the
standard library.

The arguments are the directory of `psql`, and a connection string. Each line of output has a
SQLSTATE and the server's function that raised it. There can be several, because libpq tries with
and without TLS. The exit status is 0 only if the login has failed again.
"""

import ctypes
import os
import re
import select
import sys
from pathlib import Path
from typing import Final

LIBRARY: Final = "libpq.so.5"
FAILED, READING, WRITING, CONNECTED = range(4)
VERBOSE: Final = 2
SILENCE_S: Final = 3.0
_refusal: Final = re.compile(r":  ([0-9A-Z]{5}): .*?^LOCATION:  (\w+)", re.DOTALL | re.MULTILINE)


def refusals(programs: Path, target: bytes) -> list[tuple[str, str]] | None:
    """Return None if the login succeeds or times out."""
    bundled = programs.parent / "lib" / LIBRARY
    libpq = ctypes.CDLL(str(bundled) if bundled.exists() else LIBRARY)
    libpq.PQconnectStart.restype = ctypes.c_void_p
    libpq.PQerrorMessage.restype = ctypes.c_char_p
    connection = ctypes.c_void_p(libpq.PQconnectStart(target))
    libpq.PQsetErrorVerbosity(connection, VERBOSE)
    state = WRITING
    while state in (READING, WRITING) and (descriptor := libpq.PQsocket(connection)) >= 0:
        reads, writes = [descriptor] * (state == READING), [descriptor] * (state == WRITING)
        if not any(select.select(reads, writes, [], SILENCE_S)):
            return None
        state = libpq.PQconnectPoll(connection)
    message = libpq.PQerrorMessage(connection).decode("ascii", "replace")
    libpq.PQfinish(connection)
    return None if state == CONNECTED else _refusal.findall(message)


if __name__ == "__main__":
    found = refusals(Path(sys.argv[1]), os.fsencode(sys.argv[2]))
    if found is None:
        sys.exit(1)
    sys.stdout.writelines(f"{code} {routine}\n" for code, routine in found)
