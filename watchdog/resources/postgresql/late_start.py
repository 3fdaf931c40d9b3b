"""Tests the steps of a start that the trial start does not reach: sockets, log and `hba_file`.

A finding refuses a restart, so only a certain failure is reported. Whatever depends on DNS, on the
date, or on the working directory or the groups of the next postmaster is left untested.
"""

import errno
import posixpath
import re
import shlex
import socket
from collections.abc import Iterator, Mapping
from pathlib import Path

from watchdog.conditions import postgresql_latent as latent
from watchdog.conditions.model import Report
from watchdog.resources.postgresql import next_start, server_files
from watchdog.resources.postgresql.postmaster import ABSTRACT
from watchdog.resources.postgresql.rules import requirements, settings
from watchdog.resources.postgresql.server_files import Configuration
from watchdog.resources.postgresql.session import PgSession


def address_problems(pid: int, coming: Mapping[str, str]) -> Iterator[Report]:
    """Test `listen_addresses` for the postmaster `pid`. One usable address is enough to start."""
    hosts = settings.listed_hosts(coming["listen_addresses"])
    if all(map(_is_foreign, hosts)) and _shares_network(pid):
        yield latent.ADDRESSES_FOREIGN.report(value=coming["listen_addresses"])


def _is_foreign(host: str) -> bool:
    """Bind as the server would, so that `ip_nonlocal_bind` and local routes count."""
    try:
        family, kind, _, _, address = socket.getaddrinfo(
            host.encode(), 0, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST
        )[0]
        with socket.socket(family, kind) as probe:
            probe.bind(address)
    except OSError as error:
        return host != "*" and error.errno == errno.EADDRNOTAVAIL  # glibc reads * as localhost
    return False


def _shares_network(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/ns/net").samefile("/proc/thread-self/ns/net")
    except OSError:
        return False


async def file_problems(session: PgSession, config: Configuration) -> list[Report]:
    """Let the server look for what its next start needs. Raises PG_ERRORS."""
    found = []
    # `pg_settings` shows the source of this setting as `override`, wherever it was set.
    hba = config.in_files.get("hba_file", "")
    if (
        posixpath.isabs(hba)
        and _is_literal(hba)
        and (hba := posixpath.normpath(hba)) != config.running["hba_file"]
        and not await next_start.has_option(session, "hba_file")
        and await server_files.succeeds(session, f"test ! -r {shlex.quote(hba)}")
    ):
        found.append(latent.FILE_UNREADABLE.report(setting="hba_file", path=hba))
    group = _new_socket_group(config)
    is_unknown = f"getent -- group {shlex.quote(group)} >/dev/null 2>&1; test $? = 2"
    if _is_literal(group) and await server_files.succeeds(
        session, f"PATH=$PATH:/usr/bin:/bin {is_unknown}"
    ):
        found.append(latent.SOCKET_GROUP_UNKNOWN.report(value=group))
    logs = _log_subdirectory(config.coming)
    if _is_literal(logs) and await server_files.succeeds(session, f"test ! -d {shlex.quote(logs)}"):
        found.append(latent.DIRECTORY_UNWRITABLE.report(setting="log_filename", path=logs))
    return found


def _is_literal(name: str) -> bool:
    """A query garbles other encodings than UTF-8, and the versions resolve `..` differently."""
    return bool(name) and name.isascii() and ".." not in name


def _new_socket_group(config: Configuration) -> str:
    """Return the changed group name, if every Unix socket needs it. An abstract one does not."""
    group, directories = (config.coming[f"unix_socket_{x}"] for x in ("group", "directories"))
    is_needed = directories.strip() and ABSTRACT not in directories
    is_name = not re.fullmatch(r"\s*[+-]?\d+", group)
    return group if is_needed and is_name and group != config.running["unix_socket_group"] else ""


def _log_subdirectory(coming: Mapping[str, str]) -> str:
    """Return the directory that `log_filename` needs. The server creates only `log_directory`."""
    below = posixpath.dirname(coming["log_filename"]).strip("/")
    is_plain = below and "%" not in below and "." not in below.split("/")
    is_used = coming["logging_collector"].lower() not in requirements.FALSE
    return f"{coming['log_directory']}/{below}" if is_plain and is_used else ""
