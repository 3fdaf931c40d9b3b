"""Finds the installation of Redis or Valkey, and reads its configuration as the server does.

The files hold passwords, so no error quotes a line. They belong to the server's account, so their
number and size are limited, and they cannot lead to a file that this account may not read.
"""

import glob
import os
import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final, NamedTuple

from watchdog.plan.services import ServicePlan
from watchdog.resources.services import file_access

CONFIGS: Final = ("/etc/redis.conf", "/etc/redis/redis.conf", "/etc/valkey/valkey.conf")
FILES_MAX: Final = 100
FILE_SIZE_MAX: Final = 1 << 22
WORD: Final = re.compile(rb"""\s*+([^\s"']*+)(?:"((?:\\.|[^"\\])*+)"|'((?:\\'|[^'])*+)')?(?!\S)""")
ESCAPE: Final = re.compile(rb"\\(?:x([0-9a-fA-F]{2})|(.))")
CONTROLS: Final = {b"n": b"\n", b"r": b"\r", b"t": b"\t", b"b": b"\b", b"a": b"\a"}

Config = Mapping[str, str]
"""The first argument of each directive's last occurrence. A renamed command has the key
`rename-command NAME`, in lower case."""


class Installation(NamedTuple):
    config: Path
    program: str
    user: str
    rundir: str
    socket: str


def installation_of(plan: ServicePlan) -> Installation:
    """Complete the parameters. Distributions name everything after either Redis or Valkey."""
    params = plan.params
    is_valkey = plan.is_builtin and "valkey" in params.get("bin", plan.unit)
    configs = CONFIGS[::-1] if is_valkey else CONFIGS
    config = params.get("config") or next(filter(os.path.exists, configs), CONFIGS[1])
    name = "valkey" if plan.is_builtin and "valkey" in plan.unit + config else "redis"
    rundir = params.get("rundir", f"/run/{name}")
    socket = params.get("socket_name", f"{plan.name if plan.is_builtin else name}.sock")
    program, user = params.get("bin", f"{name}-server"), params.get("user", name)
    return Installation(Path(config), program, user, rundir, f"{rundir}/{socket}")


def replication_port(config: Config) -> str:
    has_tls = config.get("tls-replication", "").lower() == "yes"
    return config.get("tls-port", "0") if has_tls else config.get("port", "6379")


def read(path: Path, user: str) -> Config:
    """Read `path` with the files that it includes. Raises OSError."""
    found: dict[str, str] = {}
    _load(path, found, iter(range(1, FILES_MAX)), user, is_trusted=True)
    return found


def words_of(line: bytes) -> list[str]:
    """Split a line, and resolve its quotes. Return [] if they are unbalanced."""
    words, offset, line = [], 0, line.strip()
    while offset < len(line):
        if not (word := WORD.match(line, offset)):
            return []
        bare, double, single = word.groups(b"")
        quoted = ESCAPE.sub(_unescaped, double) + single.replace(b"\\'", b"'")
        words.append(os.fsdecode(bare + quoted).replace("\0", ""))
        offset = word.end()
    return words


def _unescaped(escape: re.Match[bytes]) -> bytes:
    return bytes([int(escape[1], 16)]) if escape[1] else CONTROLS.get(escape[2], escape[2])


def _load(
    path: Path, found: dict[str, str], budget: Iterator[int], user: str, *, is_trusted: bool
) -> None:
    with open(path, "rb", opener=lambda name, flags: os.open(name, flags | os.O_NONBLOCK)) as file:
        is_trusted = is_trusted and file_access.is_protected(file.fileno(), path)
        if not (is_trusted or file_access.is_readable(file.fileno(), user)):
            raise OSError(
                f"the user {user} cannot read {path}; check the owner and mode of that file and "
                "its directories, or set the parameter `user` to the server's account"
            )
        lines = (file.read(FILE_SIZE_MAX) or b"").split(b"\n")
    for line in lines:
        if line.lstrip().startswith(b"#") or len(words := words_of(line)) < 2:
            continue
        name, value = words[0].lower(), words[1]
        if name == "include":
            for other in _included(Path(found.get("dir", ""), value)):
                if not (other.is_absolute() and other.exists() and next(budget, 0)):
                    raise OSError(
                        f"cannot follow `include {value}` in {path}; give it the absolute path "
                        "of a file that exists, and does not include itself"
                    )
                _load(other, found, budget, user, is_trusted=is_trusted)
        elif name == "rename-command":
            found[f"{name} {value.lower()}"] = words[-1]
        else:  # `dir` changes the working directory at once
            found[name] = str(Path(found.get(name, ""), value)) if name == "dir" else value


def _included(pattern: Path) -> list[Path]:
    if not pattern.is_absolute() or set(str(pattern)).isdisjoint("*?["):
        return [pattern]
    return [*map(Path, sorted(glob.glob(str(pattern))))]  # noqa: PTH207 the pattern is absolute
