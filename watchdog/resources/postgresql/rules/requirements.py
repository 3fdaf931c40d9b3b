"""What a failover requires of a server's version and settings; also used by `quorumdog check`."""

from collections.abc import Collection, Iterator, Mapping
from typing import Final, NamedTuple

OLDEST: Final = 13
"""The oldest supported version: the first whose standbys switch primaries without a restart."""
NEWEST: Final = 18
RECOVERY_TARGETS: Final = (
    "recovery_target",
    "recovery_target_lsn",
    "recovery_target_name",
    "recovery_target_time",
    "recovery_target_xid",
)
RECOVERY_SETTINGS: Final = (
    *RECOVERY_TARGETS,
    "recovery_target_action",
    "recovery_target_inclusive",
    "recovery_target_timeline",
)
"""What backup tools leave in postgresql.auto.conf after a point-in-time recovery."""
TLS_KEY: Final = "ssl_key_file"
TLS_FILES: Final = ("ssl_cert_file", TLS_KEY, "ssl_ca_file", "ssl_crl_file")
SETTINGS: Final = (
    *RECOVERY_TARGETS,
    *TLS_FILES,
    "ssl",
    "shared_preload_libraries",
    "dynamic_library_path",
    "recovery_target_timeline",
    "hot_standby",
    "max_wal_senders",
)
FREE_MIN: Final = 64 << 10
"""A disk with fewer free bytes is full."""
FALSE: Final = ("off", "of", "false", "fals", "fal", "fa", "f", "no", "n", "0")
PROGRAMS: Final = (
    "postgres",
    "pg_ctl",
    "pg_controldata",
    "psql",
    "pg_isready",
    "pg_receivewal",
    "pg_waldump",
)
REJOIN_PROGRAMS: Final = {"copy": ("pg_rewind", "pg_basebackup"), "rewind": ("pg_rewind",)}


class ReadinessProblem(NamedTuple):
    """A condition that would prevent a failover or a rejoin."""

    code: str
    """A stable identifier, such as `replay_paused`."""
    cause: str
    remedy: str


def version_problems(major: int) -> Iterator[ReadinessProblem]:
    """Yield a problem if the major version is unsupported. `major` is 0 if it is unknown."""
    if major and not OLDEST <= major <= NEWEST:
        yield ReadinessProblem(
            "unsupported_version",
            f"PostgreSQL {major} is not supported: {OLDEST} is the oldest supported version and "
            f"{NEWEST} the newest",
            "upgrade PostgreSQL" if major < OLDEST else "upgrade quorumdog",
        )


def program_problems(installed: Collection[str], rejoin: str) -> Iterator[ReadinessProblem]:
    needed = (*PROGRAMS, *REJOIN_PROGRAMS.get(rejoin, ()))
    if missing := [name for name in needed if name not in installed]:
        yield ReadinessProblem(
            "programs_missing",
            f"cannot find {', '.join(missing)} of this PostgreSQL version",
            "install its server and client packages",
        )


def setting_problems(settings: Mapping[str, str], server_count: int) -> Iterator[ReadinessProblem]:
    """Yield settings that prevent running as a primary or as a standby. Missing settings pass."""
    if settings.get("hot_standby", "").lower() in FALSE:
        yield ReadinessProblem(
            "hot_standby_off",
            "hot_standby is off, so as a standby the server cannot be monitored or promoted",
            "set hot_standby = on; a standby needs a restart",
        )
    targets = [name for name in RECOVERY_TARGETS if settings.get(name)]
    if settings.get("recovery_target_timeline", "latest") != "latest":
        targets.append("recovery_target_timeline")
    if targets:
        yield ReadinessProblem(
            "recovery_target_set",
            f"{' and '.join(targets)} can keep the server from following a primary",
            "remove the setting; a standby needs a restart",
        )
    # One for each other server, and a second one for the server that runs pg_basebackup.
    senders = number(settings.get("max_wal_senders", ""))
    if senders is not None and senders < server_count:
        yield ReadinessProblem(
            "too_few_wal_senders",
            f"max_wal_senders = {senders} is too low to serve every standby and a rejoin",
            f"set it to at least {server_count} and restart the servers, standbys first",
        )


def space_problems(free: int, segment_size: int, *, is_primary: bool) -> Iterator[ReadinessProblem]:
    """Yield a problem if `free` bytes are too few for a promotion, which creates a WAL segment."""
    remedy = "free some space; look for inactive replication slots and a failing archive_command"
    if is_primary and free < FREE_MIN:
        yield ReadinessProblem(
            "no_space", "it cannot store new data, because its disk is full", remedy
        )
    elif free < 2 * segment_size:
        yield ReadinessProblem(
            "disk_full",
            "it has less than two WAL segments of free disk space, "
            + ("so writes will soon fail" if is_primary else "too little for a promotion"),
            remedy,
        )


def mode_problems(data: str, mode: int) -> Iterator[ReadinessProblem]:
    """Yield a problem if the data directory has a mode that PostgreSQL rejects when it starts."""
    if mode & 0o027:
        yield ReadinessProblem(
            "configuration_invalid",
            f"the server could not restart: {data} has mode {mode & 0o777:04o}",
            f"run `chmod g-w,o= {data}` there",
        )


def tls_files(settings: Mapping[str, str]) -> dict[str, str]:
    """Return the TLS files that the server needs in order to start, by setting name."""
    if settings.get("ssl", "off").lower() in FALSE:
        return {}
    return {name: settings[name] for name in TLS_FILES if settings.get(name)}


def writable_directories(settings: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    """Yield (setting, path) for each directory that the server must write to when it starts."""
    if settings.get("logging_collector", "off").lower() not in FALSE:
        yield "log_directory", settings.get("log_directory", "log")
    for name in ("unix_socket_directories", "stats_temp_directory"):
        for entry in settings.get(name, "").split(","):
            path = entry.strip(' \t"')
            # @ is the abstract namespace. The unit or pg_ctlcluster creates a directory in /run.
            if path and not path.startswith(("@", "/run/", "/var/run/")):
                yield name, path


def preloaded_libraries(settings: Mapping[str, str], libdir: str) -> dict[str, list[str]]:
    """Map each of `shared_preload_libraries` to the paths where the server searches for it."""
    directories = settings.get("dynamic_library_path", "$libdir").split(":")
    names = (name.strip(' \t"') for name in settings.get("shared_preload_libraries", "").split(","))
    return {
        name: [
            path.replace("$libdir", libdir) + suffix
            for path in ([name] if "/" in name else [f"{one}/{name}" for one in directories])
            for suffix in (".so", "")
        ]
        for name in names
        if name
    }


def rejoin_problems(
    rejoin: str, unreadable: Collection[str], *, can_rewind: bool
) -> Iterator[ReadinessProblem]:
    """Yield what would prevent a rewind or re-clone, such as the `unreadable` data files."""
    if rejoin == "off":
        return
    if unreadable:
        yield ReadinessProblem(
            "rejoin_impossible",
            f"pg_rewind and pg_basebackup cannot read {min(unreadable)} in the data directory",
            "move it elsewhere, or give it to the owner of the directory",
        )
    if not can_rewind and rejoin == "rewind":
        yield ReadinessProblem(
            "rejoin_impossible",
            'pg_rewind needs checksums or wal_log_hints, and rejoin = "rewind" forbids a re-clone',
            "set wal_log_hints = on and restart each server",
        )


def number(setting: str) -> int | None:
    """Parse a decimal setting; None if it is not a plain number."""
    try:
        return int(setting)
    except ValueError:
        return None
